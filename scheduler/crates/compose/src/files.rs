//! The interface through which this crate reads files.

use std::io;
use std::path::Path;

use crate::remote::{FetchError, Fetched, Remote};

/// File access abstraction: the CLI reads from disk, tests read from a map.
pub trait Files {
    /// Reads an entire file. A path inside a fetched directory must not escape it, whether through
    /// `..` or a symbolic link.
    ///
    /// # Errors
    ///
    /// Returns the I/O error if the read fails.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Returns at least the first line of a script, or nothing if the path is not a readable
    /// regular file.
    fn head(&self, path: &Path) -> Vec<u8> {
        self.read(path).unwrap_or_default()
    }

    fn exists(&self, path: &Path) -> bool;

    /// Returns whether the path is known to lead to a regular file.
    fn is_file(&self, path: &Path) -> bool {
        self.read(path).is_ok()
    }

    /// Returns whether every checkout of the project has this file.
    ///
    /// # Errors
    ///
    /// Fails if the version control system cannot be asked.
    fn is_checked_in(&self, path: &Path) -> io::Result<bool> {
        Ok(self.exists(path))
    }

    /// Fetches a remote Compose file, so that it can be read from a local path.
    ///
    /// # Errors
    ///
    /// Returns [`FetchError`] if it cannot be fetched; the default implementation always does.
    fn fetch(&self, remote: &Remote) -> Result<Fetched, FetchError> {
        let _ = remote;
        Err(FetchError {
            message: "remote Compose files are not supported here".to_owned(),
            hint: None,
        })
    }
}
