//! Reads and writes the files in a stack directory.
//!
//! A container can replace any name there with a link at any time. No link is followed: the kernel opens the parent of each
//! name, and all further steps go through that descriptor.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use nix::errno::Errno;
use wharfie_api_types::x::build::FileName;
use wharfie_api_types::x::project_files::{EntryContent, ProjectEntry};
use wharfie_archive::root_dir::RootDir;
use wharfie_build_input::context_delta::OpenBase;
use wharfie_sys::if_exists;
use wharfie_sys::proc::descriptor_path;

use crate::decide::OnNode;
use crate::{Error, content_of};

/// A stack directory, which need not exist.
#[derive(Clone)]
pub(super) struct Tree {
    path: PathBuf,
    root: Option<Rc<RootDir>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occupancy {
    Missing,
    /// A directory without entries.
    Empty,
    Occupied,
}

/// What a file keeps of the one that it replaces. Programs often take over their files when they start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inherits {
    Nothing,
    Owner,
    OwnerAndMode,
}

impl Tree {
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let root = if_exists::found(RootDir::open_host(path).map_err(io::Error::from));
        Ok(Self {
            path: path.to_owned(),
            root: root.map_err(Error::of("open", path))?.map(Rc::new),
        })
    }

    pub(super) fn look(&self, name: &Path) -> Result<OnNode, Error> {
        let look = || -> io::Result<OnNode> {
            let (_parent, path) = self.locate(name)?;
            let kind = fs::symlink_metadata(&path)?.file_type();
            Ok(if kind.is_dir() {
                OnNode::Has(EntryContent::Directory)
            } else if kind.is_symlink() {
                let target = fs::read_link(&path)?.into();
                OnNode::Has(EntryContent::Link { target })
            } else if kind.is_file() {
                OnNode::Has(content_of(self.open_file(name)?)?)
            } else {
                OnNode::Blocked
            })
        };
        match look() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(OnNode::Missing),
            Err(error) if is_blocked(&error) => Ok(OnNode::Blocked),
            found => found.map_err(self.error("read", name)),
        }
    }

    pub(super) fn occupancy(&self, name: &Path) -> Result<Occupancy, Error> {
        let is_empty = (self.find(name))
            .and_then(|found| Ok(fs::read_dir(descriptor_path(&found))?.next().is_none()));
        match is_empty {
            Ok(true) => Ok(Occupancy::Empty),
            Ok(false) => Ok(Occupancy::Occupied),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Occupancy::Missing),
            Err(error) if is_blocked(&error) => Ok(Occupancy::Occupied),
            Err(error) => Err(self.error("read", name)(error)),
        }
    }

    /// Returns the way to open these files as the bases of a delta.
    pub(super) fn bases(&self, names: Vec<FileName>) -> OpenBase {
        let tree = self.clone();
        Box::new(move |number| {
            let name = usize::try_from(number).ok().and_then(|it| names.get(it));
            tree.open_file(name.ok_or(io::ErrorKind::NotFound)?.as_path())
        })
    }

    /// Creates or replaces a file in one step. `prepared` has the content of a regular file, and is a free name otherwise.
    pub(super) fn put(
        &self,
        name: &Path,
        entry: &ProjectEntry,
        prepared: &Path,
        inherits: Inherits,
    ) -> Result<(), Error> {
        let put = || -> io::Result<()> {
            self.create_directory(name.parent().unwrap_or(name))?;
            let (_parent, path) = self.locate(name)?;
            let old = if_exists::found(fs::symlink_metadata(&path))?;
            let old = old.filter(|_| inherits != Inherits::Nothing);
            let (uid, gid) = (old.as_ref()).map_or(entry.owner, |old| (old.uid(), old.gid()));
            let old = old.filter(|old| inherits == Inherits::OwnerAndMode && !old.is_symlink());
            let mode = old.map_or(entry.mode, |old| old.mode());
            match &entry.content {
                EntryContent::Directory => {
                    let directory = self.create_directory(name)?;
                    let directory = File::open(descriptor_path(&directory))?;
                    fchown(&directory, Some(uid), Some(gid))?;
                    return directory.set_permissions(Permissions::from_mode(mode & 0o3777));
                }
                EntryContent::File { .. } => {
                    let file = File::open(prepared)?;
                    let since = Duration::from_secs(entry.modified.try_into().unwrap_or(0));
                    file.set_modified(UNIX_EPOCH + since)?;
                    fchown(&file, Some(uid), Some(gid))?;
                    file.set_permissions(Permissions::from_mode(mode & 0o777))?;
                }
                EntryContent::Link { target } => {
                    symlink(target.as_path(), prepared)?;
                    lchown(prepared, Some(uid), Some(gid))?;
                }
            }
            fs::rename(prepared, path)
        };
        put().map_err(self.error("write", name))
    }

    /// Like [`Self::put`] for a regular file, which keeps its inode.
    pub(super) fn overwrite(
        &self,
        name: &Path,
        entry: &ProjectEntry,
        prepared: &Path,
        inherits: Inherits,
    ) -> Result<(), Error> {
        let overwrite = || -> io::Result<()> {
            let old = self.open_file(name)?;
            let mut file = File::options().write(true).open(descriptor_path(&old))?;
            let length = io::copy(&mut File::open(prepared)?, &mut file)?;
            file.set_len(length)?;
            if inherits != Inherits::OwnerAndMode {
                file.set_permissions(Permissions::from_mode(entry.mode & 0o777))?;
            }
            file.sync_all()
        };
        overwrite().map_err(self.error("write", name))
    }

    /// Deletes a file, or a directory that is empty.
    pub(super) fn delete(&self, name: &Path) -> Result<(), Error> {
        let deleted = self.locate(name).and_then(|(_parent, path)| {
            if fs::symlink_metadata(&path)?.is_dir() {
                fs::remove_dir(&path)
            } else {
                fs::remove_file(&path)
            }
        });
        match deleted {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            deleted => deleted.map_err(self.error("delete", name)),
        }
    }

    /// Writes the directories that lead to these files to disk.
    pub(super) fn sync_parents<'a>(
        &self,
        names: impl Iterator<Item = &'a FileName>,
    ) -> Result<(), Error> {
        let parents = names.flat_map(|name| name.as_path().ancestors().skip(1));
        for parent in BTreeSet::from_iter(parents) {
            let sync = |found: OwnedFd| File::open(descriptor_path(&found))?.sync_all();
            if_exists::found(self.find(parent).and_then(sync))
                .map_err(self.error("write", parent))?;
        }
        Ok(())
    }

    fn find(&self, name: &Path) -> io::Result<OwnedFd> {
        let root = self.root.as_ref().ok_or(io::ErrorKind::NotFound)?;
        Ok(root.find_without_links(&Path::new("/").join(name))?)
    }

    /// Returns the parent of a name, and a path through it that is valid while it is open.
    fn locate(&self, name: &Path) -> io::Result<(OwnedFd, PathBuf)> {
        let parts = name.parent().zip(name.file_name());
        let (parent, last) = parts.ok_or(io::ErrorKind::InvalidFilename)?;
        let parent = self.find(parent)?;
        let path = descriptor_path(&parent).join(last);
        Ok((parent, path))
    }

    /// Opens no other kind of file, because a pipe would block and a device belongs to the host.
    fn open_file(&self, name: &Path) -> io::Result<File> {
        let found = File::from(self.find(name)?);
        if !found.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        File::open(descriptor_path(&found))
    }

    /// Finds a directory, and creates it and its parents if they are missing.
    fn create_directory(&self, name: &Path) -> io::Result<OwnedFd> {
        if if_exists::found(self.find(name))?.is_none() {
            let mut partial = PathBuf::new();
            for part in name {
                partial.push(part);
                let (_parent, path) = self.locate(&partial)?;
                match fs::create_dir(path) {
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                    created => created?,
                }
            }
        }
        let found = File::from(self.find(name)?);
        if !found.metadata()?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        Ok(found.into())
    }

    fn error(&self, action: &'static str, name: &Path) -> impl FnOnce(io::Error) -> Error {
        move |error| Error::of(action, &self.path.join(name))(error)
    }
}

/// Returns whether a path has a link or a file in place of a directory.
fn is_blocked(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::ELOOP | Errno::ENOTDIR))
}
