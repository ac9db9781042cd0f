//! Keeps a local copy of a file tree that is in use, so that a backup can read one point in time.
//!
//! ```text
//! programs run      │ paused         │ programs run
//! update ─► update ─► finish, verify ─► the backup reads the copy
//! ```
//!
//! The copy is kept for the next backup. Only what differs is written, so its change times are exact,
//! even where those of the source are not. After a crash, the next pass compares all files.
//!
//! restic reads the copy, so containers are paused only for the last changes, and restic can restore a volume
//! without wharfie.

mod attributes;
mod content;

use std::collections::HashMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, readlinkat};
use nix::sys::stat::{FileStat, SFlag, fstat, mknodat};
use nix::unistd::{LinkatFlags, linkat};

use crate::create::{Child, PRIVATE};
use crate::pack::{MAX_DEPTH, children, reopen};
use crate::path::file_type;
use crate::writeback::Writeback;

/// A device and an inode.
type Identity = (u64, u64);
/// A file, with its size and its change time in seconds and nanoseconds.
type Version = (Identity, i64, i64, i64);

/// A copy in a directory that nothing else writes to.
pub struct Mirror {
    directory: PathBuf,
    /// By inode of the copy: the version of the source that it is known to equal.
    exact: HashMap<u64, Version>,
}

/// A digest of the versions of all files in a tree.
#[derive(Debug)]
pub struct Fingerprint(u64);

impl Mirror {
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            exact: HashMap::new(),
        }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Brings the copy closer to the source. Programs may change anything meanwhile.
    ///
    /// # Errors
    ///
    /// Fails with [`io::ErrorKind::StorageFull`] rather than fill the disk.
    pub fn update(&mut self, source: &Path) -> io::Result<()> {
        let source = File::open(source)?.into();
        self.pass(&source, Some(Writeback::run(&source)?), None)
            .map(drop)
    }

    /// Makes the copy equal to a source that does not change meanwhile.
    ///
    /// # Errors
    ///
    /// Also fails with [`io::ErrorKind::TimedOut`] at the deadline.
    pub fn finish(&mut self, source: &Path, deadline: Instant) -> io::Result<Fingerprint> {
        self.pass(&File::open(source)?.into(), None, Some(deadline))
    }

    fn pass(
        &mut self,
        source: &OwnedFd,
        writeback: Option<Writeback>,
        deadline: Option<Instant>,
    ) -> io::Result<Fingerprint> {
        std::fs::create_dir_all(&self.directory)?;
        let mut pass = Pass {
            was_exact: std::mem::take(&mut self.exact),
            writeback,
            deadline,
            path: self.directory.clone(),
            ..Pass::default()
        };
        version(&fstat(source)?).hash(&mut pass.fingerprint);
        if let Err(error) = pass.directory(source, &File::open(&self.directory)?.into(), 0) {
            let path = pass
                .path
                .strip_prefix(&self.directory)
                .unwrap_or(&pass.path);
            return Err(io::Error::new(
                error.kind(),
                format!("/{}: {error}", path.display()),
            ));
        }
        self.exact = pass.exact;
        Ok(Fingerprint(pass.fingerprint.finish()))
    }
}

impl Fingerprint {
    /// Returns whether the source is still as [`Mirror::finish`] has found it.
    pub fn matches(&self, source: &Path) -> io::Result<bool> {
        fn add(directory: &OwnedFd, depth: usize, hasher: &mut DefaultHasher) -> nix::Result<()> {
            for name in children(directory)? {
                let child = Child::new(directory, name.as_bytes());
                let stat = child.stat()?;
                version(&stat).hash(hasher);
                if file_type(&stat) == SFlag::S_IFDIR && depth < MAX_DEPTH {
                    add(&child.open_directory()?, depth + 1, hasher)?;
                }
            }
            Ok(())
        }
        let (source, mut hasher) = (File::open(source)?.into(), DefaultHasher::new());
        version(&fstat(&source)?).hash(&mut hasher);
        Ok(found(add(&source, 0, &mut hasher))?.is_some() && hasher.finish() == self.0)
    }
}

#[derive(Default)]
struct Pass {
    was_exact: HashMap<u64, Version>,
    exact: HashMap<u64, Version>,
    writeback: Option<Writeback>,
    deadline: Option<Instant>,
    /// The current file of the copy.
    path: PathBuf,
    /// For sources with several names: the first path and the inode of their copy.
    links: HashMap<Identity, (PathBuf, u64)>,
    /// For copies with several names, by inode: the source that they belong to now.
    owners: HashMap<u64, Identity>,
    fingerprint: DefaultHasher,
}

impl Pass {
    fn directory(&mut self, source: &OwnedFd, copy: &OwnedFd, depth: usize) -> io::Result<()> {
        if depth >= MAX_DEPTH {
            return Err(io::Error::other(format!(
                "nested more than {MAX_DEPTH} levels deep"
            )));
        }
        let Some(names) = found(children(source))? else {
            return Ok(());
        };
        for name in children(copy)?
            .iter()
            .filter(|name| names.binary_search(name).is_err())
        {
            remove(Child::new(copy, name.as_bytes()))?;
        }
        for name in names {
            self.path.push(&name);
            content::check_deadline(self.deadline)?;
            if let Some(file) = found(Child::new(source, name.as_bytes()).open(OFlag::O_PATH))? {
                self.entry(&file, Child::new(copy, name.as_bytes()), depth)?;
            }
            self.path.pop();
        }
        attributes::copy(source, copy)
    }

    fn entry(&mut self, source: &OwnedFd, copy: Child<'_>, depth: usize) -> io::Result<()> {
        let stat = fstat(source)?;
        let (kind, version) = (file_type(&stat), version(&stat));
        version.hash(&mut self.fingerprint);
        if kind == SFlag::S_IFSOCK {
            return remove(copy);
        }
        if let Some((first, inode)) = self.links.get(&version.0) {
            if found(copy.stat())?.is_none_or(|it| it.st_ino != *inode) {
                remove(copy)?;
                linkat(
                    AT_FDCWD,
                    first,
                    copy.parent,
                    copy.name,
                    LinkatFlags::empty(),
                )?;
            }
            return Ok(());
        }
        let inode = self.ensure(source, &stat, copy)?;
        if kind == SFlag::S_IFDIR {
            return self.directory(source, &copy.open_directory()?, depth + 1);
        }
        if stat.st_nlink > 1 {
            self.links.insert(version.0, (self.path.clone(), inode));
        }
        let is_exact = self.was_exact.remove(&inode) == Some(version);
        if !is_exact {
            if kind == SFlag::S_IFREG {
                let (from, to) = (reopen(source, OFlag::O_RDONLY)?, copy.open(OFlag::O_RDWR)?);
                content::copy(&from.into(), &to.into(), self.deadline)?;
            }
            attributes::copy(source, &copy.open(OFlag::O_PATH)?)?;
        }
        if is_exact
            || self
                .writeback
                .as_ref()
                .is_some_and(|it| it.has_settled(&stat))
        {
            self.exact.insert(inode, version);
        }
        Ok(())
    }

    /// Creates the copy, unless the file with its name can be updated. Returns its inode.
    fn ensure(&mut self, source: &OwnedFd, stat: &FileStat, copy: Child<'_>) -> io::Result<u64> {
        let (kind, identity) = (file_type(stat), version(stat).0);
        if let Some(old) = found(copy.stat())?
            && (file_type(&old), old.st_rdev) == (kind, stat.st_rdev)
            && (kind != SFlag::S_IFLNK
                || readlinkat(source, "")? == readlinkat(copy.parent, copy.name)?)
            && (kind == SFlag::S_IFDIR
                || old.st_nlink == 1
                || *self.owners.entry(old.st_ino).or_insert(identity) == identity)
        {
            return Ok(old.st_ino);
        }
        remove(copy)?;
        match kind {
            SFlag::S_IFDIR => drop(copy.create_directory()?),
            SFlag::S_IFLNK => copy.create_symlink(readlinkat(source, "")?.as_bytes())?,
            _ => mknodat(copy.parent, copy.name, kind, PRIVATE, stat.st_rdev)?,
        }
        let inode = copy.stat()?.st_ino;
        // The number may have belonged to a file that was just removed.
        self.was_exact.remove(&inode);
        Ok(inode)
    }
}

fn version(stat: &FileStat) -> Version {
    (
        (stat.st_dev, stat.st_ino),
        stat.st_size,
        stat.st_ctime,
        stat.st_ctime_nsec,
    )
}

fn remove(file: Child<'_>) -> io::Result<()> {
    match file.unlink() {
        Ok(()) | Err(Errno::ENOENT) => Ok(()),
        Err(Errno::EISDIR) => Ok(file.remove_directory()?),
        Err(errno) => Err(errno.into()),
    }
}

fn found<T>(result: nix::Result<T>) -> io::Result<Option<T>> {
    wharfie_sys::if_exists::found(result.map_err(io::Error::from))
}

#[cfg(test)]
mod tests;
