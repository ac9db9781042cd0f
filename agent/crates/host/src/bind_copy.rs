//! Copies of host paths that came with a deployment, for a node that does not have those paths.
//!
//! ```text
//! containers/<id>/binds/<n>/root    the file or directory
//! ```
//!
//! They are mounted read-only and removed with the container. The sender packs them
//! (`cli/crates/workflows/src/deploy/bind_copy.rs`). A node that has the path mounts its own files and warns if they
//! differ from the copy; a `run` container fails in that case.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read as _};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use scheduler::reconcile::data::host_paths::{bind_mounts, overlaps};
use wharfie_model::assignment::Assignment;
use wharfie_model::container::{BindCopy, ContainerSpec};
use wharfie_model::stack_directory;
use wharfie_node::host::{OpError, Run};
use wharfie_sys::host_paths::has_files;
use wharfie_sys::tasks::blocking;
use wharfie_sys::{durable, if_exists};

/// Unpacks the copy of a path, unless the node has the path itself. Returns the copy's location.
pub(super) async fn place(
    spec: &ContainerSpec,
    configs: &BTreeMap<String, Arc<[u8]>>,
    path: &str,
    container: &Path,
) -> Result<Option<PathBuf>, OpError> {
    // An earlier container may have left an empty directory, which counts only if this container
    // writes there.
    let is_written = bind_mounts(spec).any(|mount| mount.path == path && mount.is_writable);
    if !spec.bind_copies.contains_key(path)
        || has_files(path)
        || is_written && Path::new(path).exists()
    {
        return Ok(None);
    }
    let Some(BindCopy::Content { config, .. }) = spec.bind_copies.get(path) else {
        return Ok(None);
    };
    let content = configs.get(config).cloned().ok_or_else(|| {
        OpError::new(format!(
            "the copy of {path} has not reached this node: run `wharfie up` again"
        ))
    })?;
    let number = spec.bind_copies.keys().position(|known| known == path);
    let directory = container
        .join("binds")
        .join(number.unwrap_or_default().to_string());
    let unpacked = blocking(move || unpack(&content, &directory)).await;
    let root = unpacked.map_err(|error: io::Error| {
        OpError::of_action(&format!("unpack the copy of {path}"), error)
    })?;
    Ok(Some(root))
}

/// Returns warnings about the node's own files that a container reads instead of the deployed ones,
/// such as an older checkout of the project. Files that a container on this node writes are
/// expected to differ.
///
/// # Errors
///
/// Returns the first difference for a `run` container, which would finish its work before a user
/// could react.
pub(super) async fn differences(
    run: &Run,
    assignment: &Assignment,
) -> Result<Vec<String>, OpError> {
    let is_written = |path: &str| {
        let specs = (assignment.tasks.iter().chain([&run.task])).map(|task| &task.spec);
        let mut mounts = specs.flat_map(|spec| bind_mounts(spec));
        mounts.any(|mount| mount.is_writable && overlaps(&mount.path, path))
    };
    let mut warnings = Vec::new();
    for (path, copy) in &run.task.spec.bind_copies {
        let BindCopy::Content { config, .. } = copy else {
            continue;
        };
        let Some(content) = run.configs.get(config).filter(|_| !is_written(path)) else {
            continue;
        };
        let (content, own) = (content.clone(), PathBuf::from(path));
        // Files that cannot be read are not known to be the same.
        let differs = move || Ok(has_files(&own) && !is_same(&content, &own).unwrap_or(false));
        if blocking::<_, io::Error>(differs).await? {
            let host = nix::unistd::gethostname().map_err(io::Error::from)?;
            // The files may be the only copy of what a container has written, so nobody is told to delete them.
            warnings.push(format!(
                "{path} on {0} differs from the deployed content, and takes precedence there: to use the deployed content instead, rename it on {0}",
                host.display()
            ));
        }
    }
    match warnings.first() {
        Some(reason) if run.task.is_standalone => Err(OpError::new(reason.clone())),
        Some(_) | None => {
            warnings.extend(other_versions(&run.task.spec).await?);
            Ok(warnings)
        }
    }
}

/// Returns warnings about the paths in a stack directory that have the files of another deployment, as after a rollback.
async fn other_versions(spec: &ContainerSpec) -> io::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for (path, copy) in &spec.bind_copies {
        let (BindCopy::Sent { digest }, Some((stack, name))) = (copy, stack_directory::split(path))
        else {
            continue;
        };
        let file = Path::new(&stack_directory::of(stack)).join(stack_directory::DIGESTS);
        let digests: BTreeMap<String, String> = match if_exists::found(tokio::fs::read(file).await)?
        {
            Some(bytes) => serde_json::from_slice(&bytes)?,
            None => BTreeMap::new(),
        };
        if digests.get(name) != Some(digest) {
            warnings.push(format!(
                "{path} does not have the files of this version, and a rollback does not restore them: check out that version, and run `wharfie up`"
            ));
        }
    }
    Ok(warnings)
}

/// Returns whether a file or directory has the same names, contents and links as a copy. Owners and
/// modes are ignored because they differ between checkouts.
fn is_same(copy: &[u8], own: &Path) -> io::Result<bool> {
    let root = fs::canonicalize(own)?;
    // Directory entries that have not been seen in the copy yet.
    let mut unmatched = BTreeSet::from([root.clone()]);
    for entry in tar::Archive::new(copy).entries()? {
        let mut entry = entry?;
        let mut path = root.clone();
        path.extend(entry.path()?.iter().skip(1));
        if !unmatched.remove(&path) {
            return Ok(false);
        }
        let (kind, metadata) = (entry.header().entry_type(), fs::symlink_metadata(&path)?);
        let is_same = if kind.is_dir() && metadata.is_dir() {
            for child in fs::read_dir(&path)? {
                let child = child?;
                let kind = child.file_type()?;
                // A copy has no sockets, pipes or devices.
                if kind.is_file() || kind.is_dir() || kind.is_symlink() {
                    unmatched.insert(child.path());
                }
            }
            true
        } else if kind.is_symlink() && metadata.is_symlink() {
            entry.link_name()?.as_deref() == Some(&fs::read_link(&path)?)
        } else if kind.is_file() && metadata.is_file() && metadata.len() == entry.size() {
            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            content == fs::read(&path)?
        } else {
            false
        };
        if !is_same {
            return Ok(false);
        }
    }
    Ok(unmatched.is_empty())
}

/// Checks that a copy is a plain tree. A deployer with a scope writes its own archive, in which `root` could be a link to
/// the host's `/`.
fn check_tree(content: &[u8]) -> io::Result<()> {
    let mut is_directory = BTreeMap::from([(PathBuf::new(), true)]);
    for entry in tar::Archive::new(content).entries()? {
        let entry = entry?;
        let (path, kind) = (entry.path()?.into_owned(), entry.header().entry_type());
        let is_nested = path.components().count() > 1;
        let is_plain = (kind.is_file() || kind.is_dir() || kind.is_symlink() && is_nested)
            && (path.components()).all(|part| matches!(part, Component::Normal(_)))
            && path.parent().and_then(|it| is_directory.get(it)) == Some(&true);
        if !is_plain || is_directory.insert(path.clone(), kind.is_dir()).is_some() {
            let message = format!("unexpected entry {}", path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
    }
    Ok(())
}

fn unpack(content: &[u8], directory: &Path) -> io::Result<PathBuf> {
    check_tree(content)?;
    let root = directory.join("root");
    // The container is being prepared again.
    if root.exists() {
        return Ok(root);
    }
    let unfinished = directory.with_extension("new");
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    fs::create_dir_all(&unfinished)?;
    let mut archive = tar::Archive::new(content);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(true);
    archive.unpack(&unfinished)?;
    durable::rename_tree(&unfinished, directory)?;
    Ok(root)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[tokio::test]
    async fn a_failure_to_unpack_names_the_system_error() {
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        let too_long = "a".repeat(300);
        archive
            .append_data(&mut header, too_long, io::empty())
            .unwrap();
        let (config, digest) = ("copy".to_owned(), String::new());
        let configs = BTreeMap::from([(config.clone(), archive.into_inner().unwrap().into())]);
        let spec = ContainerSpec {
            bind_copies: [(
                "/missing/file".to_owned(),
                BindCopy::Content { config, digest },
            )]
            .into(),
            ..ContainerSpec::default()
        };
        let container = tempfile::tempdir().unwrap();
        let placed = place(&spec, &configs, "/missing/file", container.path()).await;
        let reason = placed.unwrap_err().reason;
        assert!(reason.contains("File name too long"), "{reason}");
    }

    #[test]
    fn a_copy_cannot_lead_out_of_its_directory() {
        use tar::EntryType::{Directory, Link, Regular, Symlink};

        let is_unpacked = |entries: &[(&str, tar::EntryType)]| {
            let mut archive = tar::Builder::new(Vec::new());
            for (path, kind) in entries {
                let mut header = tar::Header::new_gnu();
                header.set_size(0);
                header.set_entry_type(*kind);
                header.set_link_name("/").unwrap();
                archive.append_data(&mut header, path, io::empty()).unwrap();
            }
            check_tree(&archive.into_inner().unwrap()).is_ok()
        };
        let (root, link) = (("root", Directory), ("root/a", Symlink));
        assert!(is_unpacked(&[root, link, ("root/b", Regular)]));
        assert!(!is_unpacked(&[("root", Symlink)]));
        assert!(!is_unpacked(&[root, ("root/a", Link)]));
        assert!(!is_unpacked(&[root, link, ("root/a/etc", Directory)]));
        assert!(!is_unpacked(&[root, link, ("root/a", Directory)]));
    }

    #[test]
    fn each_difference_from_the_copy_is_found() {
        let changes: [fn(&Path) -> io::Result<()>; 5] = [
            |root| fs::write(root.join("sub/file"), "two"),
            |root| fs::write(root.join("sub/added"), ""),
            |root| fs::remove_file(root.join("sub/file")),
            |root| {
                fs::remove_file(root.join("link"))
                    .and_then(|()| symlink("other", root.join("link")))
            },
            |root| {
                fs::remove_dir_all(root.join("sub")).and_then(|()| fs::write(root.join("sub"), ""))
            },
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let directory = tempfile::tempdir().unwrap();
            let root = directory.path();
            fs::create_dir(root.join("sub")).unwrap();
            fs::write(root.join("sub/file"), "one").unwrap();
            symlink("sub", root.join("link")).unwrap();
            let mut archive = tar::Builder::new(Vec::new());
            archive.follow_symlinks(false);
            archive.append_dir_all("root", root).unwrap();
            let copy = archive.into_inner().unwrap();
            assert!(is_same(&copy, root).unwrap());
            change(root).unwrap();
            assert!(!is_same(&copy, root).unwrap(), "change {number}");
        }
    }
}
