//! Mounts under a volume's directory. They are not tracked. Instead, the kernel's mount table is
//! read each time.

use std::fs;
use std::io;
use std::net::ToSocketAddrs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MntFlags, MsFlags, umount2};
use wharfie_model::sha256::Sha256;
use wharfie_sys::proc::{descriptor_path, mount_table};
use wharfie_sys::{durable, if_exists};

use super::options::MountOptions;
use super::{VolumeError, io_error};

/// The directory of a volume that has the mount points of its subpaths.
pub(super) const SUBPATHS: &str = "subpaths";
/// The extension of the file next to a subpath's mount point that contains the subpath.
const SUBPATH_RECORD: &str = "path";

/// Mounts a file system at the data directory, unless it is mounted there.
pub(super) fn mount(options: &MountOptions, data: &Path) -> Result<(), VolumeError> {
    if is_mounted(data)? {
        if !options.is_bind() || !is_outdated(data, Path::new(&options.device)) {
            return Ok(());
        }
        detach_below(data)?;
    }
    if options.kind == "glusterfs" {
        return run_helper(options, data).map_err(io_error("mount", Path::new(&options.device)));
    }
    let text = resolve_address(options).map_err(io_error("resolve the server of", data))?;
    let mount = |flags| {
        nix::mount::mount(
            Some(options.device.as_str()),
            data,
            Some(options.kind.as_str()),
            flags,
            Some(text.as_str()).filter(|text| !text.is_empty()),
        )
    };
    let failed = |errno: Errno| {
        io_error("mount the volume's device", Path::new(&options.device))(errno.into())
    };
    mount(options.flags).map_err(failed)?;
    // mount(2) ignores other flags of a bind mount; a remount sets them ("Creating a bind mount").
    if options.flags.contains(MsFlags::MS_BIND) && options.flags != MsFlags::MS_BIND {
        mount(options.flags | MsFlags::MS_REMOUNT).map_err(failed)?;
    }
    Ok(())
}

pub(super) fn is_mounted(path: &Path) -> Result<bool, VolumeError> {
    Ok(mounted_below(path)?.iter().any(|it| it == path))
}

/// Mounts a file system whose client is a program.
fn run_helper(options: &MountOptions, data: &Path) -> io::Result<()> {
    let mut command = std::process::Command::new("mount");
    command.args([
        "-t",
        &options.kind,
        "-o",
        &options.words(),
        "--",
        &options.device,
    ]);
    let output = command.arg(data).output()?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    Err(io::Error::other(format!(
        "{text} (see /var/log/glusterfs on the node)"
    )))
}

/// Returns whether the source of a bind mount is known to be another file by now. Containers overlap
/// during an update, so a mount may never be unused.
fn is_outdated(mount_point: &Path, source: &Path) -> bool {
    let identity = |path| fs::metadata(path).map(|it| (it.dev(), it.ino())).ok();
    identity(source).is_some_and(|current| identity(mount_point) != Some(current))
}

/// Resolves the hostname in `addr=`, since the kernel's NFS and SMB clients only accept addresses.
fn resolve_address(options: &MountOptions) -> io::Result<String> {
    if !matches!(options.kind.as_str(), "nfs" | "nfs4" | "cifs" | "smb3") {
        return Ok(options.data.clone());
    }
    let resolve = |option: &str| {
        let Some(host) = option.strip_prefix("addr=") else {
            return Ok(option.to_owned());
        };
        let address = (host, 0).to_socket_addrs()?.next();
        let missing =
            || io::Error::new(io::ErrorKind::NotFound, format!("`{host}` has no address"));
        Ok(format!("addr={}", address.ok_or_else(missing)?.ip()))
    };
    let options: io::Result<Vec<String>> = options.data.split(',').map(resolve).collect();
    Ok(options?.join(","))
}

/// Bind-mounts a file or directory of the volume under `subpaths/`, and returns the mount point.
///
/// The subpath is opened once and mounted through its descriptor, so a container that concurrently
/// replaces a directory with a link cannot redirect the mount.
pub(super) fn bind_subpath(
    volume: &Path,
    data: &Path,
    subpath: &str,
) -> Result<PathBuf, VolumeError> {
    let opened = open_beneath(data, Path::new(subpath.trim_matches('/'))).map_err(|source| {
        let subpath = subpath.to_owned();
        // openat2(2) reports a path that leaves the directory as EXDEV.
        match source.kind() {
            io::ErrorKind::CrossesDevices => VolumeError::SubpathOutside { subpath },
            _ => VolumeError::Subpath { subpath, source },
        }
    })?;
    let mut name = hex::encode(Sha256::digest(subpath));
    name.truncate(16);
    let mount_point = volume.join(SUBPATHS).join(name);
    let source = descriptor_path(&opened);
    if mounted_below(&mount_point)?.contains(&mount_point) {
        if !is_outdated(&mount_point, &source) {
            return Ok(mount_point);
        }
        detach_below(&mount_point)?;
    }
    let mount = || {
        if fs::metadata(&source)?.is_dir() {
            if mount_point.is_file() {
                fs::remove_file(&mount_point)?;
            }
            fs::create_dir_all(&mount_point)?;
        } else {
            if mount_point.is_dir() {
                fs::remove_dir(&mount_point)?;
            }
            fs::create_dir_all(volume.join(SUBPATHS))?;
            fs::File::create(&mount_point)?;
        }
        let record = mount_point.with_extension(SUBPATH_RECORD);
        if !record.try_exists()? {
            durable::replace(&record, subpath.as_bytes())?;
        }
        nix::mount::mount(
            Some(&source),
            &mount_point,
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        )?;
        Ok(())
    };
    mount().map_err(io_error("mount", &mount_point))?;
    Ok(mount_point)
}

/// Returns the subpath for which [`bind_subpath`] has returned this mount point, or `None` for any
/// other path.
pub(super) fn subpath_at(volume: &Path, mount_point: &Path) -> Result<Option<String>, VolumeError> {
    if mount_point.parent() != Some(volume.join(SUBPATHS).as_path()) {
        return Ok(None);
    }
    let record = mount_point.with_extension(SUBPATH_RECORD);
    if_exists::found(fs::read_to_string(&record)).map_err(io_error("read", &record))
}

/// Copies the records of [`bind_subpath`] to the directory that replaces a volume's directory, so
/// that the mount points which containers have recorded can be mounted again.
pub(super) fn copy_subpath_records(volume: &Path, successor: &Path) -> io::Result<()> {
    let copies = successor.join(SUBPATHS);
    for entry in if_exists::entries(volume.join(SUBPATHS))? {
        let record = entry.path();
        if record.extension().is_some_and(|it| it == SUBPATH_RECORD) {
            fs::create_dir_all(&copies)?;
            durable::replace(&copies.join(entry.file_name()), &fs::read(&record)?)?;
        }
    }
    Ok(())
}

/// Opens a path beneath a directory with `O_PATH`. Links that escape the directory are an error.
pub(super) fn open_beneath(directory: &Path, path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
    let root = nix::fcntl::open(
        directory,
        flags | OFlag::O_DIRECTORY,
        nix::sys::stat::Mode::empty(),
    )?;
    let resolve = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let path = if path.as_os_str().is_empty() {
        Path::new(".")
    } else {
        path
    };
    Ok(openat2(
        &root,
        path,
        OpenHow::new().flags(flags).resolve(resolve),
    )?)
}

/// Unmounts everything at or under a directory, in reverse mount order.
pub(super) fn unmount_below(directory: &Path) -> Result<(), VolumeError> {
    unmount_with(directory, MntFlags::empty())
}

/// Like [`unmount_below`], but also succeeds while a process has files open there.
pub(super) fn detach_below(directory: &Path) -> Result<(), VolumeError> {
    unmount_with(directory, MntFlags::MNT_DETACH)
}

fn unmount_with(directory: &Path, flags: MntFlags) -> Result<(), VolumeError> {
    let mounted = mounted_below(directory)?;
    // A bind mount is a peer of its source, so unmounting what the host has mounted under it would
    // also unmount the original.
    for path in &mounted {
        let flags = MsFlags::MS_REC | MsFlags::MS_SLAVE;
        match nix::mount::mount(None::<&str>, path, None::<&str>, flags, None::<&str>) {
            // Covered by a later mount, or unmounted meanwhile.
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
            Err(errno) => return Err(io_error("unmount", path)(errno.into())),
        }
    }
    for path in mounted.iter().rev() {
        match umount2(path, flags | MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::EBUSY) => return Err(VolumeError::Busy { path: path.clone() }),
            Err(errno) => return Err(io_error("unmount", path)(errno.into())),
        }
    }
    // Check again, because the caller deletes the directory next and must not delete mounted data.
    match mounted_below(directory)?.into_iter().next() {
        Some(path) => Err(VolumeError::Busy { path }),
        None => Ok(()),
    }
}

/// Returns the mount points at or under a directory, in mount order.
pub(super) fn mounted_below(directory: &Path) -> Result<Vec<PathBuf>, VolumeError> {
    // The mount table has paths with all links resolved. The path of a descriptor would not do: it
    // gets a suffix once the source of a bind mount is deleted.
    let resolved = if_exists::found(fs::canonicalize(directory));
    let Some(directory) = resolved.map_err(io_error("open", directory))? else {
        return Ok(Vec::new());
    };
    let table = mount_table::read().map_err(io_error("read", Path::new(mount_table::PATH)))?;
    Ok(table
        .into_iter()
        .map(|entry| entry.mount_point)
        .filter(|path| path.starts_with(&directory))
        .collect())
}
