//! Resolves a path in an overlay of layers without mounting it.
//!
//! ```text
//! layers, topmost first        path                     result
//! a/etc/passwd (0:0)           /etc/passwd              deleted: a whiteout hides b's
//! b/etc/passwd                 /etc/group               b/etc/group
//! b/etc/group
//! ```
//!
//! A path is resolved one component at a time, and only through real directories. A symlink in the
//! image is resolved within the layers, and can never escape them.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use wharfie_sys::xattrs::{if_supported, overlay_opaque};

use crate::runtime_error::ReadError;

/// The kernel's limit for symlinks in one path. Source: path_resolution(7).
const MAX_LINKS: u32 = 40;

/// File size limit. Account files are a few kilobytes, and a file above the limit is not read at
/// all.
const MAX_BYTES: u64 = 16 << 20;

/// Reads the regular file at `path` in an overlay of `layers` (uppermost first).
///
/// Returns `None` if it does not exist or is larger than 16 MiB.
pub(super) fn read(layers: &[PathBuf], path: &Path) -> Result<Option<Vec<u8>>, ReadError> {
    let file = match walk(layers, path).map_err(|error| ReadError::new(path, error))? {
        Some(OverlayEntry::File(file, metadata)) if metadata.len() <= MAX_BYTES => file,
        Some(_) | None => return Ok(None),
    };
    let mut bytes = Vec::new();
    let read = fs::File::open(&file).and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes));
    read.map_err(|error| ReadError::new(file, error))?;
    Ok(Some(bytes))
}

/// Returns the directories that an overlay of `layers` (uppermost first) merges at `path`, or the
/// single file at that path. The result is empty if neither exists.
///
/// # Errors
///
/// Fails if a layer cannot be read.
pub fn locate(layers: &[PathBuf], path: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(match walk(layers, path)? {
        Some(OverlayEntry::Directory(merged)) => merged,
        Some(OverlayEntry::File(file, _)) => vec![file],
        Some(OverlayEntry::Link(_) | OverlayEntry::Special(_)) | None => Vec::new(),
    })
}

/// One component of a path in the overlay.
pub enum OverlayEntry {
    /// The directories that are merged, uppermost first.
    Directory(Vec<PathBuf>),
    File(PathBuf, Metadata),
    /// A symlink: the link itself, not its target.
    Link(PathBuf),
    /// A FIFO, socket or device.
    Special(PathBuf),
}

fn walk(layers: &[PathBuf], path: &Path) -> io::Result<Option<OverlayEntry>> {
    // The merged directories from the root down to the current one, so that `..` is a pop.
    let mut stack = vec![layers.to_vec()];
    let mut todo = components(path);
    let mut links = 0;
    while let Some(component) = todo.pop() {
        let PathStep::Into(name) = component else {
            stack.truncate(if matches!(component, PathStep::Root) {
                1
            } else {
                (stack.len() - 1).max(1)
            });
            continue;
        };
        let current = stack.last().map_or(layers, Vec::as_slice);
        match look_up(current, &name)? {
            Some(OverlayEntry::Directory(merged)) => stack.push(merged),
            Some(file @ OverlayEntry::File(..)) => return Ok(todo.is_empty().then_some(file)),
            Some(OverlayEntry::Special(_)) | None => return Ok(None),
            Some(OverlayEntry::Link(link)) => {
                links += 1;
                if links > MAX_LINKS {
                    return Ok(None);
                }
                todo.extend(components(&fs::read_link(link)?));
            }
        }
    }
    Ok(stack.pop().map(OverlayEntry::Directory))
}

enum PathStep {
    Root,
    Up,
    Into(OsString),
}

/// Returns the components of a path in reverse order.
fn components(path: &Path) -> Vec<PathStep> {
    path.components()
        .rev()
        .filter_map(|component| match component {
            Component::RootDir => Some(PathStep::Root),
            Component::ParentDir => Some(PathStep::Up),
            Component::Normal(name) => Some(PathStep::Into(name.to_owned())),
            Component::CurDir | Component::Prefix(_) => None,
        })
        .collect()
}

/// Finds a name in merged directories, as overlayfs does.
///
/// # Errors
///
/// Fails if a layer cannot be read.
pub fn look_up(merged: &[PathBuf], name: &OsString) -> io::Result<Option<OverlayEntry>> {
    let mut directories = Vec::new();
    for directory in merged {
        let path = directory.join(name);
        let metadata = match fs::symlink_metadata(&path) {
            Ok(metadata) => metadata,
            // No file has a name that is too long.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::InvalidFilename
                ) =>
            {
                continue;
            }
            Err(error) => return Err(error),
        };
        let kind = metadata.file_type();
        if kind.is_dir() {
            let opaque = is_opaque(&path)?;
            directories.push(path);
            if opaque {
                break;
            }
            continue;
        }
        // Any other file ends the merge, and is visible only if no directory above hides it. A whiteout
        // (a character device 0:0) means that the name does not exist.
        let whiteout = kind.is_char_device() && metadata.rdev() == 0;
        if !directories.is_empty() || whiteout {
            break;
        }
        return Ok(Some(if kind.is_symlink() {
            OverlayEntry::Link(path)
        } else if kind.is_file() {
            OverlayEntry::File(path, metadata)
        } else {
            OverlayEntry::Special(path)
        }));
    }
    Ok((!directories.is_empty()).then_some(OverlayEntry::Directory(directories)))
}

/// Returns whether the directory hides directories of the same name in lower layers.
///
/// # Errors
///
/// Returns an error if the directory's extended attributes cannot be read.
pub fn is_opaque(directory: &Path) -> io::Result<bool> {
    let value = if_supported(xattr::get(directory, overlay_opaque()))?.flatten();
    Ok(value.as_deref() == Some(b"y"))
}

#[cfg(test)]
mod tests;
