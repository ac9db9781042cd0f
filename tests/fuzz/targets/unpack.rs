//! Unpacking an archive for `cp`, for `ADD` and into a volume.
//!
//! - Nothing outside the destination changes.
//! - If unpacking succeeds, the archive's last file is there as described.
//! - Whatever a volume contains, packing and unpacking it yields the same tree.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use wharfie_archive::Root;
use wharfie_archive::path::ContainerPath;
use wharfie_archive::tarball::{TarKind, Tarball};
use wharfie_archive::unpack::{UnpackOptions, unpack_exactly, unpack_with};

use super::{Target, notation, tarball, tree};
use crate::sandbox;

pub(super) const TARGET: Target = Target {
    name: "unpack",
    check,
    seeds: notation::seeds,
    words: notation::WORDS,
    needs_sandbox: true,
    mutants: 150,
    ..Target::DEFAULT
};

fn check(input: &[u8]) {
    let archive = notation::archive(input);
    let add = UnpackOptions {
        changes_directories: true,
        sets_layer_xattrs: true,
        replaces_any_type: true,
        ..UnpackOptions::default()
    };
    for options in [UnpackOptions::default(), add] {
        unpack_into("copy", &archive, |root, entries| {
            unpack_with(root, &ContainerPath::new("/"), entries, options).is_ok()
        });
    }
    let volume = unpack_into("volume", &archive, |root, entries| {
        unpack_exactly(root, entries).is_ok()
    });
    // Even a failed attempt leaves a tree that a program could have made.
    check_round_trip(&volume);
}

fn unpack_into(
    name: &str,
    archive: &[u8],
    unpack: impl FnOnce(&Root, Tarball<&[u8]>) -> bool,
) -> PathBuf {
    let directory = sandbox::directory(name);
    let root = Root::of_host(&directory).unwrap();
    if sandbox::writing_only_to(&directory, || unpack(&root, Tarball::new(archive))) {
        check_last_file(archive, &directory);
    }
    directory
}

fn check_round_trip(volume: &Path) {
    let mut packed = Vec::new();
    let (Some(original), Ok(())) = (
        tree::read(volume),
        wharfie_backup::pack_directory(volume, &mut packed),
    ) else {
        return;
    };
    let restored = sandbox::directory("restored");
    let root = Root::of_host(&restored).unwrap();
    unpack_exactly(&root, Tarball::new(packed.as_slice())).unwrap();
    assert_eq!(tree::read(&restored), Some(original));
}

/// Compares the last entry of an archive with the disk, if it is a file. No later entry can have
/// replaced it, and without symlinks its name says where it is.
pub(super) fn check_last_file(archive: &[u8], directory: &Path) {
    let listing = tarball::list(archive);
    let (Some(entry), Some(content)) = (listing.entries.last(), listing.contents.last()) else {
        return;
    };
    let mut kinds = listing.entries.iter().map(|entry| &entry.kind);
    let has_symlink = kinds.any(|kind| matches!(kind, TarKind::Symlink { .. }));
    let parts = Path::new(OsStr::from_bytes(&entry.name)).components();
    let name: PathBuf = (parts.filter(|part| matches!(part, Component::Normal(_)))).collect();
    let is_whiteout = |name: &OsStr| name.as_bytes().starts_with(b".wh.");
    let TarKind::File { size } = entry.kind else {
        return;
    };
    if has_symlink || name.file_name().is_none_or(is_whiteout) {
        return;
    }
    let Some(tree) = tree::read(directory) else {
        return;
    };
    let file = &tree[&name];
    assert_eq!(file.size, size);
    assert_eq!(
        (file.owner.0.into(), file.owner.1.into()),
        (entry.uid, entry.gid)
    );
    // An ACL replaces the permissions.
    if entry.xattrs.is_empty() {
        assert_eq!(file.mode, nix::libc::S_IFREG | entry.mode);
    }
    if content.len() as u64 == size {
        assert_eq!(&std::fs::read(directory.join(name)).unwrap(), content);
    }
}
