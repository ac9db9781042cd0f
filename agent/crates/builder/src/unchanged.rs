//! Removes entries from a writable layer that do not differ from the layers below.
//!
//! overlayfs copies up a directory as soon as something in it changes, and a file as soon as it is
//! opened for writing. Such copies add no information and would make identical steps produce
//! different layers.
//!
//! The merged file system must look exactly the same afterward, so a single comparison covers every
//! property of every file type.

use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use wharfie_runtime::user::layers::{OverlayEntry, is_opaque, look_up};
use wharfie_sys::xattrs;

/// Removes unchanged entries from `changes`. `layers` are the lower layers, topmost first.
pub(super) fn remove_unchanged(changes: &Path, layers: &[PathBuf]) -> io::Result<()> {
    if layers.is_empty() {
        return Ok(());
    }
    clean(changes, layers).map(drop)
}

/// Cleans a directory, preserving its modification time. Returns whether it is now empty.
fn clean(directory: &Path, below: &[PathBuf]) -> io::Result<bool> {
    let modified = fs::symlink_metadata(directory)?.modified()?;
    let (mut is_empty, mut has_removed) = (true, false);
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name());
        let is_removed = remove_if_unchanged(&path, &name, &entry.metadata()?, below)?;
        is_empty &= is_removed;
        has_removed |= is_removed;
    }
    if has_removed {
        File::open(directory)?.set_modified(modified)?;
    }
    Ok(is_empty)
}

fn remove_if_unchanged(
    path: &Path,
    name: &OsString,
    metadata: &Metadata,
    below: &[PathBuf],
) -> io::Result<bool> {
    let is_unchanged = match look_up(below, name)? {
        // A whiteout that hides nothing.
        None => metadata.file_type().is_char_device() && metadata.rdev() == 0,
        Some(OverlayEntry::Directory(merged)) => match merged.first() {
            Some(lower) if metadata.is_dir() && !is_opaque(path)? => {
                clean(path, &merged)? && is_same(path, metadata, lower)?
            }
            Some(_) | None => false,
        },
        Some(
            OverlayEntry::File(lower, _) | OverlayEntry::Link(lower) | OverlayEntry::Special(lower),
        ) => is_same(path, metadata, &lower)?,
    };
    match (is_unchanged, metadata.is_dir()) {
        (true, true) => fs::remove_dir(path)?,
        (true, false) => fs::remove_file(path)?,
        (false, _) => {}
    }
    Ok(is_unchanged)
}

/// Compares two files of any type. For directories, the children are not compared.
fn is_same(path: &Path, metadata: &Metadata, lower_path: &Path) -> io::Result<bool> {
    let lower = fs::symlink_metadata(lower_path)?;
    // The mode includes the type.
    let properties = |file: &Metadata| {
        let modified = (file.mtime(), file.mtime_nsec());
        (file.mode(), file.uid(), file.gid(), file.rdev(), modified)
    };
    // A copy is never linked to the other names of its original.
    let has_hard_links = !metadata.is_dir() && (metadata.nlink(), lower.nlink()) != (1, 1);
    if has_hard_links
        || properties(metadata) != properties(&lower)
        || xattrs::of_path(path)? != xattrs::of_path(lower_path)?
    {
        return Ok(false);
    }
    if metadata.is_symlink() {
        // Paths would be compared by their components.
        return Ok(fs::read_link(path)?.as_os_str() == fs::read_link(lower_path)?.as_os_str());
    }
    Ok(!metadata.is_file() || metadata.len() == lower.len() && has_same_content(path, lower_path)?)
}

fn has_same_content(a: &Path, b: &Path) -> io::Result<bool> {
    let (mut a, mut b) = (File::open(a)?, File::open(b)?);
    let (mut left, mut right) = (vec![0; 64 << 10], vec![0; 64 << 10]);
    loop {
        let read = a.read(&mut left)?;
        if read == 0 {
            return Ok(true);
        }
        b.read_exact(&mut right[..read])?;
        if left[..read] != right[..read] {
            return Ok(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the files created by a shell script, all with the same timestamp.
    fn tree(script: &str) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let script = format!("set -e; {script}; find . -exec touch -h -d @5 {{}} +");
        let mut shell = std::process::Command::new("sh");
        let status = shell.args(["-c", &script]).current_dir(&root).status();
        assert!(status.unwrap().success());
        root
    }

    fn names(directory: &Path, prefix: &str, all: &mut Vec<String>) {
        for entry in fs::read_dir(directory).unwrap().flatten() {
            let name = format!("{prefix}{}", entry.file_name().display());
            if entry.metadata().unwrap().is_dir() {
                names(&entry.path(), &format!("{name}/"), all);
            }
            all.push(name);
        }
        all.sort();
    }

    #[test]
    fn only_changes_are_kept() {
        let both = "mkdir same changed empty; echo 1 >same/f; ln -s x link; mkfifo pipe";
        let lower = tree(&format!("{both}; echo 1 >changed/f"));
        let upper = tree(&format!(
            "{both}; echo 2 >changed/f; mkdir -p new/e; mknod nothing c 0 0"
        ));
        remove_unchanged(upper.path(), &[lower.path().to_owned()]).unwrap();
        let mut left = Vec::new();
        names(upper.path(), "", &mut left);
        assert_eq!(left, ["changed", "changed/f", "new", "new/e"]);
    }
}
