//! Sets up the container's root file system: mounts, device nodes, masked and read-only paths.
//!
//! Runs in the new process, inside its mount namespace, before the root is switched. Every target
//! is resolved through [`RootDir`], and a bind mount gets its options while it is detached. As a
//! result, neither an image nor a container that shares a volume and concurrently swaps symlinks
//! can change anything outside the root.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, open, readlinkat};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{FchmodatFlags, Mode, SFlag, fchmodat, fstat, major, makedev, minor, mknodat};
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchownat, symlinkat, unlinkat};
use rustix::mount::MountAttrFlags;
use wharfie_archive::root_dir::{RootDir, kind};
use wharfie_sys::namespace::in_user_namespace;
use wharfie_sys::xattrs::overlay_options;

use super::kernel::{self, MountChange, MountScope};
use super::oci::{DeviceKind, LinuxDevice, Mount};
use super::overlay::Layers;
use super::runtime_error::{ErrorContext, RuntimeError};
use super::spec::{BINDABLE_PROC_FILES, LINK};
use super::user_namespace::{IdMap, Remap};

mod options;
mod propagation;
mod shared_shm;
use options::MountOptions;
pub(super) use propagation::{SharedBinds, detach_from_host};
use shared_shm::SharedShm;

/// The cgroup directories that the container sees on v1, as names under the mount target and paths
/// on the host.
pub(super) type CgroupV1Mounts = Vec<(String, PathBuf)>;

/// Performs one mount of the configuration.
pub(super) fn mount_entry(
    root: &RootDir,
    entry: &Mount,
    cgroups: Option<&CgroupV1Mounts>,
    remap: Option<Remap<'_>>,
) -> Result<(), RuntimeError> {
    let mut options = MountOptions::parse(&entry.options);
    if let Some(remap) = remap {
        let data = options
            .data
            .iter()
            .map(|option| remap.users.ids.host_option(option));
        options.data = data.collect();
    }
    let shift = remap.filter(|_| options.idmap);
    let target = entry.destination.as_path();
    match entry.kind.as_deref().unwrap_or("none") {
        _ if options.bind => bind(root, entry, &options, shift)?,
        "bind" => bind(root, entry, &options, shift)?,
        "overlay" if let Some(remap) = shift => shifted_overlay(root, target, &options, remap)?,
        "cgroup" => match cgroups {
            Some(v1_mounts) => cgroup_v1(root, target, v1_mounts, &options)?,
            None => file_system(root, entry, "cgroup2", &options)?,
        },
        kind @ ("proc" | "sysfs" | "tmpfs" | "devpts" | "mqueue" | "cgroup2" | "overlay") => {
            file_system(root, entry, kind, &options)?;
        }
        LINK => link(root, entry).context("mount on", target)?,
        other => {
            let reason = format!("a mount of type `{other}` is not supported");
            return Err(RuntimeError::new("mount on", target, reason));
        }
    }
    Ok(())
}

/// Creates a symlink to another path in the container. If a volume or host file is in its place,
/// that file is kept, and the link's target is mounted on it.
fn link(root: &RootDir, entry: &Mount) -> nix::Result<()> {
    let (target, to) = (&entry.destination, entry.source.as_deref());
    let to = to.ok_or(Errno::EINVAL)?;
    let (parent, name) = root.parent(target)?;
    let own = root.find(Path::new("/"))?;
    if fstat(&parent)?.st_dev == fstat(&own)?.st_dev {
        // Remove the previous run's link, or a file from the image.
        match unlinkat(&parent, name, UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(Errno::ENOENT) => {}
            Err(errno) => return Err(errno),
        }
    }
    match symlinkat(to, &parent, name) {
        Err(Errno::EEXIST) if readlinkat(&parent, name).is_ok_and(|old| old == to) => Ok(()),
        Err(Errno::EEXIST) => {
            let options = MountOptions::parse(&entry.options);
            bind_source(&root.find(to)?, &root.make_file(target)?, &options)
        }
        result => result,
    }
}

fn file_system(
    root: &RootDir,
    entry: &Mount,
    kind: &str,
    options: &MountOptions,
) -> Result<(), RuntimeError> {
    let target = entry.destination.as_path();
    let action = format!("mount {kind} on");
    let in_image = root.find(target).ok();
    let directory = match kind {
        // An image that redirects these with a symlink could fake all information read from them.
        "proc" | "sysfs" => match root.find_without_links(target) {
            Err(Errno::ENOENT) => root.make_directory(target, Mode::from_bits_truncate(0o755)),
            result => result,
        },
        _ => root.make_directory(target, Mode::from_bits_truncate(0o755)),
    }
    .context(&action, target)?;
    if matches!(kind, "tmpfs" | "overlay") {
        refuse_system_target(root, target, &directory, None)?;
    }
    let source = entry.source.as_deref().unwrap_or(Path::new(kind));
    let mut data = options.data.clone();
    // As in Docker, a tmpfs gets the mode of the directory that it covers.
    if let Some(covered) = in_image.filter(|_| kind == "tmpfs")
        && !data.iter().any(|option| option.starts_with("mode="))
    {
        let mode = fstat(&covered).context("read", target)?.st_mode & 0o7777;
        data.push(format!("mode={mode:o}"));
    }
    let data = match kind {
        "overlay" => Some(overlay_options(&data.join(","))),
        _ => (!data.is_empty()).then(|| data.join(",")),
    };
    let mounted = mount(
        Some(source),
        proc_path(&directory).as_str(),
        Some(kind),
        options.flags,
        data.as_deref(),
    );
    match mounted {
        // This kernel has no POSIX message queues.
        Err(Errno::ENODEV) if kind == "mqueue" => Ok(()),
        // A rootless node cannot mount a file system that belongs to a host namespace, so bind the
        // host's own mount.
        Err(Errno::EPERM)
            if in_user_namespace() && !matches!(kind, "tmpfs" | "overlay" | "devpts") =>
        {
            bind_from_host(target, &directory, options).context(&action, target)
        }
        // The kernel only allows mounting sysfs in a new network namespace, so bind the host's
        // sysfs instead.
        Err(Errno::EPERM) if kind == "sysfs" => {
            let host = open_path(Path::new("/sys"))?;
            bind_source(&host, &directory, options).context(&action, target)
        }
        result => result.context(&action, target),
    }
}

/// Binds the host's mount at `path`, if there is one. A user namespace can only bind it together
/// with its submounts.
fn bind_from_host(path: &Path, target: &OwnedFd, options: &MountOptions) -> nix::Result<()> {
    let source = match open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()) {
        Err(Errno::ENOENT) => return Ok(()),
        result => result?,
    };
    let clone = kernel::clone_mount(&source, MountScope::Recursive)?;
    let change = MountChange {
        set: options.attributes,
        scope: MountScope::Recursive,
        ..MountChange::default()
    };
    kernel::change_mount(&clone, change)?;
    kernel::attach_mount(&clone, target)
}

/// Mounts an image, or the files of another build stage, with the owners that the container
/// expects.
fn shifted_overlay(
    root: &RootDir,
    target: &Path,
    options: &MountOptions,
    remap: Remap<'_>,
) -> Result<(), RuntimeError> {
    let action = "mount overlay on";
    let directory =
        (root.make_directory(target, Mode::from_bits_truncate(0o755))).context(action, target)?;
    refuse_system_target(root, target, &directory, None)?;
    let (upper, work) = (options.paths("upperdir"), options.paths("workdir"));
    let writable = upper.first().zip(work.first());
    let layers = Layers {
        lower: options.paths("lowerdir"),
        writable: writable.map(|(upper, work)| (upper.clone(), work.clone())),
        options: "index=off",
        flags: options.flags,
    };
    kernel::attach_mount(layers.shifted(remap)?, &directory).context(action, target)
}

fn bind(
    root: &RootDir,
    entry: &Mount,
    options: &MountOptions,
    shift: Option<Remap<'_>>,
) -> Result<(), RuntimeError> {
    let target = entry.destination.as_path();
    let Some(source) = &entry.source else {
        return Err(RuntimeError::new(
            "mount on",
            target,
            "a bind mount needs a source",
        ));
    };
    // Only the target `/dev/shm` is shared this way. Any other source under `/proc` is a host path
    // that the user specified.
    let is_shm = target == Path::new("/dev/shm");
    if let Some(shared_shm) = SharedShm::parse(source).filter(|_| is_shm) {
        let target_fd = root
            .make_directory(target, Mode::from_bits_truncate(0o755))
            .context("create mount point", target)?;
        refuse_system_target(root, target, &target_fd, None)?;
        let clone = shared_shm.clone_mount()?;
        return attach_clone(&clone, &target_fd, options).context("bind mount on", target);
    }
    let source_fd = open_path(source).map_err(|mut error| {
        error.step = super::runtime_error::FailedStep::Setup("bind mount".to_owned());
        error
    })?;
    let is_directory = kind(&source_fd).context("read", source)? == SFlag::S_IFDIR;
    let created = if is_directory {
        root.make_directory(target, Mode::from_bits_truncate(0o755))
    } else {
        root.make_file(target)
    };
    let target_fd = match created {
        Err(Errno::ENOTDIR) if root.find(target).is_ok() => {
            return Err(mismatch(source, target, "a directory", "a file"));
        }
        result => result.context("create mount point", target)?,
    };
    if !is_directory && kind(&target_fd).context("read", target)? == SFlag::S_IFDIR {
        return Err(mismatch(source, target, "a file", "a directory"));
    }
    refuse_system_target(root, target, &target_fd, Some(&source_fd))?;
    let clone =
        kernel::clone_mount(&source_fd, options.scope()).context("bind mount on", target)?;
    match shift.map(|remap| remap.users.shift(&clone)) {
        // NFS does not support this, nor does tmpfs before Linux 6.3. Their files are then owned by
        // `nobody`, as in Docker.
        None | Some(Ok(()) | Err(Errno::EINVAL)) => {}
        Some(Err(errno)) => return Err(errno).context("shift the owners of", source),
    }
    attach_clone(&clone, &target_fd, options).context("bind mount on", target)
}

/// Covers a file or a directory with a read-only mount of itself.
pub(super) fn bind_read_only(file: &OwnedFd) -> nix::Result<()> {
    let options = ["rbind", "ro"].map(str::to_owned);
    bind_source(file, file, &MountOptions::parse(&options))
}

/// Mounts a clone of the mount at `source` on `target`. The options are set before it is attached.
fn bind_source(source: &OwnedFd, target: &OwnedFd, options: &MountOptions) -> nix::Result<()> {
    attach_clone(
        &kernel::clone_mount(source, options.scope())?,
        target,
        options,
    )
}

/// Sets the options of a detached mount, and attaches it to `target`.
fn attach_clone(clone: &OwnedFd, target: &OwnedFd, options: &MountOptions) -> nix::Result<()> {
    let propagation = if options.is_shared() {
        // Only until the setup is complete: see [`propagation`].
        MsFlags::MS_SLAVE
    } else {
        options.propagation.unwrap_or(MsFlags::MS_PRIVATE)
    };
    let propagation_scope = if propagation.contains(MsFlags::MS_REC) {
        MountScope::Recursive
    } else {
        options.scope()
    };
    kernel::change_mount(
        clone,
        MountChange {
            propagation: propagation & !MsFlags::MS_REC,
            scope: propagation_scope,
            ..MountChange::default()
        },
    )?;
    if !options.attributes.is_empty() {
        kernel::change_mount(
            clone,
            MountChange {
                set: options.attributes,
                scope: if options.recursive_attributes {
                    MountScope::Recursive
                } else {
                    MountScope::Single
                },
                ..MountChange::default()
            },
        )?;
    }
    kernel::attach_mount(clone, target)
}

/// Returns the error for mounting a file over a directory, or a directory over a file.
fn mismatch(source: &Path, target: &Path, source_kind: &str, image_kind: &str) -> RuntimeError {
    let mut reason = format!(
        "{} is {source_kind}, but {} is {image_kind} in the image",
        source.display(),
        target.display()
    );
    let is_empty = || std::fs::read_dir(source).is_ok_and(|mut entries| entries.next().is_none());
    if source_kind == "a directory" && is_empty() {
        reason.push_str(
            " (the empty directory was created because the file to mount was missing: remove the directory, and put the file in its place)",
        );
    }
    RuntimeError::new("mount on", target, reason)
}

/// Rejects mounts that would cover the root or `/proc`. A fake `/proc` could deceive programs and
/// the engine itself, so only a real procfs may cover it, and only bind mounts may cover certain
/// files in it.
///
/// The check uses the target's real location, after following the image's symlinks.
///
/// Source: runc `checkProcMount`.
fn refuse_system_target(
    root: &RootDir,
    target: &Path,
    target_fd: &OwnedFd,
    source: Option<&OwnedFd>,
) -> Result<(), RuntimeError> {
    let identity = |fd: &OwnedFd| fstat(fd).map(|stat| (stat.st_dev, stat.st_ino));
    let target_identity = identity(target_fd).context("read", target)?;
    let is =
        |path: &str| root.find(Path::new(path)).and_then(|fd| identity(&fd)) == Ok(target_identity);
    if is("/") {
        let reason = "it would hide the whole image";
        return Err(RuntimeError::new("mount on", target, reason));
    }
    if !is_in_proc(target_fd) || !is_below_own_proc(root, target_fd).context("read", target)? {
        return Ok(());
    }
    let allowed = match source {
        // Inode 1 is the root of a procfs: the source must be a whole `/proc`, not a part of it.
        Some(source) if is("/proc") => {
            is_in_proc(source) && fstat(source).is_ok_and(|stat| stat.st_ino == 1)
        }
        Some(_) => BINDABLE_PROC_FILES.iter().any(|path| is(path)),
        None => false,
    };
    if allowed {
        return Ok(());
    }
    let reason =
        "only some files in /proc can be mounted over, and /proc itself only with another /proc";
    Err(RuntimeError::new("mount on", target, reason))
}

/// Returns whether a file is the container's `/proc` or lies below it. A procfs anywhere else is part of a bind mount,
/// such as the host's `/` on `/host`.
fn is_below_own_proc(root: &RootDir, fd: &OwnedFd) -> nix::Result<bool> {
    let location = |fd: &OwnedFd| nix::fcntl::readlink(proc_path(fd).as_str()).map(PathBuf::from);
    let own_proc = root.find(Path::new("/proc"))?;
    Ok(location(fd)?.starts_with(location(&own_proc)?))
}

fn is_in_proc(fd: &OwnedFd) -> bool {
    use nix::sys::statfs::{PROC_SUPER_MAGIC, fstatfs};
    fstatfs(fd).is_ok_and(|fs| fs.filesystem_type() == PROC_SUPER_MAGIC)
}

/// Mounts the container's own cgroup from each v1 hierarchy under a tmpfs.
fn cgroup_v1(
    root: &RootDir,
    target: &Path,
    v1_mounts: &CgroupV1Mounts,
    options: &MountOptions,
) -> Result<(), RuntimeError> {
    let directory = root
        .make_directory(target, Mode::from_bits_truncate(0o755))
        .context("mount cgroup on", target)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(
        Some("tmpfs"),
        proc_path(&directory).as_str(),
        Some("tmpfs"),
        flags,
        Some("mode=755,size=64k"),
    )
    .context("mount cgroup on", target)?;
    for (name, source) in v1_mounts {
        let source = open_path(source)?;
        let path = target.join(name);
        let directory = root
            .make_directory(&path, Mode::from_bits_truncate(0o755))
            .context("mount cgroup on", &path)?;
        bind_source(&source, &directory, options).context("mount cgroup on", &path)?;
    }
    let mounted = root.find(target).context("find", target)?;
    kernel::change_mount(
        &mounted,
        MountChange {
            set: options.attributes,
            ..MountChange::default()
        },
    )
    .context("change the mount options of", target)
}

/// Creates the device nodes, and the symlinks in `/dev` that programs expect.
///
/// Does nothing if `/dev` is a bind mount, because it then belongs to the host or another container.
pub(super) fn make_devices(
    root: &RootDir,
    devices: &[LinuxDevice],
    mounts: &[Mount],
    ids: Option<IdMap>,
) -> Result<(), RuntimeError> {
    let uid = |uid| ids.map_or(uid, |ids| ids.host_uid(uid));
    let gid = |gid| ids.map_or(gid, |ids| ids.host_gid(gid));
    let is_bound = mounts.iter().any(|mount| {
        mount.destination == Path::new("/dev")
            && (mount.kind.as_deref() == Some("bind") || MountOptions::parse(&mount.options).bind)
    });
    if is_bound {
        return Ok(());
    }
    for (path, kind, major, minor) in [
        ("/dev/null", SFlag::S_IFCHR, 1, 3),
        ("/dev/zero", SFlag::S_IFCHR, 1, 5),
        ("/dev/full", SFlag::S_IFCHR, 1, 7),
        ("/dev/random", SFlag::S_IFCHR, 1, 8),
        ("/dev/urandom", SFlag::S_IFCHR, 1, 9),
        ("/dev/tty", SFlag::S_IFCHR, 5, 0),
    ] {
        let node = DeviceNode {
            kind,
            device: makedev(major, minor),
            mode: 0o666,
            uid: uid(0),
            gid: gid(0),
        };
        node.make(root, Path::new(path))?;
    }
    for device in devices {
        let kind = match device.kind {
            DeviceKind::Block => SFlag::S_IFBLK,
            DeviceKind::All | DeviceKind::Char => SFlag::S_IFCHR,
        };
        let node = DeviceNode {
            kind,
            device: makedev(device.major.into(), device.minor.into()),
            mode: device.file_mode.unwrap_or(0o666) & 0o7777,
            uid: uid(device.uid),
            gid: gid(device.gid),
        };
        node.make(root, &device.path)?;
    }
    // Not every kernel has `/proc/kcore`.
    let core = Path::new("/proc/kcore")
        .exists()
        .then_some(("/dev/core", "/proc/kcore"));
    let links = [
        ("/dev/fd", "/proc/self/fd"),
        ("/dev/stdin", "/proc/self/fd/0"),
        ("/dev/stdout", "/proc/self/fd/1"),
        ("/dev/stderr", "/proc/self/fd/2"),
        ("/dev/ptmx", "pts/ptmx"),
    ];
    for (path, to) in links.into_iter().chain(core) {
        let (directory, name) = root
            .parent(Path::new(path))
            .context("create symlink", path)?;
        match symlinkat(to, &directory, name) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(errno).context("create symlink", path),
        }
    }
    Ok(())
}

struct DeviceNode {
    kind: SFlag,
    device: u64,
    mode: u32,
    uid: u32,
    gid: u32,
}

impl DeviceNode {
    fn make(&self, root: &RootDir, path: &Path) -> Result<(), RuntimeError> {
        let (directory, name) = root.parent(path).context("create device", path)?;
        let mode = Mode::from_bits_truncate(self.mode);
        match mknodat(&directory, name, self.kind, mode, self.device) {
            Ok(()) => {}
            Err(Errno::EEXIST) => return Ok(()),
            Err(Errno::EPERM) if in_user_namespace() => return self.bind(root, path),
            Err(errno) => return Err(errno).context("create device", path),
        }
        // mknod applies the umask to the mode.
        fchmodat(&directory, name, mode, FchmodatFlags::FollowSymlink)
            .context("create device", path)?;
        let owner = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));
        fchownat(
            &directory,
            name,
            Some(owner.0),
            Some(owner.1),
            AtFlags::AT_SYMLINK_NOFOLLOW,
        )
        .context("create device", path)
    }

    /// Bind mounts the host's node for the device, because a user namespace cannot create one. The
    /// node keeps the host's owner and mode.
    fn bind(&self, root: &RootDir, path: &Path) -> Result<(), RuntimeError> {
        let is_this = |source: &OwnedFd| {
            kind(source) == Ok(self.kind)
                && fstat(source).is_ok_and(|stat| stat.st_rdev == self.device)
        };
        let open_this = |path: &Path| open_path(path).ok().filter(is_this);
        let source = open_this(path).or_else(|| open_this(&self.host_path()?));
        let source = source.ok_or(Errno::ENODEV).context("create device", path)?;
        let bound = root.make_file(path).and_then(|target| {
            kernel::attach_mount(&kernel::clone_mount(&source, MountScope::Single)?, &target)
        });
        bound.context("create device", path)
    }

    /// Returns the path that the kernel gives the device (sysfs(5), `/sys/dev`).
    fn host_path(&self) -> Option<PathBuf> {
        let class = if self.kind == SFlag::S_IFBLK {
            "block"
        } else {
            "char"
        };
        let (major, minor) = (major(self.device), minor(self.device));
        let event =
            std::fs::read_to_string(format!("/sys/dev/{class}/{major}:{minor}/uevent")).ok()?;
        let name = event
            .lines()
            .find_map(|line| line.strip_prefix("DEVNAME="))?;
        Some(Path::new("/dev").join(name))
    }
}

/// Masks paths: covers directories with an empty one and files with `/dev/null`. Skips missing paths.
pub(super) fn mask(root: &RootDir, paths: &[String]) -> Result<(), RuntimeError> {
    if paths.is_empty() {
        return Ok(());
    }
    let null = null_device(root)?;
    let mut empty: Option<OwnedFd> = None;
    for path in paths {
        let path = Path::new(path);
        let target = match root.find(path) {
            Err(Errno::ENOENT | Errno::ENOTDIR) => continue,
            result => result.context("mask", path)?,
        };
        if kind(&target).context("mask", path)? != SFlag::S_IFDIR {
            let clone = kernel::clone_mount(&null, MountScope::Single).context("mask", path)?;
            kernel::attach_mount(&clone, &target).context("mask", path)?;
            continue;
        }
        // One empty tmpfs is mounted on all masked directories.
        if let Some(empty) = &empty {
            let clone = kernel::clone_mount(empty, MountScope::Single).context("mask", path)?;
            kernel::attach_mount(&clone, &target).context("mask", path)?;
            continue;
        }
        let options = "size=0k,nr_inodes=2,mode=755";
        mount(
            Some("tmpfs"),
            proc_path(&target).as_str(),
            Some("tmpfs"),
            MsFlags::MS_RDONLY,
            Some(options),
        )
        .context("mask", path)?;
        empty = Some(root.find(path).context("mask", path)?);
    }
    Ok(())
}

/// Returns the container's `/dev/null`, or the host's if `/dev` is a bind mount that has none.
///
/// The open descriptor's device number is checked, because a fake `/dev/null` would not mask the
/// paths (CVE-2025-31133).
fn null_device(root: &RootDir) -> Result<OwnedFd, RuntimeError> {
    let path = Path::new("/dev/null");
    let is_null = |fd: &OwnedFd| {
        fstat(fd).is_ok_and(|stat| {
            SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT == SFlag::S_IFCHR
                && stat.st_rdev == makedev(1, 3)
        })
    };
    if let Some(own) = root.find(path).ok().filter(is_null) {
        return Ok(own);
    }
    let null = open_path(path)?;
    if is_null(&null) {
        return Ok(null);
    }
    Err(RuntimeError::new("use", path, "it is not the null device"))
}

/// Makes paths read-only. Skips missing paths.
pub(super) fn make_read_only(root: &RootDir, paths: &[String]) -> Result<(), RuntimeError> {
    for path in paths {
        let path = Path::new(path);
        let target = match root.find(path) {
            Err(Errno::ENOENT | Errno::ENOTDIR) => continue,
            result => result.context("make read-only", path)?,
        };
        let clone =
            kernel::clone_mount(&target, MountScope::Recursive).context("make read-only", path)?;
        let change = MountChange {
            set: MountAttrFlags::MOUNT_ATTR_RDONLY,
            scope: MountScope::Recursive,
            ..MountChange::default()
        };
        kernel::change_mount(&clone, change).context("make read-only", path)?;
        kernel::attach_mount(&clone, &target).context("make read-only", path)?;
    }
    Ok(())
}

/// Opens a terminal of the container's own devpts and mounts it on `/dev/console`.
///
/// Returns the engine's end and the container's end.
pub(super) fn open_terminal(root: &RootDir) -> Result<(OwnedFd, OwnedFd), RuntimeError> {
    let path = Path::new("/dev/pts/ptmx");
    let master = root
        .open(path, OFlag::O_RDWR | OFlag::O_NOCTTY)
        .context("open", path)?;
    let terminal = kernel::terminal_peer(&master).context("open terminal", path)?;
    let console = Path::new("/dev/console");
    let target = root.make_file(console).context("create", console)?;
    kernel::clone_mount(&terminal, MountScope::Single)
        .and_then(|clone| kernel::attach_mount(&clone, &target))
        .context("mount terminal on", console)?;
    Ok((master, terminal))
}

fn open_path(path: &Path) -> Result<OwnedFd, RuntimeError> {
    open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).context("open", path)
}

/// Returns a path for an open descriptor, for system calls that only take paths.
fn proc_path(fd: &impl AsFd) -> String {
    format!("/proc/self/fd/{}", fd.as_fd().as_raw_fd())
}
