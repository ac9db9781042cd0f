//! Scans a watched path, and finds the changes between two scans.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::pattern::Patterns;

/// The watched files, indexed by path relative to the scan root. If the root is a file, its path is
/// empty.
#[derive(Debug, Default)]
pub(super) struct FileTree {
    files: BTreeMap<String, FileStamp>,
    /// The paths that exist but could not be read.
    unreadable: BTreeMap<String, io::Error>,
}

/// Metadata that differs after a file was written or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    /// The change time. Programs can restore the modification time, but not this one.
    changed: (i64, i64),
    size: u64,
    inode: u64,
    mode: u32,
}

/// The changes between two scans, as paths relative to the scan root.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    pub(super) written: Vec<String>,
    pub(super) removed: Vec<String>,
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn len(&self) -> usize {
        self.written.len() + self.removed.len()
    }
}

impl FileTree {
    /// Scans a directory or file. What cannot be read is left out: see [`Self::keep_unreadable`].
    pub(super) fn scan(path: &Path, patterns: &Patterns) -> Self {
        let mut tree = Self::default();
        let mut pending = vec![(path.to_owned(), String::new())];
        while let Some((path, name)) = pending.pop() {
            let Some(metadata) = tree.check(&name, fs::symlink_metadata(&path)) else {
                continue;
            };
            if !metadata.is_dir() {
                if name.is_empty() || patterns.is_watched(&name) {
                    tree.files.insert(name, FileStamp::of(&metadata));
                }
                continue;
            }
            if !name.is_empty() && patterns.skips_directory(&name) {
                continue;
            }
            let entries = fs::read_dir(&path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
            for entry in tree.check(&name, entries).unwrap_or_default() {
                let file_name = entry.file_name();
                let inner = if name.is_empty() {
                    file_name.to_string_lossy().into_owned()
                } else {
                    format!("{name}/{}", file_name.to_string_lossy())
                };
                pending.push((entry.path(), inner));
            }
        }
        tree
    }

    /// Records a failure to read a path, unless the path has vanished.
    fn check<T>(&mut self, name: &str, result: io::Result<T>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(error) => drop(self.unreadable.insert(name.to_owned(), error)),
        }
        None
    }

    /// Copies the files below unreadable paths from an earlier scan, so that they do not count as removed. Returns the
    /// paths that hide files for the first time, with the cause.
    pub(super) fn keep_unreadable(&mut self, earlier: &Self) -> Vec<(&str, &io::Error)> {
        let mut newly_hidden = Vec::new();
        for (path, error) in &self.unreadable {
            let before = self.files.len();
            let hidden = earlier
                .files
                .iter()
                .filter(|(name, _)| Path::new(name).starts_with(path));
            self.files
                .extend(hidden.map(|(name, stamp)| (name.clone(), *stamp)));
            if self.files.len() > before && !earlier.unreadable.contains_key(path) {
                newly_hidden.push((path.as_str(), error));
            }
        }
        newly_hidden
    }

    /// Returns the changes from this scan to a later one.
    pub(super) fn changes_to(&self, later: &Self) -> Changes {
        Changes {
            written: later
                .files
                .iter()
                .filter(|(name, stamp)| self.files.get(*name) != Some(stamp))
                .map(|(name, _)| name.clone())
                .collect(),
            removed: self
                .files
                .keys()
                .filter(|name| !later.files.contains_key(*name))
                .cloned()
                .collect(),
        }
    }

    pub(super) fn all_files(&self) -> Changes {
        Self::default().changes_to(self)
    }
}

impl FileStamp {
    fn of(metadata: &Metadata) -> Self {
        Self {
            changed: (metadata.ctime(), metadata.ctime_nsec()),
            size: metadata.len(),
            inode: metadata.ino(),
            mode: metadata.mode(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_written_new_and_removed_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::create_dir(path.join("a")).unwrap();
        for name in ["a/same", "a/gone", "changed"] {
            fs::write(path.join(name), "1").unwrap();
        }
        let before = FileTree::scan(path, &Patterns::default());
        fs::write(path.join("changed"), "22").unwrap();
        fs::write(path.join("a/new"), "").unwrap();
        fs::remove_file(path.join("a/gone")).unwrap();
        let changes = before.changes_to(&FileTree::scan(path, &Patterns::default()));
        assert_eq!(changes.written, ["a/new", "changed"]);
        assert_eq!(changes.removed, ["a/gone"]);
        let file = FileTree::scan(&path.join("changed"), &Patterns::default());
        assert_eq!(file.all_files().written, [""]);
    }

    #[test]
    fn finds_an_edit_that_keeps_the_size_and_the_modification_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |text| {
            fs::write(&file, text).unwrap();
            file.as_file().set_modified(std::time::UNIX_EPOCH).unwrap();
            FileTree::scan(file.path(), &Patterns::default())
        };
        let before = write("1");
        // File times advance once per timer tick, which takes 10 ms at most.
        std::thread::sleep(std::time::Duration::from_millis(30));
        assert_eq!(before.changes_to(&write("2")).written, [""]);
    }

    #[test]
    fn files_in_an_unreadable_directory_are_not_removed() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("a")).unwrap();
        for name in ["a/hidden", "ab"] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        let before = FileTree::scan(directory.path(), &Patterns::default());
        // Permissions do not stop root, so the failure is injected.
        let mut after = FileTree::default();
        after.check::<()>("a", Err(ErrorKind::PermissionDenied.into()));
        after.check::<()>("ab", Err(ErrorKind::NotFound.into()));
        assert_eq!(after.keep_unreadable(&before).len(), 1);
        assert_eq!(before.changes_to(&after).removed, ["ab"]);
    }
}
