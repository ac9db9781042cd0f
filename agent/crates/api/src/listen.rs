//! Opens the node's Unix socket.

use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use nix::unistd::Group;
use tokio::net::{UnixListener, UnixStream};
use wharfie_sys::host_network::is_rootless;

/// Candidate groups for socket access if no group is configured. The first one that exists is used.
const DEFAULT_GROUPS: [&str; 2] = ["wharfie", "docker"];

/// An error that prevents the node from opening its socket.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("another node is already listening on {path}")]
    InUse { path: PathBuf },
    #[error("cannot listen on {path}: the file exists, and is not a socket")]
    NotASocket { path: PathBuf },
    #[error("there is no group `{name}` for the socket; create it with `groupadd --system {name}`")]
    NoGroup { name: String },
    #[error("cannot listen on {path}")]
    Io { path: PathBuf, source: io::Error },
}

/// Listens on a socket that only root and one group may use.
///
/// Replaces a stale socket, but not a socket that a process is listening on.
///
/// # Errors
///
/// Returns [`ListenError`] if the path is in use or a file system operation fails.
pub async fn listen(path: &Path, group: Option<&str>) -> Result<UnixListener, ListenError> {
    let io = |source| ListenError::Io {
        path: path.to_owned(),
        source,
    };
    let group = socket_group(group)?;
    check_free(path).await?;
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).map_err(io)?;
    }
    let listener = bind_private(path).map_err(io)?;
    if let Some(group) = group {
        chown(path, None, Some(group.gid.as_raw())).map_err(io)?;
    }
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o660)).map_err(io)?;
    Ok(listener)
}

/// Returns the group that may use the socket: the one with this name, or else the first of the usual
/// groups that exists.
///
/// # Errors
///
/// Returns [`ListenError::NoGroup`] if no group has this name.
pub fn socket_group(name: Option<&str>) -> Result<Option<Group>, ListenError> {
    let find = |name: &str| Group::from_name(name).ok().flatten();
    Ok(match name {
        Some(name) => Some(find(name).ok_or_else(|| ListenError::NoGroup {
            name: name.to_owned(),
        })?),
        // The host's group IDs refer to different groups in the node's user namespace.
        None if is_rootless() => None,
        None => DEFAULT_GROUPS.into_iter().find_map(find),
    })
}

/// Listens on a socket that every user may connect to. The server must require a token.
pub(super) async fn listen_for_all(path: &Path) -> Result<UnixListener, ListenError> {
    let listener = listen(path, None).await?;
    let opened = std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o666));
    let path = path.to_owned();
    opened.map_err(|source| ListenError::Io { path, source })?;
    Ok(listener)
}

/// Binds under another name and renames, so that the socket never exists with open permissions.
fn bind_private(path: &Path) -> io::Result<UnixListener> {
    let hidden = path.with_extension("new");
    match std::fs::remove_file(&hidden) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&hidden)?;
    std::fs::set_permissions(&hidden, std::fs::Permissions::from_mode(0o600))?;
    std::fs::rename(&hidden, path)?;
    Ok(listener)
}

/// Checks that the path is unused or holds only a stale socket.
async fn check_free(path: &Path) -> Result<(), ListenError> {
    let Ok(metadata) = std::fs::symlink_metadata(path) else {
        return Ok(());
    };
    let path = path.to_owned();
    if !metadata.file_type().is_socket() {
        return Err(ListenError::NotASocket { path });
    }
    match UnixStream::connect(&path).await {
        Ok(_) => Err(ListenError::InUse { path }),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replaces_a_dead_socket_but_not_a_live_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("run/w.sock");
        let first = listen(&path, None).await.unwrap();
        assert!(matches!(
            listen(&path, None).await,
            Err(ListenError::InUse { .. })
        ));
        drop(first);
        let _second = listen(&path, None).await.unwrap();
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o660);
    }

    #[tokio::test]
    async fn leaves_a_file_at_the_path_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("w.sock");
        std::fs::write(&path, "mine").unwrap();
        assert!(matches!(
            listen(&path, None).await,
            Err(ListenError::NotASocket { .. })
        ));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "mine");
    }
}
