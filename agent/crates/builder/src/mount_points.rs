//! Removes the files and directories that the runtime created as mount points for a `RUN`.
//!
//! The step controls its writable layer, and may have replaced any part of a mount point's path with a symlink. The kernel
//! resolves these paths below the layer, and follows no symlink.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::AtFlags;
use nix::sys::stat::{SFlag, UtimensatFlags, fstat, fstatat, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{UnlinkatFlags, unlinkat};
use wharfie_archive::Root;
use wharfie_archive::path::file_type;
use wharfie_runtime::spec::normalize_path;
use wharfie_runtime::user::layers::locate;

/// Removes each target and its parents from the writable layer `changes`, if they are empty and not in the lower `layers`.
pub(super) fn remove<'a>(
    changes: &Path,
    layers: &[PathBuf],
    targets: impl Iterator<Item = &'a str>,
) -> io::Result<()> {
    let root = Root::of_host(changes)?;
    let mut paths = Vec::new();
    for target in targets {
        paths.extend(created_paths(layers, &normalize_path(target))?);
    }
    paths.sort();
    // Children come before their parents.
    for path in paths.iter().rev() {
        remove_if_empty(&root, path)?;
    }
    Ok(())
}

/// Returns the paths that had to be created for a mount target, with the image's symlinks resolved.
fn created_paths(layers: &[PathBuf], target: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut existing, mut missing) = (PathBuf::new(), target.strip_prefix("/").unwrap_or(target));
    for ancestor in target.ancestors() {
        if let Some(found) = locate(layers, ancestor)?.first()
            && let Some(resolved) = (layers.iter()).find_map(|layer| found.strip_prefix(layer).ok())
            && let Ok(rest) = target.strip_prefix(ancestor)
        {
            (existing, missing) = (resolved.to_owned(), rest);
            break;
        }
    }
    let mut path = Path::new("/").join(existing);
    let extend = |name: &OsStr| {
        path.push(name);
        path.clone()
    };
    Ok(missing.iter().map(extend).collect())
}

fn remove_if_empty(root: &Root, path: &Path) -> nix::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Ok(());
    };
    let found = root.find_without_links(parent).and_then(|parent| {
        let stat = fstatat(&parent, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        Ok((parent, stat))
    });
    let (parent, stat) = match found {
        Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => return Ok(()),
        found => found?,
    };
    let flags = match file_type(&stat) {
        SFlag::S_IFDIR => UnlinkatFlags::RemoveDir,
        SFlag::S_IFREG if stat.st_size == 0 => UnlinkatFlags::NoRemoveDir,
        _ => return Ok(()),
    };
    let modified = modified(&parent)?;
    match unlinkat(&parent, name, flags) {
        Err(Errno::ENOTEMPTY) => return Ok(()),
        removed => removed?,
    }
    let flags = UtimensatFlags::NoFollowSymlink;
    utimensat(&parent, ".", &TimeSpec::UTIME_OMIT, &modified, flags)
}

fn modified(directory: &OwnedFd) -> nix::Result<TimeSpec> {
    let stat = fstat(directory)?;
    Ok(TimeSpec::new(stat.st_mtime, stat.st_mtime_nsec))
}
