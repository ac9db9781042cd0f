//! Managed plugins: Docker's volume plugins that are installed from a registry, and run on every node.
//!
//! Source: "Plugin Config Version 1 of Plugin V2" in the Docker Engine manual.

mod settings;

use serde::{Deserialize, Serialize};

pub use self::settings::SettingError;
use crate::cluster::Secret;
use crate::sha256::Sha256;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plugin {
    /// With its tag: see [`full_name`].
    pub name: String,
    /// Its name in the registry.
    pub reference: String,
    /// The digest that every node pulls.
    pub digest: String,
    /// An `X-Registry-Auth` header. Nodes that join later need it too.
    pub login: Option<Secret>,
    pub config: PluginConfig,
    /// The arguments of `plugin set`, oldest first: see [`Self::configured`].
    pub settings: Vec<Secret>,
    pub is_enabled: bool,
    /// A random value that each change replaces.
    pub revision: String,
}

/// Adds the default tag to a plugin's name.
pub fn full_name(name: &str) -> String {
    match name.rsplit('/').next() {
        Some(last) if last.contains(':') => name.to_owned(),
        _ => format!("{name}:latest"),
    }
}

/// Returns the ID of the plugin with this name: 64 hexadecimal digits.
pub fn id_of(name: &str) -> String {
    hex::encode(Sha256::digest(full_name(name)))
}

/// What a plugin's author has declared, with the field names of the Engine API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PluginConfig {
    pub args: Setting<Vec<String>>,
    pub description: String,
    pub documentation: String,
    pub entrypoint: Vec<String>,
    pub env: Vec<Setting<Option<String>>>,
    pub interface: Interface,
    pub ipc_host: bool,
    pub linux: Linux,
    pub mounts: Vec<PluginMount>,
    pub network: Network,
    pub pid_host: bool,
    /// The directory in the plugin whose mounts the host sees; empty if there is none.
    pub propagated_mount: String,
    pub work_dir: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Setting<T> {
    pub description: String,
    pub name: String,
    /// The fields that a user may set.
    pub settable: Vec<String>,
    pub value: T,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Interface {
    /// A file name in the plugin's `/run/docker/plugins`.
    pub socket: String,
    /// Such as `docker.volumedriver/1.0`.
    pub types: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Linux {
    pub allow_all_devices: bool,
    pub capabilities: Vec<String>,
    pub devices: Vec<PluginDevice>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PluginDevice {
    pub description: String,
    pub name: String,
    pub path: Option<String>,
    pub settable: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PluginMount {
    pub description: String,
    pub destination: String,
    pub name: String,
    pub options: Vec<String>,
    pub settable: Vec<String>,
    pub source: Option<String>,
    pub r#type: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Network {
    /// `host`. With any other value, the plugin has no network.
    pub r#type: String,
}

/// Something that a user must grant to a plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Privilege {
    pub name: String,
    pub description: String,
    pub value: Vec<String>,
}

impl PluginConfig {
    /// Returns the variables that have a value, as `KEY=VALUE`.
    pub fn environment(&self) -> Vec<String> {
        let line =
            |it: &Setting<Option<String>>| Some(format!("{}={}", it.name, it.value.as_ref()?));
        self.env.iter().filter_map(line).collect()
    }

    /// Returns whether it implements an interface, such as `volumedriver`.
    pub fn has_capability(&self, name: &str) -> bool {
        let prefix = format!("docker.{}/", name.to_lowercase());
        self.interface
            .types
            .iter()
            .any(|it| it.starts_with(&prefix))
    }

    /// Returns the privileges with the names, and in the order, that dockerd gives them.
    pub fn privileges(&self) -> Vec<Privilege> {
        let mut all = Vec::new();
        let mut add = |name: &str, description: &str, value: &[String]| {
            all.extend((!value.is_empty()).then(|| Privilege {
                name: name.into(),
                description: description.into(),
                value: value.into(),
            }));
        };
        let flag = |is_set: bool| is_set.then(|| "true".to_owned());
        let network = Some(self.network.r#type.clone())
            .filter(|it| !matches!(it.as_str(), "" | "null" | "bridge"));
        add(
            "network",
            "permissions to access a network",
            network.as_slice(),
        );
        add(
            "host ipc namespace",
            "allow access to host ipc namespace",
            flag(self.ipc_host).as_slice(),
        );
        add(
            "host pid namespace",
            "allow access to host pid namespace",
            flag(self.pid_host).as_slice(),
        );
        for mount in &self.mounts {
            add("mount", "host path to mount", mount.source.as_slice());
        }
        for device in &self.linux.devices {
            add("device", "host device to access", device.path.as_slice());
        }
        add(
            "allow-all-devices",
            "allow 'rwm' access to all devices",
            flag(self.linux.allow_all_devices).as_slice(),
        );
        add(
            "capabilities",
            "list of additional capabilities required",
            &self.linux.capabilities,
        );
        all
    }
}
