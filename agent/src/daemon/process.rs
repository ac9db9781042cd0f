//! Process-level setup of the node: lock, directories, PID file, limits, systemd.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};
use tracing::warn;

use super::RunError;

/// Raises the open file limit to the maximum. Each container costs several descriptors, and 240
/// containers exhaust the limit of 1,024 that systemd and login shells set. Containers have their
/// own limits.
pub(super) fn raise_open_file_limit() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    if let Err(error) = raised {
        warn!(%error, "cannot raise the open file limit");
    }
}

/// Makes the modes of new files independent of who started the node, because containers read some
/// of them as arbitrary users.
pub(super) fn reset_umask() {
    umask(Mode::from_bits_truncate(0o022));
}

/// Creates a directory that only root can list.
pub(super) fn create_directory(path: &Path) -> Result<(), RunError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o711)
        .create(path)
        .map_err(|source| RunError::Io {
            action: "create",
            path: path.to_owned(),
            source,
        })
}

/// The directories in the data root that hold image and container files.
pub(super) const CONTAINER_DATA: [&str; 4] = ["build", "containers", "images", "volumes"];

/// Creates the data root and makes it inaccessible to other users, even if it already exists.
///
/// Containers control the owners and modes of their files. A user who could reach a setuid program
/// or a device node among them could become root. If one of `sockets` is inside the data root, its
/// clients may traverse it, and only [`CONTAINER_DATA`] and the access log are made inaccessible.
/// The node's other files are private anyway.
pub(super) fn create_data_root<'a>(
    root: &Path,
    mut sockets: impl Iterator<Item = &'a PathBuf>,
) -> Result<(), RunError> {
    if sockets.any(|socket| socket.starts_with(root)) {
        let mut names = CONTAINER_DATA.into_iter().chain(["ingress"]);
        names.try_for_each(|name| create_private_directory(&root.join(name)))
    } else {
        create_private_directory(root)
    }
}

/// Creates the exec root, which other users may traverse to reach the sockets.
pub(super) fn create_exec_root(root: &Path) -> Result<(), RunError> {
    create_directory(root)?;
    (["network", "secrets"].iter()).try_for_each(|name| create_private_directory(&root.join(name)))
}

fn create_private_directory(path: &Path) -> Result<(), RunError> {
    create_directory(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(|source| RunError::Io {
        action: "change the mode of",
        path: path.to_owned(),
        source,
    })
}

/// Locks the data root for the life of the process; the kernel releases the lock after a crash.
pub(super) fn lock(root: &Path) -> Result<Flock<File>, RunError> {
    let path = root.join("lock");
    let file = File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&path)
        .map_err(|source| RunError::Io {
            action: "open",
            path,
            source,
        })?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| RunError::InUse {
        root: root.to_owned(),
    })
}

/// Notifies systemd, which lets `systemctl start` return.
///
/// Source: sd_notify(3), "Notes".
pub(super) fn notify_systemd() -> io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.send_to_addr(b"READY=1", &address).map(drop)
}

/// A PID file that is removed when the node stops.
pub(super) struct Pidfile(PathBuf);

impl Pidfile {
    pub(super) fn write(path: &Path) -> Result<Self, RunError> {
        std::fs::write(path, format!("{}\n", std::process::id())).map_err(|source| {
            RunError::Io {
                action: "write",
                path: path.to_owned(),
                source,
            }
        })?;
        Ok(Self(path.to_owned()))
    }
}

impl Drop for Pidfile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}
