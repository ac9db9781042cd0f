//! Rejects bind mounts that share their files only through a symbolic link.
//!
//! The scheduler compares paths as text, and other nodes may not have the link. In a cluster, such
//! mounts could therefore end up with separate files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use http::StatusCode;
use scheduler::reconcile::data::host_paths::{BindMount, bind_mounts, overlaps};
use scheduler::state::State;
use tokio::time::timeout;
use wharfie_model::stack::Stack;
use wharfie_sys::tasks;

use super::host_paths::ANSWER_TIMEOUT;
use crate::error::EngineError;

/// Linux follows at most this many links in a path (`path_resolution(7)`).
const MAX_LINKS: usize = 40;

struct ServiceMount {
    service: String,
    is_selected: bool,
    mount: BindMount,
}

/// Checks the bind mounts of the selected services against the links on this host.
///
/// # Errors
///
/// Returns [`EngineError`] if two unrelated paths lead to the same files and one is writable, or if
/// their file system does not respond.
pub(super) async fn check(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
) -> Result<(), EngineError> {
    let mounts: Vec<ServiceMount> = (stack.services.iter())
        .filter(|(_, service)| !service.mode.is_on_each_node())
        .flat_map(|(name, service)| {
            bind_mounts(&service.container).map(|mount| ServiceMount {
                service: name.clone(),
                is_selected: selected.contains(name),
                mount,
            })
        })
        .collect();
    let has_writer = mounts.iter().any(|it| it.mount.is_writable);
    if state.nodes.len() <= 1 || mounts.len() <= 1 || !has_writer {
        return Ok(());
    }
    let outcome = tasks::spawn_blocking(move || check_mounts(&mounts));
    let outcome = timeout(ANSWER_TIMEOUT, outcome).await.map_err(|_| {
        let text = "the file system of a bind mount on this host is not responding";
        EngineError::Unavailable(text.to_owned())
    })?;
    outcome.map_err(|error| EngineError::internal(&error))?
}

fn check_mounts(mounts: &[ServiceMount]) -> Result<(), EngineError> {
    let resolved: Vec<(&ServiceMount, PathBuf)> = (mounts.iter())
        .map(|it| (it, resolve(Path::new(&it.mount.path))))
        .collect();
    for (writer, written) in resolved.iter().filter(|(it, _)| it.mount.is_writable) {
        for (other, used) in &resolved {
            if (writer.is_selected || other.is_selected)
                && (written.starts_with(used) || used.starts_with(written))
                && !overlaps(&writer.mount.path, &other.mount.path)
            {
                return Err(EngineError::Hinted {
                    status: StatusCode::BAD_REQUEST,
                    message: format!(
                        "{} (service {}) and {} (service {}) share files through a symbolic link, so in a cluster they could get separate copies",
                        writer.mount.path, writer.service, other.mount.path, other.service
                    ),
                    hint: Some("Write both paths with the link, or both without it.".to_owned()),
                });
            }
        }
    }
    Ok(())
}

/// Follows the links in a path whose last components may not exist yet.
fn resolve(path: &Path) -> PathBuf {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        let step = path.ancestors().find_map(|ancestor| {
            let target = match ancestor.canonicalize() {
                Ok(real) => real,
                // A link to a directory that another mount will create.
                Err(_) => ancestor.parent()?.join(ancestor.read_link().ok()?),
            };
            let rest = path.strip_prefix(ancestor).ok()?;
            Some(target.iter().chain(rest).collect::<PathBuf>())
        });
        match step {
            Some(next) if next != path => path = next,
            Some(_) | None => break,
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_written_files_with_two_unrelated_paths_are_rejected() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("data")).unwrap();
        for (name, target) in [("link", "data"), ("early", "data/../new"), ("loop", "loop")] {
            symlink(target, root.path().join(name)).unwrap();
        }
        let mount = |text: &str| ServiceMount {
            service: "web".to_owned(),
            is_selected: true,
            mount: BindMount {
                path: format!("{}/{}", root.path().display(), text.trim_end_matches(":ro")),
                is_writable: !text.ends_with(":ro"),
                has_copy: false,
            },
        };
        for (paths, is_accepted) in [
            (["data", "link:ro"], false),
            (["data:ro", "link/missing"], false),
            (["new", "early"], false),
            (["data:ro", "link:ro"], true),
            (["link", "link/missing"], true),
            (["data/one", "link/other"], true),
            (["data", "loop"], true),
        ] {
            let outcome = check_mounts(&paths.map(mount));
            assert_eq!(outcome.is_ok(), is_accepted, "{paths:?}");
        }
    }
}
