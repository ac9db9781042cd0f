//! Compares a directory of an earlier build with the files that the client has now, so that only changed ones travel.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::system::tarball::{TarEntry, TarKind};
use crate::system::xattrs;

/// Removes what the client does not have any more. Returns the names of the files that are the same: their size, mode and
/// time of modification are.
pub(super) fn keep_unchanged<'a>(
    directory: &Path,
    wanted: impl Iterator<Item = &'a TarEntry>,
) -> io::Result<HashSet<Vec<u8>>> {
    let wanted: HashMap<PathBuf, &TarEntry> = wanted
        .map(|entry| (PathBuf::from(OsStr::from_bytes(&entry.name)), entry))
        .collect();
    let mut unchanged = HashSet::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(below) = directories.pop() {
        for file in fs::read_dir(directory.join(&below))? {
            let file = file?;
            let name = below.join(file.file_name());
            // That of a link itself.
            let metadata = file.metadata()?;
            match wanted.get(&name).map(|entry| (&entry.kind, *entry)) {
                Some((TarKind::Directory, _)) if metadata.is_dir() => directories.push(name),
                Some((TarKind::File { size }, entry))
                    if is_same(&metadata, *size, entry)
                        && xattrs::capability(&file.path())?.is_none() =>
                {
                    unchanged.insert(entry.name.clone());
                }
                _ if metadata.is_dir() => fs::remove_dir_all(file.path())?,
                _ => fs::remove_file(file.path())?,
            }
        }
    }
    Ok(unchanged)
}

fn is_same(metadata: &Metadata, size: u64, entry: &TarEntry) -> bool {
    // The client may have separated hard links.
    metadata.is_file()
        && metadata.nlink() == 1
        && metadata.len() == size
        && metadata.mode() & 0o7777 == entry.mode
        && (metadata.mtime(), metadata.mtime_nsec()) == (entry.modified.0, entry.modified.1.into())
        && entry.xattrs.is_empty()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    fn entry(name: &str, kind: TarKind, seconds: i64) -> TarEntry {
        TarEntry {
            name: name.into(),
            kind,
            mode: 0o644,
            uid: 0,
            gid: 0,
            modified: (seconds, 0),
            xattrs: Default::default(),
        }
    }

    #[test]
    fn keeps_only_what_the_client_still_has() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir_all(path("dir/gone")).unwrap();
        fs::create_dir_all(path("was-directory/x")).unwrap();
        for name in [
            "same",
            "longer",
            "later",
            "removed",
            "dir/same",
            "dir/gone/file",
        ] {
            fs::write(path(name), "four").unwrap();
            let file = fs::File::options().write(true).open(path(name)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(9))
                .unwrap();
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o644);
            fs::set_permissions(path(name), mode).unwrap();
        }
        std::os::unix::fs::symlink("/etc", path("link")).unwrap();
        let file = |size| TarKind::File { size };
        let wanted = [
            entry("dir", TarKind::Directory, 9),
            entry("dir/same", file(4), 9),
            entry("later", file(4), 10),
            entry("link", TarKind::Directory, 9),
            entry("longer", file(5), 9),
            entry("same", file(4), 9),
            entry("was-directory", file(4), 9),
        ];
        let unchanged = keep_unchanged(directory.path(), wanted.iter()).unwrap();
        let mut unchanged: Vec<_> = unchanged
            .iter()
            .map(|name| String::from_utf8_lossy(name))
            .collect();
        unchanged.sort();
        assert_eq!(unchanged, ["dir/same", "same"]);
        let mut left: Vec<_> = fs::read_dir(directory.path())
            .unwrap()
            .flatten()
            .map(|file| file.file_name())
            .collect();
        left.sort();
        assert_eq!(left, ["dir", "same"]);
        assert!(!path("dir/gone").exists() && Path::new("/etc/passwd").exists());
    }
}
