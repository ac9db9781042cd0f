//! The directory that a layer is unpacked to. Only this module passes a layer's names to the kernel.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, ResolveFlag};
use nix::sys::stat::{self, FileStat, Mode, SFlag};
use nix::sys::time::TimeSpec;
use wharfie_archive::create::{self, Child, InvalidOwner, PRIVATE, Properties};
use wharfie_archive::path::file_type;
use wharfie_archive::root_dir::open_in_root;
use wharfie_archive::tarball::{TarEntry, TarKind, Tarball};
use wharfie_sys::namespace::in_user_namespace;
use wharfie_sys::proc::descriptor_path;
use wharfie_sys::xattrs::{belongs_to_layer, overlay_opaque};

use super::LayerError;

/// Maximum directory nesting depth. Removing a tree takes one file descriptor per level.
pub(super) const MAX_DEPTH: usize = 256;
pub(super) const TOO_DEEP: &str = "is nested more than 256 directories deep";
const DEFAULT_ACL: &str = "system.posix_acl_default";

/// An open directory tree that grows entry by entry.
pub(super) struct Tree {
    root: OwnedFd,
    /// The number of components in the path of `root`.
    root_depth: usize,
    /// The last entry's parent, which is usually also the next entry's parent.
    parent: Option<(Vec<u8>, OwnedFd)>,
    /// Directory timestamps. They are set at the end, since each new file changes them.
    times: Vec<(Vec<u8>, TimeSpec)>,
    /// Default ACLs of directories. They are set at the end, since new files would inherit them.
    default_acls: Vec<(Vec<u8>, Vec<u8>)>,
    /// Directories that contain entries, but have had no entry of their own so far.
    implied: BTreeSet<Vec<u8>>,
    /// Whether an entry has replaced an earlier one, whose content or path is then lost.
    pub(super) has_replaced: bool,
}

impl Tree {
    pub(super) fn open(path: &Path) -> Result<Self, LayerError> {
        let failed = |error: Errno| LayerError::unpack(path.as_os_str().as_bytes(), error);
        let root = nix::fcntl::open(
            path,
            OFlag::O_DIRECTORY | OFlag::O_RDONLY | OFlag::O_CLOEXEC,
            Mode::empty(),
        )
        .map_err(failed)?;
        // Docker's default for a layer that does not list its root.
        stat::fchmod(&root, Mode::from_bits_truncate(0o755)).map_err(failed)?;
        let root_depth = depth(&root).map_err(failed)?;
        Ok(Self {
            root,
            root_depth,
            parent: None,
            times: Vec::new(),
            default_acls: Vec::new(),
            implied: BTreeSet::new(),
            has_replaced: false,
        })
    }

    /// Creates the file of an entry. Its content is read from `content`.
    pub(super) fn add(
        &mut self,
        entry: &TarEntry,
        content: &mut Tarball<impl Read>,
    ) -> Result<(), LayerError> {
        let parts = parts(&entry.name)?;
        let Some((name, parents)) = parts.split_last() else {
            return self.root_entry(entry);
        };
        let parents = parents.join(&b'/');
        let parent = self.parent(&parents, &entry.name)?;
        match name.strip_prefix(b".wh.") {
            Some(b".wh..opq") => set_opaque(parent.as_fd(), &entry.name),
            // AUFS stores its own metadata under such names.
            Some(hidden) if hidden.starts_with(b".wh.") => Ok(()),
            Some(b"" | b"." | b"..") => Err(LayerError::entry(
                &entry.name,
                "is a whiteout of an invalid name",
            )),
            Some(hidden) => whiteout(Child::new(&parent, hidden), &entry.name),
            None => self.create(&parent, &parents, name, entry, content),
        }?;
        self.parent = Some((parents, parent));
        Ok(())
    }

    /// Sets the times of directories, after the last entry. Returns the directories without an entry of
    /// their own, parents first.
    pub(super) fn finish(self) -> Result<Vec<Vec<u8>>, LayerError> {
        for (path, acl) in &self.default_acls {
            if let Ok(directory) = open_directory(self.root.as_fd(), path) {
                create::set_xattr(directory, DEFAULT_ACL.as_bytes(), acl)
                    .map_err(|error| LayerError::unpack(path, error))?;
            }
        }
        for (path, modified) in self.times.iter().rev() {
            // A later entry may have replaced the directory.
            if let Ok(directory) = open_in(
                self.root.as_fd(),
                path,
                OFlag::O_RDONLY | OFlag::O_DIRECTORY,
            ) {
                stat::futimens(&directory, modified, modified)
                    .map_err(|error| LayerError::unpack(path, error))?;
            }
        }
        Ok(self.implied.into_iter().collect())
    }

    /// Handles the entry `./`, which is the root itself.
    fn root_entry(&mut self, entry: &TarEntry) -> Result<(), LayerError> {
        if entry.kind != TarKind::Directory {
            return Err(LayerError::entry(
                &entry.name,
                "would replace the root directory",
            ));
        }
        self.finish_later(b".".to_vec(), entry);
        set_metadata(&self.root, entry).map(drop)
    }

    /// Remembers the properties of a directory that [`Self::finish`] sets.
    fn finish_later(&mut self, path: Vec<u8>, entry: &TarEntry) {
        if let Some(acl) = entry.xattrs.get(DEFAULT_ACL.as_bytes()) {
            self.default_acls.push((path.clone(), acl.clone()));
        }
        self.times.push((path, entry.time()));
    }

    /// Opens the directory of an entry, and creates it if the layer did not list it.
    fn parent(&mut self, path: &[u8], entry: &[u8]) -> Result<OwnedFd, LayerError> {
        if let Some((known, parent)) = self.parent.take()
            && known == path
        {
            return Ok(parent);
        }
        let failed = |error: Errno| LayerError::unpack(entry, error);
        let path = if path.is_empty() { b"." } else { path };
        let parent = match open_directory(self.root.as_fd(), path) {
            Err(Errno::ENOENT) => self.make_parents(path).map_err(failed)?,
            other => other.map_err(failed)?,
        };
        // With symlinks, a directory may be nested deeper than its name suggests.
        if depth(&parent).map_err(failed)? > self.root_depth + MAX_DEPTH {
            return Err(LayerError::entry(entry, TOO_DEEP));
        }
        Ok(parent)
    }

    fn make_parents(&mut self, path: &[u8]) -> Result<OwnedFd, Errno> {
        let mut parent = open_directory(self.root.as_fd(), b".")?;
        let mut end = 0;
        for part in path.split(|byte| *byte == b'/') {
            end += part.len();
            parent = match open_directory(self.root.as_fd(), &path[..end]) {
                Err(Errno::ENOENT) => {
                    stat::mkdirat(&parent, part, Mode::from_bits_truncate(0o755))?;
                    // Set the mode again, since the umask restricted the first one.
                    let made = open_directory(self.root.as_fd(), &path[..end])?;
                    stat::fchmod(&made, Mode::from_bits_truncate(0o755))?;
                    self.implied.insert(path[..end].to_vec());
                    made
                }
                other => other?,
            };
            end += 1;
        }
        Ok(parent)
    }

    fn create(
        &mut self,
        parent: &OwnedFd,
        parents: &[u8],
        name: &[u8],
        entry: &TarEntry,
        content: &mut Tarball<impl Read>,
    ) -> Result<(), LayerError> {
        let failed = |error: Errno| LayerError::unpack(&entry.name, error);
        let child = Child::new(parent, name);
        let existing = clear_path(child, entry).map_err(failed)?;
        self.has_replaced |= existing == Existing::Replaced;
        match &entry.kind {
            TarKind::Directory => {
                let path = [parents, b"/", name].concat();
                let path = path.strip_prefix(b"/").map(<[u8]>::to_vec).unwrap_or(path);
                self.implied.remove(&path);
                self.finish_later(path, entry);
                create_directory(child, entry, existing)
            }
            TarKind::File { .. } => create_file(child, entry, content),
            TarKind::HardLink { target } => self.hard_link(child, target, entry),
            TarKind::Symlink { target } => {
                child.create_symlink(target).map_err(failed)?;
                set_node_metadata(child, entry).map(drop)
            }
            TarKind::Fifo => create_node(child, SFlag::S_IFIFO, (0, 0), entry),
            TarKind::CharDevice { major: 0, minor: 0 } => Err(LayerError::entry(
                &entry.name,
                "is device 0:0, which is reserved for whiteouts",
            )),
            TarKind::CharDevice { major, minor } => {
                create_node(child, SFlag::S_IFCHR, (*major, *minor), entry)
            }
            TarKind::BlockDevice { major, minor } => {
                create_node(child, SFlag::S_IFBLK, (*major, *minor), entry)
            }
        }
    }

    /// Creates a hard link to a file of the same layer; the last part of the target is not followed.
    fn hard_link(
        &self,
        child: Child<'_>,
        target: &[u8],
        entry: &TarEntry,
    ) -> Result<(), LayerError> {
        let target = parts(target)?;
        let Some((last, parents)) = target.split_last() else {
            return Err(LayerError::entry(
                &entry.name,
                "is a hard link to the root directory",
            ));
        };
        let parents = if parents.is_empty() {
            b".".to_vec()
        } else {
            parents.join(&b'/')
        };
        let linked = open_directory(self.root.as_fd(), &parents)
            .and_then(|from| child.create_hard_link(Child::new(&from, last)));
        match linked {
            Err(Errno::ENOENT) => Err(LayerError::entry(
                &entry.name,
                "is a hard link to a file that is not in the layer",
            )),
            other => other.map_err(|error| LayerError::unpack(&entry.name, error)),
        }
    }
}

/// Gives directories without an entry the owner and mode that they have in the layers below.
/// `below` lists the topmost layer first. overlayfs shows the owner and mode from the topmost layer
/// that has a directory, so without this, `tmp/file` in a layer would reset the mode of `/tmp`.
pub(crate) fn inherit_ownership(
    layer: &Path,
    below: &[PathBuf],
    implied: &[Vec<u8>],
) -> Result<(), Errno> {
    let open = |path: &Path| {
        let flags = OFlag::O_DIRECTORY | OFlag::O_RDONLY | OFlag::O_CLOEXEC;
        nix::fcntl::open(path, flags, Mode::empty())
    };
    let below: Vec<OwnedFd> = below
        .iter()
        .map(|path| open(path))
        .collect::<Result<_, _>>()?;
    let layer = open(layer)?;
    for path in implied {
        // A whiteout, or a file in place of the directory, ends the search as well.
        let uppermost = below
            .iter()
            .map(|root| open_directory(root.as_fd(), path))
            .find(|opened| !matches!(opened, Err(Errno::ENOENT)));
        let Some(Ok(inherited)) = uppermost else {
            continue;
        };
        let inherited = Properties::of_file(&stat::fstat(&inherited)?);
        inherited.set_owner_and_mode(open_directory(layer.as_fd(), path)?)?;
    }
    Ok(())
}

/// Splits a name into its parts. An absolute name starts at the layer's root, as in Docker.
fn parts(name: &[u8]) -> Result<Vec<&[u8]>, LayerError> {
    let parts = create::components(name)
        .ok_or_else(|| LayerError::entry(name, "has a path that contains `..`"))?;
    if parts.len() > MAX_DEPTH {
        return Err(LayerError::entry(name, TOO_DEEP));
    }
    Ok(parts)
}

/// Returns the path of the file that a regular entry creates, or `None` for a whiteout.
pub(super) fn file_path(name: &[u8]) -> Option<Vec<u8>> {
    let parts = create::components(name)?;
    (!parts.last()?.starts_with(b".wh.")).then(|| parts.join(&b'/'))
}

fn open_in(root: BorrowedFd, path: &[u8], flags: OFlag) -> Result<OwnedFd, Errno> {
    let path = Path::new(OsStr::from_bytes(path));
    open_in_root(root, path, flags, ResolveFlag::RESOLVE_NO_XDEV)
}

fn open_directory(root: BorrowedFd, path: &[u8]) -> Result<OwnedFd, Errno> {
    open_in(root, path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)
}

/// Returns the number of components in a directory's absolute path.
fn depth(directory: &OwnedFd) -> Result<usize, Errno> {
    let path = nix::fcntl::readlink(&descriptor_path(directory))?;
    Ok(path.as_bytes().iter().filter(|byte| **byte == b'/').count())
}

/// The file that previously had a new entry's name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Nothing,
    Directory,
    Whiteout,
    Replaced,
}

/// Removes the file that has a new entry's name, unless both are directories, which are merged.
fn clear_path(child: Child<'_>, entry: &TarEntry) -> Result<Existing, Errno> {
    let stat = match child.stat() {
        Err(Errno::ENOENT) => return Ok(Existing::Nothing),
        other => other?,
    };
    match file_type(&stat) {
        SFlag::S_IFDIR if entry.kind == TarKind::Directory => return Ok(Existing::Directory),
        SFlag::S_IFDIR => child.remove_directory()?,
        _ => child.unlink()?,
    }
    Ok(if is_whiteout(&stat) {
        Existing::Whiteout
    } else {
        Existing::Replaced
    })
}

fn is_whiteout(stat: &FileStat) -> bool {
    file_type(stat) == SFlag::S_IFCHR && stat.st_rdev == 0
}

fn create_directory(
    child: Child<'_>,
    entry: &TarEntry,
    existing: Existing,
) -> Result<(), LayerError> {
    let directory = match existing {
        Existing::Directory => child.open_directory(),
        Existing::Nothing | Existing::Whiteout | Existing::Replaced => child.create_directory(),
    };
    let directory = directory.map_err(|error| LayerError::unpack(&entry.name, error))?;
    if existing == Existing::Whiteout {
        // The layer has removed the lower directory, and creates a new one in its place.
        set_opaque(directory.as_fd(), &entry.name)?;
    }
    set_metadata(&directory, entry).map(drop)
}

fn create_file(
    child: Child<'_>,
    entry: &TarEntry,
    content: &mut Tarball<impl Read>,
) -> Result<(), LayerError> {
    let failed = |error: Errno| LayerError::unpack(&entry.name, error);
    let mut file = child.create_file().map_err(failed)?;
    (content.copy_content(&mut file)).map_err(|error| LayerError::unpack(&entry.name, error))?;
    set_metadata(&file, entry)?.set_times(&file).map_err(failed)
}

fn create_node(
    child: Child<'_>,
    kind: SFlag,
    device: (u32, u32),
    entry: &TarEntry,
) -> Result<(), LayerError> {
    let failed = |error: Errno| LayerError::unpack(&entry.name, error);
    match child.create_node(kind, PRIVATE, device) {
        // As in Docker, the device is omitted from the image; containers get their own `/dev`.
        Err(Errno::EPERM) if in_user_namespace() => return Ok(()),
        result => result.map_err(failed)?,
    }
    // The mode comes last, because setting the owner clears the setuid and setgid bits.
    let mode = set_node_metadata(child, entry)?.mode;
    // Safe to follow: this function has just created the node, in a directory that no other process can reach.
    let flags = stat::FchmodatFlags::FollowSymlink;
    stat::fchmodat(child.parent, child.name, mode, flags).map_err(failed)
}

/// Sets the owner, the extended attributes and the times of a link or a device node, which cannot be
/// opened. Returns the entry's properties.
fn set_node_metadata(child: Child<'_>, entry: &TarEntry) -> Result<Properties, LayerError> {
    let failed = |error: Errno| LayerError::unpack(&entry.name, error);
    let properties = properties(entry)?;
    child.set_owner(&properties).map_err(failed)?;
    (child.set_xattrs(&entry.xattrs)).map_err(|error| LayerError::unpack(&entry.name, error))?;
    child.set_times(&properties).map_err(failed)?;
    Ok(properties)
}

/// Sets the owner, the mode and the extended attributes of an open file. Returns the entry's properties.
fn set_metadata(file: &impl AsFd, entry: &TarEntry) -> Result<Properties, LayerError> {
    let properties = properties(entry)?;
    (properties.set_owner_and_mode(file))
        .map_err(|error| LayerError::unpack(&entry.name, error))?;
    for (name, value) in &entry.xattrs {
        if name.starts_with(b"trusted.overlay.") {
            return Err(LayerError::entry(
                &entry.name,
                "sets an overlayfs attribute",
            ));
        }
        if belongs_to_layer(name) && name != DEFAULT_ACL.as_bytes() {
            create::set_xattr(file, name, value)
                .map_err(|error| LayerError::unpack(&entry.name, error))?;
        }
    }
    Ok(properties)
}

fn properties(entry: &TarEntry) -> Result<Properties, LayerError> {
    Properties::of_entry(entry).map_err(|invalid| {
        let problem = match invalid {
            InvalidOwner::OutOfRange => "has an owner id that is out of range",
            InvalidOwner::Unmapped => {
                "has an owner outside the user's ranges in /etc/subuid and /etc/subgid"
            }
        };
        LayerError::entry(&entry.name, problem)
    })
}

fn set_opaque(directory: BorrowedFd, entry: &[u8]) -> Result<(), LayerError> {
    use xattr::FileExt as _;
    let file = File::from(
        directory
            .try_clone_to_owned()
            .map_err(|error| LayerError::unpack(entry, error))?,
    );
    file.set_xattr(overlay_opaque(), b"y")
        .map_err(|error| LayerError::unpack(entry, error))
}

/// Creates a whiteout, which hides a name in the layers below. A file with that name in this layer
/// is kept.
fn whiteout(child: Child<'_>, entry: &[u8]) -> Result<(), LayerError> {
    let failed = |error: Errno| LayerError::unpack(entry, error);
    match child.create_node(SFlag::S_IFCHR, Mode::empty(), (0, 0)) {
        Err(Errno::EEXIST) => {}
        other => return other.map_err(failed),
    }
    match child.open_directory() {
        Ok(directory) => set_opaque(directory.as_fd(), entry),
        Err(Errno::ENOTDIR | Errno::ELOOP | Errno::ENXIO) => Ok(()),
        Err(error) => Err(failed(error)),
    }
}
