//! Populates a new volume with the image's files at the volume's target (Docker's "copy-up").
//!
//! The kernel merges the image's layers, through an overlay mounted in a single thread's mount
//! namespace. Files are copied through directory descriptors, never by paths that the image
//! controls, so its links cannot reach host files.

mod hidden_copy;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::thread;

use nix::errno::Errno;
use nix::fcntl::{OFlag, ResolveFlag, open, readlinkat};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat};
use nix::unistd::syncfs;
use wharfie_archive::create::{Child, PRIVATE, Properties, set_xattr};
use wharfie_archive::path::file_type;
use wharfie_archive::root_dir::open_in_root;
use wharfie_archive::{copy_with_holes, walk};
use wharfie_sys::proc::descriptor_path;
use wharfie_sys::xattrs::{belongs_to_file, overlay_options};
use xattr::FileExt;

pub(super) use self::hidden_copy::HiddenCopy;
use super::{VolumeError, io_error};

/// Maximum directory depth. The kernel's longest path (4,096 bytes) cannot hold more directories.
const MAX_DEPTH: u32 = 2048;
/// How many files are synced one by one, which takes milliseconds each. A larger copy syncs the
/// whole file system instead, and so waits for the writes of all other programs.
const MAX_SINGLE_SYNCS: u64 = 32;

/// Populates the data directory if it is empty, or finishes an earlier attempt.
pub(super) fn populate(
    volume: &Path,
    hidden: &HiddenCopy,
    layers: &[PathBuf],
    target: &str,
) -> Result<(), VolumeError> {
    let data = hidden.data();
    hidden.recover().map_err(io_error("fill", data))?;
    if !hidden.is_volume_empty().map_err(io_error("read", data))? {
        return Ok(());
    }
    let mount_point = volume.join("image");
    let copied = thread::scope(|scope| {
        let copy = || copy_from_image(&mount_point, hidden, layers, target);
        let panicked = |_| Err(io::Error::other("the copying thread panicked"));
        scope.spawn(copy).join().unwrap_or_else(panicked)
    });
    // The overlay was mounted in the thread's own namespace, so the directory is empty here.
    let _ = fs::remove_dir(&mount_point);
    copied.map_err(io_error("fill", data))
}

/// Copies the image's files. Runs on a dedicated thread, since it may change the thread's mount
/// namespace.
fn copy_from_image(
    mount_point: &Path,
    hidden: &HiddenCopy,
    layers: &[PathBuf],
    target: &str,
) -> io::Result<()> {
    let directory = OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let image = match merged(layers) {
        Merged::Nothing => return Ok(()),
        Merged::One(layer) => open(layer, directory, Mode::empty())?,
        Merged::Many(layers) => {
            mount_overlay(mount_point, &layers)?;
            open(mount_point, directory, Mode::empty())?
        }
    };
    let path = match target.trim_start_matches('/') {
        "" => ".",
        path => path,
    };
    // Absolute links in the image resolve from the image's root.
    let source = match open_in_root(&image, Path::new(path), directory, ResolveFlag::empty()) {
        Ok(source) => source,
        Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => return Ok(()),
        Err(errno) => return Err(errno.into()),
    };
    // A database in another container may insist on an empty directory, so no hidden one appears.
    let listing = Child::new(&source, b".").open_directory()?;
    if walk::names(listing)?.is_empty() {
        let properties = Properties::of_file(&fstat(&source)?);
        return copy_metadata(&source.into(), &File::open(hidden.data())?, &properties);
    }
    hidden.fill(|target| {
        let mut copy = TreeCopy {
            root: target.try_clone()?,
            directory: PathBuf::from("."),
            first_links: HashMap::new(),
            written: 0,
        };
        copy.copy_directory(source, target, 0)?;
        if copy.written > MAX_SINGLE_SYNCS {
            syncfs(&copy.root)?;
        }
        Ok(())
    })
}

enum Merged<'a> {
    Nothing,
    One(&'a Path),
    Many(Vec<&'a Path>),
}

/// Removes duplicate layers. overlayfs rejects them, and the lower duplicate would be hidden
/// anyway.
fn merged(layers: &[PathBuf]) -> Merged<'_> {
    let mut distinct: Vec<&Path> = Vec::new();
    for layer in layers {
        if !distinct.contains(&layer.as_path()) {
            distinct.push(layer);
        }
    }
    match distinct.as_slice() {
        [] => Merged::Nothing,
        [one] => Merged::One(one),
        _ => Merged::Many(distinct),
    }
}

fn mount_overlay(mount_point: &Path, layers: &[&Path]) -> io::Result<()> {
    unshare(CloneFlags::CLONE_FS | CloneFlags::CLONE_NEWNS)?;
    // Keeps the new mount from propagating to the host.
    mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REC | MsFlags::MS_SLAVE,
        None::<&str>,
    )?;
    fs::create_dir_all(mount_point)?;
    let open = |layer: &&Path| {
        open(
            *layer,
            OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC,
            Mode::empty(),
        )
    };
    let layers = layers
        .iter()
        .map(open)
        .collect::<Result<Vec<OwnedFd>, Errno>>()?;
    // Refer to layers by descriptor, so that 200 layers fit in the 4096 bytes that mount(2)
    // accepts.
    let paths: Vec<String> = layers
        .iter()
        .map(|layer| descriptor_path(layer).display().to_string())
        .collect();
    let options = overlay_options(&format!("lowerdir={}", paths.join(":")));
    mount(
        Some("overlay"),
        mount_point,
        Some("overlay"),
        MsFlags::MS_RDONLY,
        Some(options.as_str()),
    )?;
    Ok(())
}

/// A copy of a directory tree in progress.
struct TreeCopy {
    root: OwnedFd,
    /// The current directory, relative to `root`.
    directory: PathBuf,
    /// The directory and name of the first copy of each file with several links, by device and inode.
    first_links: HashMap<(u64, u64), (PathBuf, OsString)>,
    /// The number of regular files and directories so far.
    written: u64,
}

impl TreeCopy {
    fn copy_directory(&mut self, source: OwnedFd, target: OwnedFd, depth: u32) -> io::Result<()> {
        if depth > MAX_DEPTH {
            return Err(io::Error::other("directories are nested too deeply"));
        }
        let properties = Properties::of_file(&fstat(&source)?);
        for name in walk::names(source.try_clone()?)? {
            let name = name.as_bytes();
            self.copy_entry(Child::new(&source, name), Child::new(&target, name), depth)?;
        }
        let target = File::from(target);
        copy_metadata(&source.into(), &target, &properties)?;
        self.sync_if_few(&target)
    }

    fn sync_if_few(&mut self, file: &File) -> io::Result<()> {
        self.written += 1;
        if self.written <= MAX_SINGLE_SYNCS {
            file.sync_all()?;
        }
        Ok(())
    }

    fn copy_entry(&mut self, from: Child<'_>, to: Child<'_>, depth: u32) -> io::Result<()> {
        let status = from.stat()?;
        let properties = Properties::of_file(&status);
        // Opening a FIFO would block without O_NONBLOCK.
        let open = |child: Child<'_>| {
            child
                .open(OFlag::O_RDONLY | OFlag::O_NONBLOCK)
                .map(File::from)
        };
        match file_type(&status) {
            SFlag::S_IFDIR => {
                self.directory.push(to.name);
                self.copy_directory(from.open_directory()?, to.create_directory()?, depth + 1)?;
                self.directory.pop();
                Ok(())
            }
            // Devices are skipped for security reasons, and sockets are useless without their process.
            SFlag::S_IFBLK | SFlag::S_IFCHR | SFlag::S_IFSOCK => Ok(()),
            _ if self.link_to_earlier_copy(&status, to)? => Ok(()),
            SFlag::S_IFLNK => {
                to.create_symlink(readlinkat(from.parent, from.name)?.as_bytes())?;
                to.set_owner(&properties)?;
                Ok(to.set_times(&properties)?)
            }
            SFlag::S_IFIFO => {
                to.create_node(SFlag::S_IFIFO, PRIVATE, (0, 0))?;
                copy_metadata(&open(from)?, &open(to)?, &properties)
            }
            _ => {
                let (mut source, mut target) = (open(from)?, to.create_file()?);
                copy_with_holes(&mut source, &mut target)?;
                copy_metadata(&source, &target, &properties)?;
                self.sync_if_few(&target)
            }
        }
    }

    /// Creates `to` as a hard link if the file has already been copied under another name, and
    /// returns whether it did.
    fn link_to_earlier_copy(&mut self, status: &FileStat, to: Child<'_>) -> io::Result<bool> {
        if status.st_nlink < 2 {
            return Ok(false);
        }
        match self.first_links.entry((status.st_dev, status.st_ino)) {
            Entry::Vacant(first) => {
                first.insert((self.directory.clone(), to.name.to_owned()));
                Ok(false)
            }
            Entry::Occupied(first) => {
                let (directory, name) = first.get();
                let flags = OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
                let parent = open_in_root(&self.root, directory, flags, ResolveFlag::empty())?;
                to.create_hard_link(Child::new(&parent, name.as_bytes()))?;
                Ok(true)
            }
        }
    }
}

fn copy_metadata(source: &File, target: &File, properties: &Properties) -> io::Result<()> {
    properties.set_owner_and_mode(target)?;
    for name in source.list_xattr()? {
        if belongs_to_file(name.as_bytes())
            && let Some(value) = source.get_xattr(&name)?
        {
            set_xattr(target, name.as_bytes(), &value)?;
        }
    }
    Ok(properties.set_times(target)?)
}
