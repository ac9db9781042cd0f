//! The files that a source of `COPY` or `ADD` means, and the names that they get.
//!
//! Paths are resolved below the source's root: neither `..` nor a link leads out of it.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, fstatat};
use scheduler::dockerfile::ignore::{Patterns, has_wildcards, matches_name};

use crate::drivers::container::files::Root;
use crate::drivers::container::files::path::file_type;

/// A file or directory that was selected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Selected {
    /// Relative to the root, without a slash at its start; empty for the root itself.
    pub(super) path: PathBuf,
    pub(super) is_directory: bool,
}

/// Selects what a path with wildcards means. `ignored` are the files that the context leaves out.
///
/// # Errors
///
/// `ENOENT` if a path without wildcards does not exist.
pub(super) fn select(root: &Root, path: &str, ignored: &Patterns) -> nix::Result<Vec<Selected>> {
    let mut found = vec![PathBuf::new()];
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => found.iter_mut().for_each(|path| {
                path.pop();
            }),
            part if has_wildcards(part) => {
                let below = found
                    .iter()
                    .flat_map(|path| children(root, path).unwrap_or_default());
                let matching = below.filter(|path| {
                    let name = path.file_name().unwrap_or_default().to_string_lossy();
                    matches_name(part, &name)
                });
                found = matching.collect();
            }
            part => found.iter_mut().for_each(|path| path.push(part)),
        }
    }
    let is_wild = has_wildcards(path);
    let mut selected = Vec::new();
    for path in found {
        let is_left_out = !path.as_os_str().is_empty() && ignored.excludes(&path.to_string_lossy());
        let file = match root.open(&Path::new("/").join(&path), OFlag::O_PATH) {
            Ok(file) if !is_left_out => file,
            // A wildcard may match nothing.
            Err(_) | Ok(_) if is_wild => continue,
            Ok(_) => return Err(Errno::ENOENT),
            Err(errno) => return Err(errno),
        };
        let is_directory = file_type(&fstat(&file)?) == SFlag::S_IFDIR;
        selected.push(Selected { path, is_directory });
    }
    Ok(selected)
}

fn children(root: &Root, path: &Path) -> nix::Result<Vec<PathBuf>> {
    let directory = root.open(
        &Path::new("/").join(path),
        OFlag::O_RDONLY | OFlag::O_DIRECTORY,
    )?;
    Ok(names(directory)?
        .into_iter()
        .map(|name| path.join(name))
        .collect())
}

/// The names in a directory, sorted.
pub(super) fn names(directory: OwnedFd) -> nix::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::from_fd(directory)?.iter() {
        let name = entry?.file_name().to_bytes().to_vec();
        if name != b"." && name != b".." {
            names.push(OsString::from_vec(name));
        }
    }
    names.sort();
    Ok(names)
}

/// Opens a child with `O_PATH`, without following a link.
fn open_child(directory: &OwnedFd, name: &OsStr) -> nix::Result<OwnedFd> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    openat(directory, name, flags, Mode::empty())
}

/// A file below a selected one, the selected one itself first.
pub(crate) struct Found<'a> {
    /// Relative to the selected file; empty for that itself.
    pub(crate) path: &'a Path,
    pub(crate) stat: FileStat,
    location: Location<'a>,
}

enum Location<'a> {
    /// With `O_PATH`.
    Open(&'a OwnedFd),
    /// A directory and a name in it. Most walks open no file: they compare what `stat` says.
    Child(&'a OwnedFd, &'a OsStr),
}

impl<'a> Found<'a> {
    /// A file that is open with `O_PATH`.
    pub(super) fn of(path: &'a Path, file: &'a OwnedFd) -> nix::Result<Self> {
        Ok(Self {
            path,
            stat: fstat(file)?,
            location: Location::Open(file),
        })
    }

    /// Opens a regular file or a directory for reading.
    ///
    /// # Errors
    ///
    /// If another file has taken its name. That one is never opened: it may be a device.
    pub(super) fn open(&self) -> io::Result<File> {
        let reopen = |file: &OwnedFd| File::open(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let file = match self.location {
            Location::Open(file) => return reopen(file),
            Location::Child(directory, name) => open_child(directory, name)?,
        };
        let identity = |stat: &FileStat| (stat.st_dev, stat.st_ino, file_type(stat));
        if identity(&fstat(&file)?) != identity(&self.stat) {
            let path = self.path.display();
            return Err(io::Error::other(format!(
                "`{path}` was replaced while it was read; build again"
            )));
        }
        reopen(&file)
    }

    pub(crate) fn link_target(&self) -> io::Result<PathBuf> {
        let target = match self.location {
            // An empty name means the link itself: see readlinkat(2).
            Location::Open(link) => readlinkat(link, ""),
            Location::Child(directory, name) => readlinkat(directory, name),
        };
        Ok(target?.into())
    }
}

/// Visits a selected file with everything below it, sorted by name. Leaves out what the context ignores, and what
/// `excludes` names relative to the selected directory.
pub(super) fn visit(
    root: &Root,
    selected: &Selected,
    ignored: &Patterns,
    excludes: &Patterns,
    work: &mut dyn FnMut(&Found<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let file = root.open(&Path::new("/").join(&selected.path), OFlag::O_PATH)?;
    let mut walk = Walk {
        selected,
        ignored,
        excludes,
        work,
    };
    walk.enter(&file, Path::new(""))
}

struct Walk<'a> {
    selected: &'a Selected,
    ignored: &'a Patterns,
    excludes: &'a Patterns,
    work: &'a mut dyn FnMut(&Found<'_>) -> io::Result<()>,
}

impl Walk<'_> {
    /// Visits an open file, and all that is below it.
    fn enter(&mut self, file: &OwnedFd, path: &Path) -> io::Result<()> {
        let found = Found::of(path, file)?;
        (self.work)(&found)?;
        if file_type(&found.stat) != SFlag::S_IFDIR {
            return Ok(());
        }
        self.children(file, path)
    }

    fn children(&mut self, directory: &OwnedFd, path: &Path) -> io::Result<()> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        for name in names(openat(directory, ".", flags, Mode::empty())?)? {
            self.child(directory, &name, &path.join(&name))?;
        }
        Ok(())
    }

    fn child(&mut self, directory: &OwnedFd, name: &OsStr, path: &Path) -> io::Result<()> {
        let in_context = self.selected.path.join(path);
        let in_context = in_context.to_string_lossy();
        let is_left_out =
            self.ignored.excludes(&in_context) || self.excludes.excludes(&path.to_string_lossy());
        // A directory that is left out may have files that a later pattern brings back.
        if is_left_out && !self.ignored.may_bring_back(&in_context) {
            return Ok(());
        }
        let Some(stat) = unless_removed(fstatat(directory, name, AtFlags::AT_SYMLINK_NOFOLLOW))?
        else {
            return Ok(());
        };
        if file_type(&stat) != SFlag::S_IFDIR {
            let location = Location::Child(directory, name);
            let found = Found {
                path,
                stat,
                location,
            };
            return if is_left_out {
                Ok(())
            } else {
                (self.work)(&found)
            };
        }
        match unless_removed(open_child(directory, name))? {
            Some(child) if is_left_out => self.children(&child, path),
            Some(child) => self.enter(&child, path),
            None => Ok(()),
        }
    }
}

/// `None` for a file that was removed since its directory was read.
fn unless_removed<T>(result: nix::Result<T>) -> nix::Result<Option<T>> {
    match result {
        Err(Errno::ENOENT) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn walk(
        root: &Path,
        ignored: &[&str],
        excludes: &[&str],
        work: &mut dyn FnMut(&Found<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let all = Selected {
            path: PathBuf::new(),
            is_directory: true,
        };
        let patterns = |lines: &[&str]| Patterns::new(lines.iter().copied());
        let root = Root::of_host(root)?;
        visit(&root, &all, &patterns(ignored), &patterns(excludes), work)
    }

    #[test]
    fn files_are_brought_back_from_ignored_directories_unless_they_are_excluded() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("d/e")).unwrap();
        for name in ["a", "d/b", "d/e/c.keep", "d/e/x.keep"] {
            fs::write(root.path().join(name), "").unwrap();
        }
        let mut paths = Vec::new();
        let mut add = |found: &Found<'_>| {
            paths.push(found.path.display().to_string());
            Ok(())
        };
        walk(root.path(), &["d", "!d/e/*.keep"], &["**/x.*"], &mut add).unwrap();
        assert_eq!(paths, ["", "a", "d/e/c.keep"]);
    }

    #[test]
    fn a_file_that_takes_the_name_of_a_found_one_is_not_opened() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::write(path("file"), "old").unwrap();
        let mut replace = |found: &Found<'_>| {
            if found.path == Path::new("file") {
                fs::write(path("other"), "new")?;
                fs::rename(path("other"), path("file"))?;
            }
            found.open().map(drop)
        };
        assert_eq!(
            walk(root.path(), &[], &[], &mut replace)
                .unwrap_err()
                .to_string(),
            "`file` was replaced while it was read; build again"
        );
    }
}
