//! Lets a project be loaded twice from the same bytes, even if one of its files is being edited.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use wharfie_compose::{FetchError, Fetched, Files, Remote};

/// Remembers each file that it has read.
pub struct ReadOnce<'a> {
    files: &'a dyn Files,
    contents: Mutex<BTreeMap<PathBuf, Vec<u8>>>,
}

impl<'a> ReadOnce<'a> {
    pub fn new(files: &'a dyn Files) -> Self {
        Self {
            files,
            contents: Mutex::default(),
        }
    }

    /// Returns the contents of the files that have been read.
    pub fn into_contents(self) -> impl Iterator<Item = Vec<u8>> {
        self.contents.into_inner().into_values()
    }
}

impl Files for ReadOnce<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut contents = self.contents.lock();
        if let Some(content) = contents.get(path) {
            return Ok(content.clone());
        }
        let content = self.files.read(path)?;
        contents.insert(path.to_owned(), content.clone());
        Ok(content)
    }

    fn head(&self, path: &Path) -> Vec<u8> {
        self.files.head(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.files.exists(path)
    }

    fn is_file(&self, path: &Path) -> bool {
        self.files.is_file(path)
    }

    fn is_checked_in(&self, path: &Path) -> io::Result<bool> {
        self.files.is_checked_in(path)
    }

    fn fetch(&self, remote: &Remote) -> Result<Fetched, FetchError> {
        self.files.fetch(remote)
    }
}
