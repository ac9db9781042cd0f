//! Unpacks a tar archive into a directory in a container.
//!
//! Never writes through a link: the kernel resolves parent directories beneath the container's
//! root, the last component of a name is never followed, and an existing file is unlinked first. By
//! default, a directory never replaces another kind of file, or vice versa.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::stat::{FchmodatFlags, Mode, SFlag, fchmod, fchmodat, futimens};
use nix::unistd::fchownat;
use thiserror::Error;
use wharfie_sys::xattrs::{CAPABILITY, belongs_to_layer, belongs_to_volume, unescape_name};

use super::Root;
use super::create::{Child, InvalidOwner, PRIVATE, Properties, components, set_xattr};
use super::path::{ContainerPath, file_name, file_type};
use super::tarball::{TarEntry, TarError, TarKind, Tarball};

/// An error while unpacking. Earlier entries of the archive stay in the container.
#[derive(Debug, Error)]
pub enum UnpackError {
    #[error("the destination cannot be used")]
    Destination(#[source] Errno),
    #[error(transparent)]
    Tar(#[from] TarError),
    #[error("cannot read the archive")]
    Read(#[source] io::Error),
    #[error("the archive's entry `{name}` {problem}")]
    Entry { name: String, problem: &'static str },
    #[error("cannot store the data")]
    Store(#[source] io::Error),
    #[error("cannot write `{name}`")]
    Write { name: String, source: io::Error },
}

/// A source of entries and their contents.
pub trait Archive {
    /// Returns the next entry, or `None` at the end.
    fn next_entry(&mut self) -> Result<Option<TarEntry>, UnpackError>;

    /// Writes the content of the current entry to a file.
    fn copy_content(&mut self, file: &mut File) -> io::Result<u64>;

    /// Moves a finished file with the current entry's content to this name, if there is one.
    fn move_content(&mut self, _to: Child<'_>) -> io::Result<Option<File>> {
        Ok(None)
    }

    /// Returns whether the current entry is a directory that is only present as the parent of other
    /// entries. If it already exists, it keeps its owner and mode.
    fn is_parent(&self) -> bool {
        false
    }
}

impl<R: Read> Archive for Tarball<R> {
    fn next_entry(&mut self) -> Result<Option<TarEntry>, UnpackError> {
        Ok(Tarball::next_entry(self)?)
    }

    fn copy_content(&mut self, file: &mut File) -> io::Result<u64> {
        Tarball::copy_content(self, file)
    }
}

/// A tar archive whose stream is read to its end, past the end marker. Otherwise its writer could
/// fail with a broken pipe, and the checksum of a compressed stream would not be verified.
pub struct TarStream<R>(Tarball<R>);

impl<R: Read> TarStream<R> {
    pub fn new(reader: R) -> Self {
        Self(Tarball::new(reader))
    }
}

impl<R: Read> Archive for TarStream<R> {
    fn next_entry(&mut self) -> Result<Option<TarEntry>, UnpackError> {
        let entry = self.0.next_entry()?;
        if entry.is_none() {
            self.0.skip_rest()?;
        }
        Ok(entry)
    }

    fn copy_content(&mut self, file: &mut File) -> io::Result<u64> {
        self.0.copy_content(file)
    }
}

impl<A: Archive> Archive for &mut A {
    fn next_entry(&mut self) -> Result<Option<TarEntry>, UnpackError> {
        A::next_entry(self)
    }

    fn copy_content(&mut self, file: &mut File) -> io::Result<u64> {
        A::copy_content(self, file)
    }

    fn move_content(&mut self, to: Child<'_>) -> io::Result<Option<File>> {
        A::move_content(self, to)
    }

    fn is_parent(&self) -> bool {
        A::is_parent(self)
    }
}

/// Unpacks into an existing directory.
pub fn unpack(root: &Root, path: &ContainerPath, content: impl Read) -> Result<(), UnpackError> {
    unpack_with(
        root,
        path,
        TarStream::new(content),
        UnpackOptions::default(),
    )
}

/// Like [`unpack`], but the files, and the directories created for them, are owned by the
/// container's user. If that user is root, they keep the owners from the archive, as in Docker.
pub fn unpack_as_user(
    root: &Root,
    path: &ContainerPath,
    content: impl Read,
) -> Result<(), UnpackError> {
    let Some(user) = root.options.user else {
        return unpack(root, path, content);
    };
    let archive = OwnedByUser {
        archive: TarStream::new(content),
        root,
        destination: path.cleaned.as_path(),
        user,
    };
    unpack_with(root, path, archive, UnpackOptions::default())
}

/// An archive whose entries belong to one user. Reading an entry creates its missing parents for that user.
struct OwnedByUser<'a, A> {
    archive: A,
    root: &'a Root,
    destination: &'a Path,
    user: (u32, u32),
}

impl<A: Archive> Archive for OwnedByUser<'_, A> {
    fn next_entry(&mut self) -> Result<Option<TarEntry>, UnpackError> {
        let Some(mut entry) = self.archive.next_entry()? else {
            return Ok(None);
        };
        (entry.uid, entry.gid) = (self.user.0.into(), self.user.1.into());
        let (uid, gid) = properties(self.root, &entry)?.owner();
        let path = entry_path(self.destination, &entry.name, &entry)?;
        let is_missing =
            |path: &&Path| matches!(self.root.open(path, OFlag::O_PATH), Err(Errno::ENOENT));
        let missing: Vec<&Path> = path.ancestors().skip(1).take_while(is_missing).collect();
        for parent in missing.into_iter().rev() {
            let made = self.root.make_directory(parent).and_then(|directory| {
                fchownat(&directory, "", Some(uid), Some(gid), AtFlags::AT_EMPTY_PATH)
            });
            made.map_err(|errno| write_error(&entry, errno))?;
        }
        Ok(Some(entry))
    }

    fn copy_content(&mut self, file: &mut File) -> io::Result<u64> {
        self.archive.copy_content(file)
    }
}

/// Options for unpacking an archive. The defaults match `cp`.
#[derive(Clone, Copy, Debug, Default)]
pub struct UnpackOptions {
    /// The uid and gid of all files.
    pub owner: Option<(u32, u32)>,
    /// Whether existing directories get the owner and mode from the archive.
    pub changes_directories: bool,
    /// Whether the destination gets the timestamp of the `.` entry.
    pub sets_own_time: bool,
    /// Whether all extended attributes are set, and the `.` entry applies to the destination
    /// itself.
    pub is_exact: bool,
    /// Whether the extended attributes that image layers carry are set. Otherwise only capabilities
    /// are.
    pub sets_layer_xattrs: bool,
    /// Whether a directory and another kind of file replace each other, as in archives extracted by
    /// `ADD`. The root must have no mounts.
    pub replaces_any_type: bool,
}

/// Unpacks an archive from [`pack_exactly`](super::pack::pack_exactly), or any other archive, into
/// an empty root.
pub fn unpack_exactly(root: &Root, archive: impl Archive) -> Result<(), UnpackError> {
    let options = UnpackOptions {
        owner: None,
        changes_directories: true,
        is_exact: true,
        sets_own_time: true,
        sets_layer_xattrs: false,
        replaces_any_type: false,
    };
    unpack_with(root, &ContainerPath::new("/"), archive, options)
}

/// Like [`unpack`], with options, from any kind of archive.
pub fn unpack_with(
    root: &Root,
    path: &ContainerPath,
    mut archive: impl Archive,
    options: UnpackOptions,
) -> Result<(), UnpackError> {
    let destination = path.cleaned.as_path();
    let directory = root
        .open(destination, OFlag::O_PATH | OFlag::O_DIRECTORY)
        .map_err(UnpackError::Destination)?;
    root.check_writable(&directory)
        .map_err(UnpackError::Destination)?;
    let mut directories = Vec::new();
    let mut parent = None;
    while let Some(mut entry) = archive.next_entry()? {
        if let Some((uid, gid)) = options.owner {
            (entry.uid, entry.gid) = (uid.into(), gid.into());
        }
        if options.is_exact {
            let xattrs = std::mem::take(&mut entry.xattrs).into_iter();
            entry.xattrs = (xattrs.map(|(name, value)| (unescape_name(&name), value))).collect();
        }
        if options.sets_layer_xattrs {
            entry.xattrs.retain(|name, _| belongs_to_layer(name));
        }
        unpack_entry(
            root,
            destination,
            &entry,
            &mut archive,
            options,
            &mut parent,
        )?;
        if matches!(entry.kind, TarKind::Directory) {
            let path = entry_path(destination, &entry.name, &entry)?;
            let xattrs = if options.is_exact || options.sets_layer_xattrs {
                std::mem::take(&mut entry.xattrs)
            } else {
                BTreeMap::new()
            };
            directories.push((path, entry.time(), xattrs, entry.mode));
        }
    }
    // Apply these last, because each added file changed its directory's timestamp, and would have
    // inherited its default ACL.
    for (path, time, xattrs, mode) in &directories {
        if path == destination && !options.sets_own_time {
            continue;
        }
        let directory = root
            .open(path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)
            .map_err(UnpackError::Destination)?;
        set_xattrs(&directory, xattrs, *mode, path.as_os_str().as_bytes())?;
        futimens(&directory, time, time).map_err(UnpackError::Destination)?;
    }
    Ok(())
}

fn unpack_entry(
    root: &Root,
    destination: &Path,
    entry: &TarEntry,
    content: &mut impl Archive,
    options: UnpackOptions,
    last_parent: &mut Option<(PathBuf, OwnedFd)>,
) -> Result<(), UnpackError> {
    let write_error = |error: Errno| write_error(entry, error);
    let path = entry_path(destination, &entry.name, entry)?;
    if path == destination {
        return if options.is_exact {
            set_destination(root, destination, entry)
        } else {
            Ok(())
        };
    }
    let parent = path.parent().unwrap_or(destination);
    // Most entries are in the same directory as the previous entry.
    let parent_directory = match last_parent.take() {
        Some((last, directory)) if last == parent => directory,
        _ => root.make_directory(parent).map_err(write_error)?,
    };
    let (_, parent_directory) = last_parent.insert((parent.to_owned(), parent_directory));
    let child = Child {
        parent: parent_directory.as_fd(),
        name: file_name(&path).map_err(write_error)?,
    };
    // GNU tar 1.34 stores a file that it is given twice as a link to itself.
    if let TarKind::HardLink { target } = &entry.kind
        && entry_path(destination, target, entry)? == path
    {
        return child.stat().map(drop).map_err(write_error);
    }
    let is_file = matches!(entry.kind, TarKind::File { .. });
    let exists = !is_file && remove_existing(child, entry, options)? == Existing::Directory;
    if exists && (!options.changes_directories || content.is_parent()) {
        return Ok(());
    }
    let properties = properties(root, entry)?;
    let set_metadata = |file: &OwnedFd| {
        properties.set_owner_and_mode(file)?;
        properties.set_times(file)
    };
    let make_node = |kind: SFlag, device: (u32, u32)| {
        child.create_node(kind, PRIVATE, device)?;
        child.set_owner(&properties)?;
        set_node_xattrs(child, entry, options)?;
        // Do not follow symlinks, because a process in the container may have replaced the file
        // with one.
        let flags = FchmodatFlags::NoFollowSymlink;
        fchmodat(child.parent, child.name, properties.mode, flags)?;
        child.set_times(&properties)
    };
    let created = match &entry.kind {
        TarKind::Directory if exists => child.open_directory().and_then(|old| set_metadata(&old)),
        TarKind::Directory => child.create_directory().and_then(|new| set_metadata(&new)),
        TarKind::File { .. } => {
            let file = OwnedFd::from(write_file(child, entry, content, options)?);
            set_metadata(&file).map_err(write_error)?;
            if options.is_exact || options.sets_layer_xattrs {
                return set_xattrs(&file, &entry.xattrs, entry.mode, &entry.name);
            }
            return set_capabilities(&file, entry);
        }
        TarKind::Symlink { target } => child
            .create_symlink(target)
            .and_then(|()| child.set_owner(&properties))
            .and_then(|()| set_node_xattrs(child, entry, options))
            .and_then(|()| child.set_times(&properties)),
        TarKind::HardLink { target } => {
            let target = entry_path(destination, target, entry)?;
            let parent = target.parent().unwrap_or(destination);
            root.open(parent, OFlag::O_PATH | OFlag::O_DIRECTORY)
                .and_then(|parent| {
                    child.create_hard_link(Child::new(&parent, file_name(&target)?.as_bytes()))
                })
        }
        TarKind::Fifo => make_node(SFlag::S_IFIFO, (0, 0)),
        TarKind::CharDevice { major, minor } => make_node(SFlag::S_IFCHR, (*major, *minor)),
        TarKind::BlockDevice { major, minor } => make_node(SFlag::S_IFBLK, (*major, *minor)),
    };
    created.map_err(write_error)
}

/// Applies the owner and mode of the `.` entry to the destination.
fn set_destination(root: &Root, destination: &Path, entry: &TarEntry) -> Result<(), UnpackError> {
    let properties = properties(root, entry)?;
    root.open(destination, OFlag::O_RDONLY | OFlag::O_DIRECTORY)
        .and_then(|directory| properties.set_owner_and_mode(directory))
        .map_err(|error| write_error(entry, error))
}

/// Returns the path for a name in the archive. Even an absolute name is relative to the
/// destination.
fn entry_path(destination: &Path, name: &[u8], entry: &TarEntry) -> Result<PathBuf, UnpackError> {
    let parts = components(name).ok_or_else(|| refusal(entry, "has a path that contains `..`"))?;
    let mut path = destination.to_owned();
    path.extend(parts.into_iter().map(OsStr::from_bytes));
    Ok(path)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Nothing,
    /// The entry is a directory that already exists. It keeps its owner and mode.
    Directory,
}

/// Unlinks an existing file at an entry's path.
fn remove_existing(
    child: Child<'_>,
    entry: &TarEntry,
    options: UnpackOptions,
) -> Result<Existing, UnpackError> {
    let refuse = |problem| Err(refusal(entry, problem));
    let stat = match child.stat() {
        Err(Errno::ENOENT) => return Ok(Existing::Nothing),
        stat => stat.map_err(|error| write_error(entry, error))?,
    };
    match (file_type(&stat), &entry.kind) {
        (SFlag::S_IFDIR, TarKind::Directory) => Ok(Existing::Directory),
        (SFlag::S_IFDIR, _) if options.replaces_any_type => {
            (child.remove_directory()).map_err(|error| write_error(entry, error))?;
            Ok(Existing::Nothing)
        }
        (SFlag::S_IFDIR, _) => refuse("cannot overwrite a directory with a non-directory"),
        (_, TarKind::Directory) if !options.replaces_any_type => {
            refuse("cannot overwrite a non-directory with a directory")
        }
        _ if is_mount_point(child) => {
            refuse("cannot replace a file that is mounted into the container: change its source")
        }
        _ => {
            child.unlink().map_err(|error| write_error(entry, error))?;
            Ok(Existing::Nothing)
        }
    }
}

/// Returns whether the name is a mount point. Outside the container's mount namespace, unlink(2) on
/// a mount point would detach the mount instead of failing.
fn is_mount_point(child: Child<'_>) -> bool {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_XDEV);
    matches!(openat2(child.parent, child.name, how), Err(Errno::EXDEV))
}

/// Sets the extended attributes of a symlink, FIFO or device, if the options ask for them.
fn set_node_xattrs(child: Child<'_>, entry: &TarEntry, options: UnpackOptions) -> nix::Result<()> {
    if !options.is_exact && !options.sets_layer_xattrs {
        return Ok(());
    }
    (child.set_xattrs(&entry.xattrs)).map_err(|error| Errno::try_from(error).unwrap_or(Errno::EIO))
}

/// Puts a regular file with the entry's content at its name.
fn write_file(
    child: Child<'_>,
    entry: &TarEntry,
    content: &mut impl Archive,
    options: UnpackOptions,
) -> Result<File, UnpackError> {
    let failed = |source| UnpackError::Write {
        name: printable(&entry.name),
        source,
    };
    if let Some(file) = content.move_content(child).map_err(failed)? {
        return Ok(file);
    }
    let mut file = create_file(child, entry, options)?;
    content.copy_content(&mut file).map_err(failed)?;
    Ok(file)
}

/// Creates a regular file. Most files are new, so it only checks for an existing file if creation
/// fails.
fn create_file(
    child: Child<'_>,
    entry: &TarEntry,
    options: UnpackOptions,
) -> Result<File, UnpackError> {
    let created = match child.create_file() {
        Err(Errno::EEXIST) => {
            remove_existing(child, entry, options)?;
            child.create_file()
        }
        created => created,
    };
    created.map_err(|error| write_error(entry, error))
}

/// Returns the entry's properties, with the owner as the host sees it.
fn properties(root: &Root, entry: &TarEntry) -> Result<Properties, UnpackError> {
    let mut properties = Properties::of_entry(entry).map_err(|invalid| {
        let problem = match invalid {
            InvalidOwner::OutOfRange => "has an invalid uid or gid",
            InvalidOwner::Unmapped => {
                "has an owner outside the user's ranges in /etc/subuid and /etc/subgid"
            }
        };
        refusal(entry, problem)
    })?;
    if let Some(ids) = root.options.ids {
        properties.uid = ids.users.to_host(properties.uid);
        properties.gid = ids.groups.to_host(properties.gid);
    }
    Ok(properties)
}

/// Sets file capabilities; other extended attributes belong to the host where the archive was made.
fn set_capabilities(file: &OwnedFd, entry: &TarEntry) -> Result<(), UnpackError> {
    use xattr::FileExt as _;

    let Some(value) = entry.xattrs.get(CAPABILITY.as_bytes()) else {
        return Ok(());
    };
    file.try_clone()
        .and_then(|file| File::from(file).set_xattr(CAPABILITY, value))
        .map_err(|source| UnpackError::Write {
            name: printable(&entry.name),
            source,
        })
}

/// Sets the extended attributes that belong to the file itself.
fn set_xattrs(
    file: &OwnedFd,
    xattrs: &BTreeMap<Vec<u8>, Vec<u8>>,
    mode: u32,
    name: &[u8],
) -> Result<(), UnpackError> {
    if xattrs.is_empty() {
        return Ok(());
    }
    let set = || -> io::Result<()> {
        for (key, value) in xattrs.iter().filter(|(key, _)| belongs_to_volume(key)) {
            set_xattr(file, key, value)?;
        }
        // An ACL overwrites the permission bits.
        Ok(fchmod(file, Mode::from_bits_truncate(mode))?)
    };
    set().map_err(|source| UnpackError::Write {
        name: printable(name),
        source,
    })
}

fn refusal(entry: &TarEntry, problem: &'static str) -> UnpackError {
    UnpackError::Entry {
        name: printable(&entry.name),
        problem,
    }
}

fn write_error(entry: &TarEntry, error: Errno) -> UnpackError {
    UnpackError::Write {
        name: printable(&entry.name),
        source: error.into(),
    }
}

/// Returns the name without control characters, which could manipulate the user's terminal.
fn printable(name: &[u8]) -> String {
    let name = name.get(..256).unwrap_or(name);
    String::from_utf8_lossy(name).replace(char::is_control, "?")
}
