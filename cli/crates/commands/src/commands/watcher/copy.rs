//! Applies changes to one container: written files are sent as a tar archive, and removed files are
//! deleted with `rm`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use hyper::Method;
use tokio::io::AsyncReadExt;
use tokio_util::io::SyncIoBridge;
use wharfie_api_types::docker::IdResponse;
use wharfie_api_types::docker::config::CommandLine;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::exec::{ExecCreate, ExecInspect, ExecStart};
use wharfie_client::{Client, body_of, url};
use wharfie_model::container::Hook;
use wharfie_model::notation::variable;
use wharfie_model::quantity::plural;

use super::super::cp::pack::{Ownership, PackError, Symlinks, pack_all};
use super::pattern::Patterns;
use super::tree::Changes;
use crate::error::CliError;
use crate::exec_session;

/// Size of the buffer between the packing task and the connection.
const PIPE_LEN: usize = 64 * 1024;

/// Maximum amount of output shown when a hook fails.
const MAX_OUTPUT_BYTES: u64 = 4096;

/// Applies the changes below `source` to the files below `target` in the container.
pub(super) async fn apply_changes(
    client: &Client,
    container: &ContainerSummary,
    source: &Path,
    patterns: &Patterns,
    changes: &Changes,
    target: &str,
) -> Result<(), CliError> {
    let target_path = |name: &String| match name.as_str() {
        "" => target.to_owned(),
        name => format!("{}/{name}", target.trim_end_matches('/')),
    };
    // Such a copy would replace its own source while programs write to it, and count as a new change.
    let to_copy = |names: &[String]| {
        let is_mounted = |name: &&String| {
            host_path(container, &target_path(name)).is_some_and(|path| path.starts_with(source))
        };
        names
            .iter()
            .filter(|name| !is_mounted(name))
            .cloned()
            .collect()
    };
    let total = changes.len();
    let changes = Changes {
        written: to_copy(&changes.written),
        removed: to_copy(&changes.removed),
    };
    if changes.len() < total {
        wharfie_output::note(format!(
            "warning: skipped {} below {}: {} has these files as a bind mount",
            plural(total - changes.len(), "change"),
            source.display(),
            container.name()
        ));
    }
    if !changes.removed.is_empty() {
        let mut command = vec!["rm".to_owned(), "-rf".to_owned(), "--".to_owned()];
        let removed: BTreeSet<String> = (changes.removed.iter())
            .map(|name| topmost_missing(source, patterns, name))
            .collect();
        command.extend(removed.iter().map(target_path));
        let hook = Hook {
            command,
            user: Some("0".to_owned()),
            ..Hook::default()
        };
        run_hook(client, container, &hook).await?;
    }
    if changes.written.is_empty() {
        return Ok(());
    }
    let file = |name: &String| {
        let from = match name.as_str() {
            "" => source.to_owned(),
            name => source.join(name),
        };
        (
            from,
            PathBuf::from(target_path(name).trim_start_matches('/')),
        )
    };
    upload(
        client,
        container,
        changes.written.iter().map(file).collect(),
    )
    .await
}

/// Returns the path on this host that a container has mounted at `target`, or around it.
fn host_path(container: &ContainerSummary, target: &str) -> Option<PathBuf> {
    let around = container.mounts.iter().filter_map(|mount| {
        Some((
            mount,
            Path::new(target).strip_prefix(&mount.destination).ok()?,
        ))
    });
    let (innermost, rest) = around.max_by_key(|(mount, _)| mount.destination.len())?;
    Some(Path::new(&innermost.source).canonicalize().ok()?.join(rest))
}

/// Returns the removed file, or its topmost ancestor directory that was also removed or replaced
/// with a file. A directory that the patterns do not select is kept, because the container may have
/// its own files there.
fn topmost_missing(source: &Path, patterns: &Patterns, name: &str) -> String {
    let above = Path::new(name).ancestors().skip(1);
    let is_gone = |parent: &&Path| {
        let metadata = std::fs::symlink_metadata(source.join(parent));
        !parent.as_os_str().is_empty() && !metadata.is_ok_and(|metadata| metadata.is_dir())
    };
    let missing = above.filter(is_gone).filter_map(Path::to_str);
    let topmost = missing.filter(|parent| patterns.is_watched(parent)).last();
    topmost.unwrap_or(name).to_owned()
}

/// Sends each file to its path in the container, as `(source, target)` pairs. The container's user owns the copies.
async fn upload(
    client: &Client,
    container: &ContainerSummary,
    files: Vec<(PathBuf, PathBuf)>,
) -> Result<(), CliError> {
    let (reader, writer) = tokio::io::duplex(PIPE_LEN);
    let writer = SyncIoBridge::new(writer);
    let packing = tokio::task::spawn_blocking(move || -> Result<(), PackError> {
        pack_all(&files, Ownership::Reset, Symlinks::Kept, writer)
    });
    let path = format!("/containers/{}/archive", container.id);
    let sent = client
        .upload(
            &url(&path, &[("path", "/"), ("copyUIDGID", "1")]),
            body_of(reader),
        )
        .await;
    let packed = packing.await?;
    sent?;
    Ok(packed?)
}

/// Runs a hook in the container and waits for it to exit.
///
/// # Errors
///
/// Returns the output of the command if it exits with an error.
pub(super) async fn run_hook(
    client: &Client,
    container: &ContainerSummary,
    hook: &Hook,
) -> Result<(), CliError> {
    let variables: Vec<String> = hook
        .environment
        .iter()
        .map(|(name, value)| variable::join(name, value.as_deref()))
        .collect();
    let create = ExecCreate {
        attach_stdin: false,
        attach_stdout: true,
        attach_stderr: true,
        tty: false,
        privileged: hook.privileged,
        user: hook.user.clone().unwrap_or_default(),
        working_dir: hook.working_dir.clone().unwrap_or_default(),
        env: variables,
        cmd: CommandLine(hook.command.clone()),
        console_size: None,
        detach_keys: String::new(),
        hang_up_on_disconnect: true,
    };
    let path = format!("/containers/{}/exec", container.id);
    let created: IdResponse = client
        .send_json(Method::POST, &path, &create)
        .await
        .map_err(exec_session::exec_error)?;
    let path = format!("/exec/{}", created.id);
    let start = ExecStart {
        detach: false,
        tty: false,
        console_size: None,
    };
    let connection = client
        .hijack(&format!("{path}/start"), &start)
        .await
        .map_err(exec_session::exec_error)?;
    let mut output = Vec::new();
    let mut connection = hyper_util::rt::TokioIo::new(connection.into_inner());
    (&mut connection)
        .take(MAX_OUTPUT_BYTES)
        .read_to_end(&mut output)
        .await?;
    tokio::io::copy(&mut connection, &mut tokio::io::sink()).await?;
    let state: ExecInspect = client.get(&format!("{path}/json")).await?;
    if state.exit_code == Some(0) {
        return Ok(());
    }
    let (command, code) = (hook.command.join(" "), state.exit_code.unwrap_or(1));
    Err(CliError::new(format!(
        "`{command}` exited with code {code} in {}: {}",
        container.name(),
        printable(&output)
    )))
}

/// Returns the output without the multiplexed frame headers, which contain control characters.
fn printable(output: &[u8]) -> String {
    let text: String = String::from_utf8_lossy(output)
        .chars()
        .filter(|character| *character == '\n' || !character.is_control())
        .collect();
    text.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_directory_stays_in_the_container_unless_it_is_watched() {
        let source = tempfile::tempdir().unwrap();
        let removed = |include: &[&str], ignore: &[&str], name: &str| {
            topmost_missing(source.path(), &Patterns::parse(include, ignore), name)
        };
        assert_eq!(removed(&[], &[], "a/b/c.css"), "a");
        assert_eq!(removed(&["**/*.css"], &[], "a/b/c.css"), "a/b/c.css");
        assert_eq!(removed(&["a/b"], &[], "a/b/c.css"), "a/b");
        assert_eq!(
            removed(&[], &["data", "!data/keep"], "data/keep"),
            "data/keep"
        );
    }
}
