//! Random changes to a file tree, for tests that compare a copy with an exact archive of its source.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use proptest::prelude::*;
use proptest::sample::select;

use crate::Root;
use crate::pack::{pack_exactly, settled_before};
use crate::tarball::{TarEntry, Tarball};

pub(crate) fn listing(directory: &Path) -> Vec<(TarEntry, blake3::Hash)> {
    let mut bytes = Vec::new();
    pack_exactly(&Root::of_host(directory).unwrap(), ".", &mut bytes).unwrap();
    let (mut archive, mut entries) = (Tarball::new(bytes.as_slice()), Vec::new());
    while let Some(entry) = archive.next_entry().unwrap() {
        entries.push((
            entry,
            blake3::Hasher::new()
                .update_reader(&mut archive)
                .unwrap()
                .finalize(),
        ));
    }
    entries
}

/// Waits until a pass trusts the file's change time.
pub(crate) fn let_settle(file: &File) {
    while file.metadata().unwrap().ctime() >= settled_before().unwrap() {
        std::thread::sleep(Duration::from_millis(100));
    }
}

type Name = &'static str;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Edit {
    Write(Name, u64, u64, u8),
    Resize(Name, u64),
    PunchHole(Name, u64, u64),
    Rename(Name, Name),
    Link(Name, Name),
    Symlink(Name),
    Directory(Name),
    Remove(Name),
    Attributes(Name, u8),
}

impl Edit {
    pub(crate) fn any() -> impl Strategy<Value = Self> {
        let name = || select(vec!["a", "b", "@sync", "a/x"]);
        let bytes = || select(vec![0, 1, 4096, 8191, 8192, 8193, 40_000, 300_000]);
        prop_oneof![
            6 => (name(), bytes(), bytes(), 0..3u8).prop_map(|(a, b, c, d)| Self::Write(a, b, c, d)),
            3 => (name(), bytes()).prop_map(|(a, b)| Self::Resize(a, b)),
            2 => (name(), bytes(), bytes()).prop_map(|(a, b, c)| Self::PunchHole(a, b, c)),
            2 => (name(), name()).prop_map(|(a, b)| Self::Rename(a, b)),
            1 => (name(), name()).prop_map(|(a, b)| Self::Link(a, b)),
            1 => name().prop_map(Self::Symlink),
            1 => name().prop_map(Self::Directory),
            2 => name().prop_map(Self::Remove),
            1 => (name(), any::<u8>()).prop_map(|(a, b)| Self::Attributes(a, b)),
        ]
    }

    /// Fails if the edit makes no sense for the current files.
    pub(crate) fn apply(self, directory: &Path) -> io::Result<()> {
        let path = |name| directory.join(name);
        let open = |name| {
            File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(path(name))
        };
        match self {
            Self::Write(name, offset, length, byte) => {
                open(name)?.write_all_at(&vec![byte; length as usize], offset)
            }
            Self::Resize(name, size) => open(name)?.set_len(size),
            Self::PunchHole(name, offset, length) => {
                let flags =
                    FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
                Ok(fallocate(open(name)?, flags, offset as i64, length as i64)?)
            }
            Self::Rename(from, to) => fs::rename(path(from), path(to)),
            Self::Link(from, to) => fs::hard_link(path(from), path(to)),
            Self::Symlink(name) => symlink("b", path(name)),
            Self::Directory(name) => fs::create_dir(path(name)),
            Self::Remove(name) => {
                fs::remove_file(path(name)).or_else(|_| fs::remove_dir_all(path(name)))
            }
            Self::Attributes(name, value) => {
                fs::set_permissions(
                    path(name),
                    fs::Permissions::from_mode(0o4700 | u32::from(value)),
                )?;
                xattr::set(path(name), "user.value", &[value])
            }
        }
    }
}
