//! Finds host device nodes for containers.

use std::fs::{self, Metadata};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use wharfie_model::container::{ContainerSpec, Device};

use super::{DeviceAccess, DeviceError, DeviceRule, Permissions};
use crate::oci::{DeviceKind, LinuxDevice};

/// Maximum number of devices, which is more than any host has. It guards against a directory other
/// than `/dev`.
const MAX_DEVICES: usize = 8192;
const MAX_DEPTH: usize = 8;

/// Directories that the runtime fills itself, or that hold no devices. Source: runc `libcontainer/devices`.
const SKIPPED: [&str; 7] = ["pts", "shm", "fd", "mqueue", ".lxc", ".lxd-mounts", ".udev"];

/// A device node of a container, and its permissions.
#[derive(Clone, Debug, PartialEq)]
pub struct GrantedDevice {
    pub node: LinuxDevice,
    pub permissions: Permissions,
}

impl GrantedDevice {
    /// Returns the rule that allows this device in the device filter.
    pub fn rule(&self) -> DeviceRule {
        DeviceRule {
            access: DeviceAccess::Allow,
            kind: self.node.kind,
            major: Some(self.node.major),
            minor: Some(self.node.minor),
            permissions: self.permissions,
        }
    }
}

/// Returns whether a container needs the host to have this device. As in Docker, a privileged
/// container gets a device at its own path along with all others, or starts without it.
pub fn is_required(device: &Device, container: &ContainerSpec) -> bool {
    let is_renamed = !device.target.is_empty() && device.target != device.source;
    is_renamed || !container.privileged
}

/// Finds the device node at a host path, or all nodes under it if it is a directory.
///
/// # Errors
///
/// Returns [`DeviceError`] if the path does not exist, is not a device or holds too many devices,
/// or if the permissions are invalid.
pub fn resolve(device: &Device) -> Result<Vec<GrantedDevice>, DeviceError> {
    let permissions = match device.permissions.as_str() {
        "" => Permissions::ALL,
        text => Permissions::parse(text)?,
    };
    let source = Path::new(&device.source);
    let target = Path::new(if device.target.is_empty() {
        &device.source
    } else {
        &device.target
    });
    let metadata = fs::metadata(source).map_err(|error| DeviceError::Read {
        path: source.to_owned(),
        source: error,
    })?;
    if metadata.is_dir() {
        return nodes_below(source, target, permissions);
    }
    let node = node(target, &metadata).ok_or_else(|| DeviceError::NotADevice {
        path: source.to_owned(),
    })?;
    Ok(vec![GrantedDevice { node, permissions }])
}

/// Returns the major and minor numbers of a block device.
pub fn disk_number(path: &Path) -> Result<(u32, u32), DeviceError> {
    let metadata = fs::metadata(path).map_err(|error| DeviceError::Read {
        path: path.to_owned(),
        source: error,
    })?;
    if !metadata.file_type().is_block_device() {
        let path = path.to_owned();
        return Err(DeviceError::NotADisk { path });
    }
    let number = metadata.rdev();
    Ok((libc::major(number), libc::minor(number)))
}

/// Returns every device node on the host, for a privileged container.
pub fn host_devices() -> Result<Vec<GrantedDevice>, DeviceError> {
    nodes_below(Path::new("/dev"), Path::new("/dev"), Permissions::ALL)
}

fn nodes_below(
    source: &Path,
    target: &Path,
    permissions: Permissions,
) -> Result<Vec<GrantedDevice>, DeviceError> {
    let mut devices = Vec::new();
    let mut todo: Vec<(PathBuf, PathBuf, usize)> = vec![(source.to_owned(), target.to_owned(), 0)];
    while let Some((directory, target, depth)) = todo.pop() {
        let read = |error| DeviceError::Read {
            path: directory.clone(),
            source: error,
        };
        for entry in fs::read_dir(&directory).map_err(read)? {
            let entry = entry.map_err(read)?;
            let (name, target) = (entry.file_name(), target.join(entry.file_name()));
            // The metadata of the link itself. A node may have been removed since the directory was read.
            let Ok(metadata) = entry.metadata() else {
                continue;
            };
            if metadata.is_dir() {
                if depth < MAX_DEPTH && !SKIPPED.iter().any(|skipped| name == *skipped) {
                    todo.push((entry.path(), target, depth + 1));
                }
            } else if name != "console"
                && let Some(node) = node(&target, &metadata)
            {
                devices.push(GrantedDevice { node, permissions });
            }
            if devices.len() > MAX_DEVICES {
                return Err(DeviceError::TooMany {
                    path: source.to_owned(),
                    limit: MAX_DEVICES,
                });
            }
        }
    }
    devices.sort_by(|a, b| a.node.path.cmp(&b.node.path));
    Ok(devices)
}

fn node(target: &Path, metadata: &Metadata) -> Option<LinuxDevice> {
    let file_type = metadata.file_type();
    let kind = if file_type.is_char_device() {
        DeviceKind::Char
    } else if file_type.is_block_device() {
        DeviceKind::Block
    } else {
        return None;
    };
    Some(LinuxDevice {
        path: target.to_owned(),
        kind,
        major: libc::major(metadata.rdev()),
        minor: libc::minor(metadata.rdev()),
        file_mode: Some(metadata.mode() & 0o7777),
        uid: metadata.uid(),
        gid: metadata.gid(),
    })
}
