//! Removes anything that a layer archive cannot hold from a step's writable layer.
//!
//! The writable layer becomes the image layer on this node, and other nodes unpack its archive.
//! Both must have the same files, so this node discards sockets, privileged extended attributes,
//! and changes to the root directory itself.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use nix::sys::stat::{Mode, SFlag, mknod};
use wharfie_runtime::user::layers::{OverlayEntry, is_opaque, look_up};
use wharfie_sys::xattrs;

/// Prefixes of the attributes that overlayfs and the host's security modules maintain.
const OF_THE_HOST: [&str; 5] = [
    "trusted.overlay.",
    "security.selinux",
    "security.SMACK64",
    "security.ima",
    "security.evm",
];

/// Removes unportable entries from `changes`. `layers` are the lower layers, topmost first. No
/// process may be running in the layer. Does not follow symlinks.
pub(super) fn remove(changes: &Path, layers: &[PathBuf]) -> io::Result<()> {
    for name in xattrs::of_path(changes)?.keys() {
        xattr::remove(changes, OsStr::from_bytes(name))?;
    }
    chown(changes, Some(0), Some(0))?;
    fs::set_permissions(changes, Permissions::from_mode(0o755))?;
    let mut pending = vec![(changes.to_owned(), layers.to_vec())];
    while let Some((directory, below)) = pending.pop() {
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            let (path, kind) = (entry.path(), entry.file_type()?);
            let lower = || look_up(&below, &entry.file_name());
            if kind.is_socket() {
                remove_socket(&directory, &path, lower()?)?;
                continue;
            }
            remove_attributes(&path)?;
            if kind.is_dir() {
                let merged = match lower()? {
                    Some(OverlayEntry::Directory(merged)) if !is_opaque(&path)? => merged,
                    Some(_) | None => Vec::new(),
                };
                pending.push((path, merged));
            }
        }
    }
    Ok(())
}

/// Removes a socket. A `lower` file that the socket replaced stays deleted.
fn remove_socket(directory: &Path, socket: &Path, lower: Option<OverlayEntry>) -> io::Result<()> {
    let modified = fs::symlink_metadata(directory)?.modified()?;
    fs::remove_file(socket)?;
    if lower.is_some() {
        mknod(socket, SFlag::S_IFCHR, Mode::empty(), 0)?;
    }
    File::open(directory)?.set_modified(modified)
}

fn remove_attributes(path: &Path) -> io::Result<()> {
    for name in xattrs::names(path)? {
        let bytes = name.as_bytes();
        let is_privileged = bytes.starts_with(b"trusted.") || bytes.starts_with(b"security.");
        let is_of_host = (OF_THE_HOST.iter()).any(|prefix| bytes.starts_with(prefix.as_bytes()));
        if is_privileged && !is_of_host && !xattrs::belongs_to_layer(bytes) {
            xattr::remove(path, name)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn sockets_and_privileged_attributes_are_removed_and_a_replaced_file_stays_deleted() {
        let (lower, upper) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = |name: &str| upper.path().join(name);
        fs::write(lower.path().join("replaced"), "").unwrap();
        for name in ["new", "replaced"] {
            UnixListener::bind(path(name)).unwrap();
        }
        fs::write(path("file"), "").unwrap();
        for name in ["user.kept", "trusted.removed"] {
            xattr::set(path("file"), name, b"1").unwrap();
        }
        let layers = [upper.path().to_owned(), lower.path().to_owned()];
        remove(upper.path(), &layers[1..]).unwrap();
        assert!(!path("new").exists());
        assert!(look_up(&layers, &"replaced".into()).unwrap().is_none());
        assert_eq!(xattr::get(path("file"), "trusted.removed").unwrap(), None);
        assert!(xattr::get(path("file"), "user.kept").unwrap().is_some());
    }
}
