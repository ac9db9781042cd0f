//! The root file system: an overlay of the image's layers, the init layer, and a writable layer.
//!
//! ```text
//! upper       the files that the container writes; kept as long as the container
//! init layer  /dev, /proc, /sys, /etc/hosts, … as plain directories and files; shared, read-only
//! layers      the image layers
//! ```
//!
//! The init layer provides the mount points. Without it, an image whose `/dev` is a symlink would
//! control where the engine creates device nodes. The overlay is mounted inside the container's
//! mount namespace, so no mount is left on the host even if the shim is killed.

use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt as _, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;
use nix::unistd::{chdir, fchdir};
use wharfie_sys::durable::Durability;
use wharfie_sys::metadata::copy_metadata;
use wharfie_sys::xattrs::{self, overlay_options};

use super::kernel;
use super::runtime_error::{ErrorContext, RuntimeError};
use super::user::layers::{OverlayEntry, look_up};
use super::user_namespace::Remap;

/// The purpose of a container. A build step must see its image unmodified, because whatever it
/// copies up becomes a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Run,
    Build,
}

/// The directories of one container's root.
#[derive(Clone, Debug)]
pub(super) struct Overlay {
    /// The image's layers, uppermost first, without the init layer.
    pub(super) layers: Vec<PathBuf>,
    pub(super) init_layer: PathBuf,
    pub(super) upper: PathBuf,
    pub(super) work: PathBuf,
    /// The mount point; the mount is visible only in the container's mount namespace.
    pub(super) root: PathBuf,
    /// With [`Durability::Atomic`], the overlay is `volatile`: fsync(2) is a no-op in it, and
    /// unmounting it does not sync the host's whole file system.
    pub(super) durability: Durability,
}

impl Overlay {
    /// Mounts the overlay, and returns its root directory. With `remap`, its owners are shifted.
    pub(super) fn mount(&self, remap: Option<Remap<'_>>) -> Result<OwnedFd, RuntimeError> {
        // The writable layer may become an image layer, so it must hold whole files.
        let options = if self.durability == Durability::Atomic {
            // The kernel's marker from an earlier volatile mount would block the next mount.
            let _ = fs::remove_dir_all(self.work.join("work/incompat"));
            "index=off,redirect_dir=off,metacopy=off,volatile"
        } else {
            "index=off,redirect_dir=off,metacopy=off"
        };
        let layers = Layers {
            lower: (std::iter::once(&self.init_layer)
                .chain(&self.layers)
                .cloned())
            .collect(),
            writable: Some((self.upper.clone(), self.work.clone())),
            options,
            flags: MsFlags::empty(),
        };
        let Some(remap) = remap else {
            return layers.mount(&self.root);
        };
        let shifted = layers.shifted(remap)?;
        kernel::attach_mount(shifted, open_directory(&self.root)?)
            .context("mount overlay on", &self.root)?;
        open_directory(&self.root)
    }
}

/// The directories and options of any overlay.
pub(super) struct Layers {
    /// Lower directories, uppermost first.
    pub(super) lower: Vec<PathBuf>,
    /// The upper and work directories, which are siblings.
    pub(super) writable: Option<(PathBuf, PathBuf)>,
    pub(super) options: &'static str,
    pub(super) flags: MsFlags,
}

impl Layers {
    /// Mounts the overlay. The mount options must fit in one page, and the paths of a hundred
    /// layers do not. The layers are therefore opened and referred to by descriptor number,
    /// relative to `/proc/self/fd`.
    fn mount(&self, target: &Path) -> Result<OwnedFd, RuntimeError> {
        let lower = open_layers(&self.lower)?;
        let writable = open_layers(self.writable.iter().flat_map(|(upper, work)| [upper, work]))?;
        let mut options = format!("lowerdir={},{}", numbers(&lower), self.options);
        if let [upper, work] = writable.as_slice() {
            options += &format!(
                ",upperdir={},workdir={}",
                upper.as_raw_fd(),
                work.as_raw_fd()
            );
        }
        mount_overlay(target, &options, self.flags)
    }

    /// Returns a detached overlay whose owners are shifted into a user namespace.
    pub(super) fn shifted(&self, remap: Remap<'_>) -> Result<OwnedFd, RuntimeError> {
        // The upper and work directories must be on the same mount.
        let parent = self.writable.as_ref().and_then(|(upper, _)| upper.parent());
        let directories: Vec<&Path> = self
            .lower
            .iter()
            .map(PathBuf::as_path)
            .chain(parent)
            .collect();
        (remap.users).shifted_overlay(remap.scratch, &directories, |paths, target| {
            let (lower, parent) = paths.split_at(self.lower.len());
            let below = |path: &Path| Some(parent.first()?.join(path.file_name()?));
            let writable = self.writable.as_ref();
            let shifted = Self {
                lower: lower.to_vec(),
                writable: writable.and_then(|(upper, work)| below(upper).zip(below(work))),
                ..*self
            };
            shifted.mount(target)
        })
    }
}

/// Mounts layers (uppermost first) read-only, on top of the first layer. At least two are needed.
pub(super) fn mount_layers(layers: &[PathBuf]) -> Result<OwnedFd, RuntimeError> {
    let lower = open_layers(layers)?;
    let options = format!("lowerdir={}", numbers(&lower));
    let target = layers.first().map_or(Path::new("/"), PathBuf::as_path);
    mount_overlay(target, &options, MsFlags::MS_RDONLY)
}

fn open_layers<'a>(
    layers: impl IntoIterator<Item = &'a PathBuf>,
) -> Result<Vec<OwnedFd>, RuntimeError> {
    let layers = layers.into_iter();
    layers.map(|layer| open_directory(layer)).collect()
}

fn numbers(layers: &[OwnedFd]) -> String {
    let numbers: Vec<String> = layers.iter().map(|fd| fd.as_raw_fd().to_string()).collect();
    numbers.join(":")
}

/// Mounts an overlay whose options refer to directories by descriptor number.
fn mount_overlay(target: &Path, options: &str, flags: MsFlags) -> Result<OwnedFd, RuntimeError> {
    let home = open_directory(Path::new("."))?;
    chdir("/proc/self/fd").context("enter", "/proc/self/fd")?;
    let mounted = mount(
        Some("overlay"),
        target,
        Some("overlay"),
        flags,
        Some(overlay_options(options).as_str()),
    );
    fchdir(&home).context("leave", "/proc/self/fd")?;
    mounted.context("mount overlay on", target)?;
    open_directory(target)
}

fn open_directory(path: &Path) -> Result<OwnedFd, RuntimeError> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    open(path, flags, Mode::empty()).context("open", path)
}

/// Gives `/etc` the owner, mode and extended attributes that it has in the image, if the init layer
/// would hide them. In a build, the modification time is included too.
///
/// Does nothing once the container in `directory` has a writable layer.
pub(super) fn inherit_etc(
    directory: &Path,
    layers: &[PathBuf],
    purpose: Purpose,
) -> io::Result<()> {
    let Some(OverlayEntry::Directory(merged)) = look_up(layers, &"etc".into())? else {
        return Ok(());
    };
    let upper = directory.join("upper");
    let Some(of_image) = merged.first().filter(|_| !upper.exists()) else {
        return Ok(());
    };
    let (metadata, attributes) = (fs::symlink_metadata(of_image)?, xattrs::of_path(of_image)?);
    let (uid, gid, mode) = (metadata.uid(), metadata.gid(), metadata.mode() & 0o7777);
    if purpose == Purpose::Run && (uid, gid, mode) == (0, 0, 0o755) && attributes.is_empty() {
        return Ok(());
    }
    // Created under another name and renamed, so that an incomplete directory is never used.
    let making = upper.with_extension("new");
    let etc = making.join("etc");
    fs::create_dir_all(&etc)?;
    copy_metadata(of_image, &etc)?;
    fs::rename(making, upper)
}

/// Creates the init layer at `path`, unless it exists. As in BuildKit, a build gets only the mount points.
pub(super) fn make_init_layer(path: &Path, purpose: Purpose) -> io::Result<()> {
    if !path.exists() {
        create_init_layer(path)?;
    }
    if purpose == Purpose::Build {
        for file in ["etc/hostname", "etc/mtab", ".dockerenv"] {
            match fs::remove_file(path.join(file)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
    }
    Ok(())
}

/// Source: moby `daemon/initlayer/setup_unix.go`.
fn create_init_layer(path: &Path) -> io::Result<()> {
    const DIRECTORIES: [&str; 6] = ["dev", "dev/pts", "dev/shm", "etc", "proc", "sys"];
    const FILES: [&str; 5] = [
        "dev/console",
        "etc/hostname",
        "etc/hosts",
        "etc/resolv.conf",
        ".dockerenv",
    ];
    // Created under another name and renamed, so that an incomplete layer is never used.
    let making = path.with_extension("new");
    let _ = fs::remove_dir_all(&making);
    let mut builder = fs::DirBuilder::new();
    builder.mode(0o755);
    builder.create(&making)?;
    for directory in DIRECTORIES {
        builder.create(making.join(directory))?;
        fs::set_permissions(making.join(directory), fs::Permissions::from_mode(0o755))?;
    }
    for file in FILES {
        fs::write(making.join(file), "")?;
        fs::set_permissions(making.join(file), fs::Permissions::from_mode(0o644))?;
    }
    symlink("/proc/mounts", making.join("etc/mtab"))?;
    fs::rename(&making, path)
}
