//! Contexts from clients on other machines. The node keeps them so that the next build transfers
//! only what has changed.
//!
//! ```text
//! client: names and versions of all files ─────► node: takes a copy that no other build uses, removes deleted files
//! client: a delta of the changed files ────────► node: DATA/build/contexts/ID/files ─► build
//! ```
//!
//! The client holds the copy until it closes the response to its listing. After that, the copy is
//! part of the build cache.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::sys::stat::lstat;
use wharfie_api_types::x::build::{ContextEntry, FileName};
use wharfie_dockerfile::ignore::Patterns;
use wharfie_sys::xattrs;

use crate::file_digests::FileVersion;

const VERSION_BYTES: usize = 12;
/// A smaller file takes little more than its tar headers.
const MIN_BASE_BYTES: u64 = 4096;
const MAX_BASES: usize = 16_384;
/// Bases are read to the end, so they are at most this many times larger than the changed files.
const MAX_BASE_RATIO: u64 = 8;

fn describe_file(path: &Path, metadata: &Metadata) -> io::Result<ContextEntry> {
    let is_file = metadata.is_file();
    let kind = metadata.file_type();
    Ok(ContextEntry {
        mode: metadata.mode(),
        size: if is_file { metadata.len() } else { 0 },
        modified: (
            metadata.mtime(),
            if is_file { metadata.mtime_nsec() } else { 0 },
        ),
        target: if metadata.is_symlink() {
            Some(fs::read_link(path)?.into())
        } else {
            None
        },
        hard_link: None,
        device: if kind.is_char_device() || kind.is_block_device() {
            metadata.rdev()
        } else {
            0
        },
        capability: if is_file {
            xattrs::capability(path)?
        } else {
            None
        },
        version: None,
    })
}

/// Lists a directory and everything under it, except ignored files. Sockets are skipped, as in a
/// build on the same host. Blocks for up to 2.1 seconds if a file has just changed, so that any
/// content read afterward is final for its version.
///
/// # Errors
///
/// Fails if a file cannot be read.
pub fn list_context(
    directory: &Path,
    ignored: &Patterns,
) -> io::Result<BTreeMap<FileName, ContextEntry>> {
    let mut entries = list_without_versions(directory, ignored)?;
    let mut versions = Vec::new();
    for (name, entry) in entries.iter_mut().filter(|(_, entry)| entry.is_file()) {
        let stat = lstat(&directory.join(name.as_path()))?;
        let (version, mut hash) = (FileVersion::of(&stat), blake3::Hasher::new());
        version.add_to(hash.update(&stat.st_ino.to_le_bytes()));
        entry.version = Some(hex::encode(&hash.finalize().as_bytes()[..VERSION_BYTES]));
        versions.push(version);
    }
    versions.iter().for_each(FileVersion::wait_until_settled);
    Ok(entries)
}

fn list_without_versions(
    directory: &Path,
    ignored: &Patterns,
) -> io::Result<BTreeMap<FileName, ContextEntry>> {
    let mut listing = Listing {
        root: directory,
        ignored,
        entries: BTreeMap::new(),
        names: HashMap::new(),
    };
    let own = describe_file(directory, &fs::metadata(directory)?)?;
    listing.entries.insert(PathBuf::new().into(), own);
    listing.add_below(Path::new(""))?;
    for names in listing.names.into_values() {
        let mut names = names.into_iter();
        let first = names.next();
        for name in names {
            if let Some(entry) = listing.entries.get_mut(&name) {
                entry.hard_link.clone_from(&first);
            }
        }
    }
    Ok(listing.entries)
}

struct Listing<'a> {
    root: &'a Path,
    ignored: &'a Patterns,
    entries: BTreeMap<FileName, ContextEntry>,
    /// The names of hard-linked files, keyed by device and inode.
    names: HashMap<(u64, u64), BTreeSet<FileName>>,
}

impl Listing<'_> {
    fn add_below(&mut self, directory: &Path) -> io::Result<()> {
        for entry in fs::read_dir(self.root.join(directory))? {
            let name = directory.join(entry?.file_name());
            let path = self.root.join(&name);
            let metadata = fs::symlink_metadata(&path)?;
            let is_left_out = {
                let text = name.to_string_lossy();
                self.ignored.excludes(&text)
                    && !(metadata.is_dir() && self.ignored.may_bring_back(&text))
            };
            if is_left_out || metadata.file_type().is_socket() {
                continue;
            }
            if metadata.is_dir() {
                self.add_below(&name)?;
            }
            let name = FileName::from(name);
            if metadata.is_file() && metadata.nlink() > 1 {
                let file = (metadata.dev(), metadata.ino());
                self.names.entry(file).or_default().insert(name.clone());
            }
            let entry = describe_file(&path, &metadata)?;
            self.entries.insert(name, entry);
        }
        Ok(())
    }
}

/// Removes files that the client no longer has from a copy, and returns the files that the client
/// must send. The `versions` file records the client's versions of the files in the copy. Outdated files that
/// may resemble new ones move to the empty directory `bases`: see [`context_delta`](crate::context_delta).
///
/// # Errors
///
/// Fails if the files cannot be read or removed.
pub fn compare(
    copy: &Path,
    versions: &Path,
    bases: &Path,
    entries: &BTreeMap<FileName, ContextEntry>,
) -> io::Result<Vec<FileName>> {
    let mut present = list_without_versions(copy, &Patterns::default())?;
    let mut known = read_versions(versions)?;
    for (name, entry) in &mut present {
        entry.version = known.remove(name);
    }
    let differs = |(path, entry): &(&FileName, &ContextEntry)| match entries.get(*path) {
        // A directory's timestamp can be updated in place.
        Some(wanted) if wanted.is_directory() && entry.is_directory() => {
            wanted.mode != entry.mode && !path.is_root()
        }
        wanted => wanted != Some(*entry),
    };
    let outdated: HashSet<&Path> = (present.iter().filter(differs))
        .map(|(path, _)| path.as_path())
        .collect();
    let moved = likely_bases(&present, entries);
    for (number, path) in moved.iter().enumerate() {
        fs::rename(copy.join(path), bases.join(number.to_string()))?;
    }
    for path in outdated.difference(&HashSet::from_iter(moved)) {
        let mut above = path.ancestors().skip(1);
        if above.any(|above| outdated.contains(above)) {
            continue;
        }
        let path = copy.join(path);
        if fs::symlink_metadata(&path)?.is_dir() {
            fs::remove_dir_all(&path)?;
        } else {
            fs::remove_file(&path)?;
        }
    }
    // Write the versions only now that no file of an earlier version remains.
    write_versions(versions, entries)?;
    // Removing a directory also removed everything under it.
    let is_removed =
        |path: &FileName| (path.as_path().ancestors()).any(|above| outdated.contains(above));
    let is_missing = |path: &FileName, entry: &ContextEntry| {
        // Other hard links to a re-sent file must point to the new file.
        let first = entry.hard_link.as_ref();
        !present.contains_key(path) || is_removed(path) || first.is_some_and(is_removed)
    };
    let missing = entries
        .iter()
        .filter(|(path, entry)| is_missing(path, entry));
    let mut missing: BTreeSet<&FileName> = missing.map(|(path, _)| path).collect();
    // Adding or removing a file changes its directory's timestamp.
    let changed = outdated.iter().copied();
    let changed = changed.chain(missing.iter().map(|path| path.as_path()));
    let touched: HashSet<&Path> = changed.filter_map(Path::parent).collect();
    missing.extend(entries.iter().filter_map(|(path, entry)| {
        let has_other_time =
            || (present.get(path)).is_some_and(|known| known.modified != entry.modified);
        let is_touched =
            entry.is_directory() && (touched.contains(path.as_path()) || has_other_time());
        is_touched.then_some(path)
    }));
    Ok(missing.into_iter().cloned().collect())
}

/// Returns the outdated files that are worth keeping for a delta, the largest first.
fn likely_bases<'a>(
    present: &'a BTreeMap<FileName, ContextEntry>,
    wanted: &BTreeMap<FileName, ContextEntry>,
) -> Vec<&'a Path> {
    let changed = (wanted.iter()).filter(|(name, entry)| present.get(*name) != Some(*entry));
    let changed_bytes = changed.fold(0_u64, |sum, (_, entry)| sum.saturating_add(entry.size));
    let mut outdated =
        Vec::from_iter(present.iter().filter(|(name, entry)| {
            entry.size >= MIN_BASE_BYTES && wanted.get(*name) != Some(*entry)
        }));
    outdated.sort_by_key(|(_, entry)| Reverse(entry.size));
    let mut budget = changed_bytes.saturating_mul(MAX_BASE_RATIO);
    outdated.retain(|(_, entry)| {
        let rest = budget.checked_sub(entry.size);
        budget = rest.unwrap_or(budget);
        rest.is_some()
    });
    let paths = outdated.into_iter().map(|(name, _)| name.as_path());
    paths.take(MAX_BASES).collect()
}

/// Reads the recorded versions. A missing or corrupt record counts as empty, which is safe because
/// all files are then sent again.
fn read_versions(path: &Path) -> io::Result<BTreeMap<FileName, String>> {
    match fs::read(path) {
        Ok(json) => Ok(serde_json::from_slice(&json).unwrap_or_default()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

fn write_versions(path: &Path, entries: &BTreeMap<FileName, ContextEntry>) -> io::Result<()> {
    let versions: BTreeMap<&FileName, &String> = (entries.iter())
        .filter_map(|(name, entry)| Some((name, entry.version.as_ref()?)))
        .collect();
    fs::write(path, serde_json::to_vec(&versions)?)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn only_changed_files_are_requested() {
        let (client, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let latin = Path::new(OsStr::from_bytes(b"caf\xe9"));
        fs::write(client.path().join("a"), "one").unwrap();
        fs::write(client.path().join(latin), "").unwrap();
        fs::create_dir(client.path().join("d")).unwrap();
        fs::hard_link(client.path().join("a"), client.path().join("d/same")).unwrap();
        let versions = tempfile::NamedTempFile::new().unwrap();
        let missing = || {
            let entries = list_context(client.path(), &Patterns::default()).unwrap();
            let bases = tempfile::tempdir().unwrap();
            let missing = compare(copy.path(), versions.path(), bases.path(), &entries).unwrap();
            missing.into_iter().map(String::from).collect::<Vec<_>>()
        };
        assert_eq!(missing(), ["", "a", "caf%E9", "d", "d/same"]);
        let copied = std::process::Command::new("cp")
            .args(["-a", "."])
            .arg(copy.path())
            .current_dir(client.path())
            .status();
        assert!(copied.unwrap().success());
        fs::write(copy.path().join("old"), "").unwrap();
        // Only the time of the directory has to be set.
        assert_eq!(missing(), [""]);
        assert!(!copy.path().join("old").exists());
        // A new content with the old size and modification time.
        let file = client.path().join("a");
        let modified = fs::metadata(&file).unwrap().modified().unwrap();
        fs::write(&file, "two").unwrap();
        (fs::File::open(file).unwrap().set_modified(modified)).unwrap();
        assert_eq!(missing(), ["", "a", "d", "d/same"]);
    }

    #[test]
    fn hard_links_stay_linked() {
        let (client, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |root: &Path, mode: u32| {
            fs::create_dir(root.join("d")).unwrap();
            fs::write(root.join("d/a"), "").unwrap();
            let file = fs::File::open(root.join("d/a")).unwrap();
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
            fs::hard_link(root.join("d/a"), root.join("z")).unwrap();
            fs::set_permissions(root.join("d"), fs::Permissions::from_mode(mode)).unwrap();
        };
        write(client.path(), 0o700);
        write(copy.path(), 0o755);
        let entries = list_without_versions(client.path(), &Patterns::default()).unwrap();
        let link = entries[&FileName::from(PathBuf::from("z"))]
            .hard_link
            .clone();
        assert_eq!(link.map(String::from).as_deref(), Some("d/a"));
        // The directory is recreated, and `z` must link to the new file.
        let versions = tempfile::NamedTempFile::new().unwrap();
        let bases = tempfile::tempdir().unwrap();
        let missing = compare(copy.path(), versions.path(), bases.path(), &entries).unwrap();
        let missing: Vec<String> = missing.into_iter().map(String::from).collect();
        assert_eq!(missing, ["", "d", "d/a", "z"]);
    }

    #[test]
    fn names_with_arbitrary_bytes_survive_json() {
        for bytes in [
            &b"d/caf\xe9 100%25"[..],
            "d/café %".as_bytes(),
            b"%zz\xff\xfe%",
        ] {
            let name = FileName::from(PathBuf::from(OsStr::from_bytes(bytes)));
            let json = serde_json::to_string(&BTreeMap::from([(name.clone(), 1)])).unwrap();
            let read: BTreeMap<FileName, u8> = serde_json::from_str(&json).unwrap();
            assert_eq!(read, BTreeMap::from([(name, 1)]), "{json}");
        }
    }
}
