//! Deletes directory trees whose depth a container chooses.
//!
//! [`std::fs::remove_dir_all`] needs a descriptor and a stack frame for each level. Here, directories
//! below a fixed depth are moved to the top, and deleted in another pass.

use std::ffi::{CStr, CString};
use std::os::fd::AsFd;
use std::path::Path;
use std::{fs, io};

use nix::NixPath;
use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, renameat};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};

const MAX_DEPTH: usize = 64;

/// Deletes a directory with its contents, or any other file. Never follows symbolic links.
///
/// # Errors
///
/// Returns the first error, which is [`io::ErrorKind::NotFound`] only if the path does not exist.
pub fn remove(path: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(path)?.is_dir() {
        return fs::remove_file(path);
    }
    let mut removal = Removal {
        top: open(AT_FDCWD, path)?,
        moves: 0,
    };
    loop {
        let moves = removal.moves;
        removal.empty(open(&removal.top, ".")?, 0)?;
        if removal.moves == moves {
            return fs::remove_dir(path);
        }
    }
}

struct Removal {
    top: Dir,
    /// The number of names that were tried for moved directories.
    moves: u64,
}

impl Removal {
    fn empty(&mut self, mut directory: Dir, depth: usize) -> nix::Result<()> {
        let names = directory
            .iter()
            .map(|entry| Ok(entry?.file_name().to_owned()));
        let names: Vec<CString> = names.collect::<nix::Result<_>>()?;
        for name in names
            .iter()
            .filter(|it| !matches!(it.to_bytes(), b"." | b".."))
        {
            match self.remove(&directory, name, depth) {
                Ok(()) | Err(Errno::ENOENT) => {}
                Err(errno) => return Err(errno),
            }
        }
        Ok(())
    }

    fn remove(&mut self, parent: &Dir, name: &CStr, depth: usize) -> nix::Result<()> {
        match unlinkat(parent, name, UnlinkatFlags::NoRemoveDir) {
            Err(Errno::EISDIR) if depth == MAX_DEPTH => self.move_to_top(parent, name),
            Err(Errno::EISDIR) => {
                self.empty(open(parent, name)?, depth + 1)?;
                unlinkat(parent, name, UnlinkatFlags::RemoveDir)
            }
            other => other,
        }
    }

    fn move_to_top(&mut self, parent: &Dir, name: &CStr) -> nix::Result<()> {
        loop {
            self.moves += 1;
            match renameat(parent, name, &self.top, self.moves.to_string().as_str()) {
                // The name is taken.
                Err(Errno::EEXIST | Errno::ENOTEMPTY | Errno::ENOTDIR) => {}
                other => return other,
            }
        }
    }
}

fn open(parent: impl AsFd, name: &(impl NixPath + ?Sized)) -> nix::Result<Dir> {
    let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Dir::openat(parent, name, flags, Mode::empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_a_tree_of_several_passes_but_not_the_targets_of_its_links() {
        let scratch = tempfile::tempdir().unwrap();
        let (tree, outside) = (scratch.path().join("tree"), scratch.path().join("outside"));
        let bottom = tree.join("1/".repeat(3 * MAX_DEPTH));
        fs::create_dir_all(&bottom).unwrap();
        fs::create_dir_all(outside.join("kept")).unwrap();
        for directory in [&tree, &bottom] {
            std::os::unix::fs::symlink(&outside, directory.join("2")).unwrap();
        }
        remove(&tree).unwrap();
        assert!(outside.join("kept").exists());
        assert_eq!(remove(&tree).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
