//! Puts several directories in place, so that a crash leaves either all of them or none.
//!
//! A journal lists the new directories by inode, which tells a swap that has happened from one that has not.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use serde::{Deserialize, Serialize};
use wharfie_sys::{durable, if_exists};

const JOURNAL: &str = ".swapping";

#[derive(Serialize, Deserialize)]
pub(super) struct Swap {
    staged: PathBuf,
    target: PathBuf,
    inode: u64,
}

impl Swap {
    pub(super) fn new(staged: &Path, target: PathBuf) -> io::Result<Self> {
        Ok(Self {
            inode: fs::metadata(staged)?.ino(),
            staged: staged.into(),
            target,
        })
    }

    /// If the new directory is at `from`, exchanges it with `to`, which need not exist.
    fn shift(&self, from: &Path, to: &Path) -> io::Result<()> {
        if if_exists::found(fs::metadata(from))?.is_none_or(|it| it.ino() != self.inode) {
            return Ok(());
        }
        match renameat2(AT_FDCWD, from, AT_FDCWD, to, RenameFlags::RENAME_EXCHANGE) {
            Err(Errno::ENOENT) => fs::rename(from, to),
            result => Ok(result?),
        }
    }
}

/// Afterward, each staged path has the former content of its target. Callers must not overlap.
pub(super) fn all(root: &Path, swaps: &[Swap]) -> io::Result<()> {
    if swaps.len() > 1 {
        begin(root, swaps)?;
    }
    let result = swaps
        .iter()
        .try_for_each(|it| it.shift(&it.staged, &it.target));
    if result.is_err() {
        undo(swaps)?;
    }
    end(root).and(result)
}

/// Undoes interrupted swaps: their client was told that the restore has failed.
pub(super) fn recover(root: &Path) -> io::Result<()> {
    let Some(journal) = if_exists::found(fs::read(root.join(JOURNAL)))? else {
        return Ok(());
    };
    undo(&serde_json::from_slice::<Vec<Swap>>(&journal)?)?;
    end(root)
}

fn begin(root: &Path, swaps: &[Swap]) -> io::Result<()> {
    durable::replace(&root.join(JOURNAL), &serde_json::to_vec(swaps)?)
}

fn undo(swaps: &[Swap]) -> io::Result<()> {
    swaps
        .iter()
        .try_for_each(|it| it.shift(&it.target, &it.staged))
}

fn end(root: &Path) -> io::Result<()> {
    let directory = File::open(root)?;
    directory.sync_all()?;
    if_exists::found(fs::remove_file(root.join(JOURNAL)))?.map_or(Ok(()), |()| directory.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_after_any_swap_leaves_the_former_data() {
        for done in 0..=3 {
            let root = tempfile::tempdir().unwrap();
            let path = |name: &str| root.path().join(name);
            for name in [
                "a/old",
                "c/old",
                ".copy-a/new",
                ".copy-b/new",
                ".copy-c/new",
            ] {
                fs::create_dir_all(path(name)).unwrap();
            }
            let swaps = ["a", "b", "c"]
                .map(|it| Swap::new(&path(&format!(".copy-{it}")), path(it)).unwrap());
            begin(root.path(), &swaps).unwrap();
            for swap in &swaps[..done] {
                swap.shift(&swap.staged, &swap.target).unwrap();
            }
            crate::Volumes::open(root.path()).unwrap();
            assert!(path("a/old").exists() && path("c/old").exists(), "{done}");
            assert_eq!(fs::read_dir(root.path()).unwrap().count(), 2);
        }
    }
}
