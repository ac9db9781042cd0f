//! Devices by vendor name (`nvidia.com/gpu=0`), as defined by the Container Device Interface (CDI).
//!
//! ```text
//! /etc/cdi/*.{json,yaml}        kind: nvidia.com/gpu
//! /var/run/cdi/*.{json,yaml}    devices: [{name: "0", containerEdits: {…}}]   ──► ContainerEdits
//!                               containerEdits: {…}      (for every device of the kind)
//! ```
//!
//! A device in a later directory overrides a device with the same name in an earlier directory.
//!
//! Only `createContainer` hooks are run. These are the hooks that vendors use, to complete the root
//! file system. A device with any other hook is rejected, because its container would fail later
//! without a clear reason.
//!
//! Source: `cncf-tags/container-device-interface`, SPEC.md 0.8.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use wharfie_sys::if_exists;

/// The directories with CDI specifications. Source: SPEC.md, "CDI JSON Specification".
pub const SPEC_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

/// Size limit for a specification file. Real specifications are a few kilobytes, and files above
/// the limit are not read.
const MAX_SPEC_BYTES: u64 = 4 << 20;

/// The changes that devices make to a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainerEdits {
    /// `KEY=VALUE`.
    pub env: Vec<String>,
    pub device_nodes: Vec<DeviceNode>,
    pub mounts: Vec<CdiMount>,
    #[serde(rename = "additionalGIDs", alias = "additionalGids")]
    pub additional_gids: Vec<u32>,
    pub hooks: Vec<CdiHook>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeviceNode {
    /// Path in the container.
    pub path: String,
    /// Path on the host. Defaults to `path` if empty.
    pub host_path: String,
    /// Any of `r`, `w` and `m`. Defaults to all if empty.
    pub permissions: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CdiMount {
    pub host_path: String,
    pub container_path: String,
    pub options: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CdiHook {
    hook_name: String,
    /// Path on the host.
    pub path: PathBuf,
    /// Arguments, starting with the program's own name.
    pub args: Vec<String>,
    /// `KEY=VALUE`.
    pub env: Vec<String>,
    /// Timeout in seconds.
    pub timeout: Option<i64>,
}

/// The only supported hook.
const CREATE_CONTAINER: &str = "createContainer";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SpecFile {
    kind: String,
    devices: Vec<Device>,
    container_edits: ContainerEdits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Device {
    name: String,
    container_edits: ContainerEdits,
}

/// An error while adding a device to a container.
#[derive(Debug, thiserror::Error)]
pub enum CdiError {
    #[error("`{name}` is not a CDI device name such as `vendor.com/class=name`")]
    InvalidName { name: String },
    #[error("there is no device `{name}` on this host")]
    NotFound { name: String },
    #[error("device `{name}` needs the hook {hook}, but only createContainer hooks are supported")]
    UnsupportedHook { name: String, hook: String },
    #[error("cannot read the CDI specification {path}: {cause}")]
    ReadSpec { path: PathBuf, cause: io::Error },
    #[error("cannot read the CDI specification {path}: it is larger than {MAX_SPEC_BYTES} bytes")]
    SpecTooLarge { path: PathBuf },
    #[error("cannot read the CDI specification {path}: {cause}")]
    InvalidSpec {
        path: PathBuf,
        cause: Box<serde_yaml::Error>,
    },
}

/// The CDI devices of this host.
#[derive(Debug, Default)]
pub struct CdiRegistry {
    /// The edits common to all devices in the file, and the device's own edits, by kind and device
    /// name.
    kinds: BTreeMap<String, BTreeMap<String, (ContainerEdits, ContainerEdits)>>,
}

impl CdiRegistry {
    /// Reads this host's specifications. Invalid ones are skipped with a warning.
    pub fn of_host() -> Self {
        Self::read(&SPEC_DIRS.map(Path::new))
    }

    fn read(directories: &[&Path]) -> Self {
        let mut registry = Self::default();
        for directory in directories {
            for path in files(directory) {
                match read(&path) {
                    Ok(file) => registry.add(file),
                    Err(error) => {
                        tracing::warn!(%error, "skipping the devices of this CDI specification")
                    }
                }
            }
        }
        registry
    }

    fn add(&mut self, file: SpecFile) {
        let devices = self.kinds.entry(file.kind).or_default();
        for device in file.devices {
            let edits = (file.container_edits.clone(), device.container_edits);
            devices.insert(device.name, edits);
        }
    }

    /// Merges the edits of several devices. Identical edits, such as the edits common to all
    /// devices in a file, are applied once.
    ///
    /// # Errors
    ///
    /// [`CdiError::InvalidName`], [`CdiError::NotFound`] and [`CdiError::UnsupportedHook`].
    pub fn edits(&self, names: &[String]) -> Result<ContainerEdits, CdiError> {
        let mut merged = ContainerEdits::default();
        for name in names {
            let split = name.split_once('=').filter(|(kind, _)| kind.contains('/'));
            let Some((kind, device)) = split else {
                return Err(CdiError::InvalidName { name: name.clone() });
            };
            let devices = self.kinds.get(kind);
            let Some((common, own)) = devices.and_then(|devices| devices.get(device)) else {
                return Err(CdiError::NotFound { name: name.clone() });
            };
            merged.merge(name, common)?;
            merged.merge(name, own)?;
        }
        Ok(merged)
    }
}

impl ContainerEdits {
    fn merge(&mut self, name: &str, other: &Self) -> Result<(), CdiError> {
        let mut hooks = other.hooks.iter();
        if let Some(hook) = hooks.find(|hook| hook.hook_name != CREATE_CONTAINER) {
            return Err(CdiError::UnsupportedHook {
                name: name.to_owned(),
                hook: format!("{} ({})", hook.path.display(), hook.hook_name),
            });
        }
        extend(&mut self.hooks, &other.hooks);
        extend(&mut self.env, &other.env);
        extend(&mut self.device_nodes, &other.device_nodes);
        extend(&mut self.mounts, &other.mounts);
        extend(&mut self.additional_gids, &other.additional_gids);
        Ok(())
    }
}

/// Appends the items that the list does not have yet.
fn extend<T: Clone + PartialEq>(all: &mut Vec<T>, more: &[T]) {
    for item in more {
        if !all.contains(item) {
            all.push(item.clone());
        }
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = if_exists::entries_or_warn(directory).into_iter();
    let is_spec = |path: &PathBuf| {
        let extension = path.extension().and_then(|extension| extension.to_str());
        matches!(extension, Some("json" | "yaml" | "yml"))
    };
    let mut files: Vec<_> = entries.map(|entry| entry.path()).filter(is_spec).collect();
    files.sort();
    files
}

fn read(path: &Path) -> Result<SpecFile, CdiError> {
    let io_failed = |cause| CdiError::ReadSpec {
        path: path.to_owned(),
        cause,
    };
    if fs::metadata(path).map_err(io_failed)?.len() > MAX_SPEC_BYTES {
        return Err(CdiError::SpecTooLarge {
            path: path.to_owned(),
        });
    }
    let text = fs::read_to_string(path).map_err(io_failed)?;
    // This also parses JSON files, since YAML is a superset.
    serde_yaml::from_str(&text).map_err(|error| CdiError::InvalidSpec {
        path: path.to_owned(),
        cause: Box::new(error),
    })
}

#[cfg(test)]
mod tests;
