//! Tells whether this host has the files of a bind mount.

use std::fs;
use std::path::Path;

/// True for a file, or a directory that is not empty. A node creates empty directories for bind mounts by itself.
pub(crate) fn has_files(path: impl AsRef<Path>) -> bool {
    match fs::read_dir(&path) {
        Ok(mut entries) => entries.next().is_some(),
        Err(_) => path.as_ref().exists(),
    }
}
