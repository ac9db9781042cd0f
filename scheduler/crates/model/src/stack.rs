//! A stack: the resources of one Compose project, with final names and all variables resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::cluster::Secret;
use super::content::ContentSpec;
use super::id::NodeId;
use super::image::{ResolvedImage, RetiredImage};
use super::network::NetworkSpec;
use super::node_limit::NodeLimit;
use super::service::ServiceSpec;
use super::time::Timestamp;
use super::volume::VolumeSpec;
use crate::content_template::is_template;

/// The Compose version that wharfie reports in labels, for tools that compare it.
pub const COMPOSE_VERSION: &str = "5.5.1";

/// The desired state of one project, as `up` sends it.
///
/// Networks, volumes, secrets and configs are keyed by their key in the file; services refer to them
/// by final name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Stack {
    pub name: String,
    pub services: BTreeMap<String, ServiceSpec>,
    pub networks: BTreeMap<String, NetworkSpec>,
    pub volumes: BTreeMap<String, VolumeSpec>,
    pub secrets: BTreeMap<String, ContentSpec>,
    pub configs: BTreeMap<String, ContentSpec>,
    /// Directory of the Compose files, for `ls` and Compose's labels.
    pub working_dir: String,
    pub config_files: Vec<String>,
    /// The sources of the writable bind mounts in the whole project, whether or not their services are selected.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub written_paths: BTreeSet<String>,
    /// The names of the images that the whole project builds.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub built_images: BTreeSet<String>,
}

impl Stack {
    /// Gives the project another directory, in place of one on a client's machine.
    pub fn move_to(&mut self, directory: String) {
        for file in &mut self.config_files {
            let path = Path::new(file);
            let relative = path.strip_prefix(&self.working_dir).ok();
            let name = relative.or(path.file_name().map(Path::new)).unwrap_or(path);
            *file = format!("{directory}/{}", name.display());
        }
        self.working_dir = directory;
    }

    /// Returns the definition without the parts that only say where its files were.
    #[must_use]
    pub fn without_origin(&self) -> Self {
        Self {
            working_dir: String::new(),
            config_files: Vec::new(),
            written_paths: BTreeSet::new(),
            ..self.clone()
        }
    }

    /// Moves the definitions of volumes whose names are templates to the services that mount them.
    pub fn distribute_volume_templates(&mut self) {
        let volumes = std::mem::take(&mut self.volumes).into_iter();
        let (templates, shared): (BTreeMap<_, _>, BTreeMap<_, _>) =
            volumes.partition(|(_, volume)| is_template(&volume.name));
        self.volumes = shared;
        for volume in templates.into_values() {
            for service in self.services.values_mut() {
                if service
                    .container
                    .named_volumes()
                    .any(|name| name == volume.name)
                {
                    let known = service.volume_templates.entry(volume.name.clone());
                    known.or_insert_with(|| volume.clone());
                }
            }
        }
    }
}

/// A stack in the replicated state; its services, networks and volumes refer to it by name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StackRecord {
    pub name: String,
    pub working_dir: String,
    pub config_files: Vec<String>,
    /// As in [`Stack::written_paths`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub written_paths: BTreeSet<String>,
    /// The node for new data, and for the services that are [tied to a host](super::host_tie).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<NodeId>,
    /// The node with the devices of a service, by service, unless that is the home node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub device_nodes: BTreeMap<String, NodeId>,
    /// The nodes that its containers may run on, whoever deploys it. A token or a source sets it when it creates the stack, or
    /// when its grants name nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_limit: Option<NodeLimit>,
    /// Set by `down`; the row is removed with the stack's last service.
    pub removal: Option<StackRemoval>,
    /// Registry credentials for the stack's images, by registry, in the form of Docker's
    /// `X-Registry-Auth`. The last deployment with a login sets them. Nodes receive them while they
    /// have images to pull.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub logins: BTreeMap<String, Secret>,
    /// The images that the names in the file resolve to, by
    /// [`image_key`](super::container::ContainerSpec::image_key). Services may run older images
    /// after a rollback, or because the last deployment did not replace them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, ResolvedImage>,
    /// The latest images that nodes may remove although they have a name, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired_images: Vec<RetiredImage>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

/// The resources that `down` removes besides containers and networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StackRemoval {
    /// Keeps named volumes.
    KeepVolumes,
    /// Deletes named volumes with their data.
    DeleteVolumes,
}
