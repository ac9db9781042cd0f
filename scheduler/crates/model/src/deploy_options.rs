//! How a stack is to be deployed: the options of `up`, and what the manager that receives it adds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::backup::LocalSnapshot;
use super::cluster::Secret;
use super::commit::Commit;
use super::dependency::Dependencies;
use super::image::ImagePin;
use super::node_limit::NodeLimit;
use super::service::AnonymousVolumes;
use super::survey::Survey;
use super::time::Timestamp;

/// Options of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeployOptions {
    /// Deploy only these services and their dependencies; all if empty.
    pub services: Vec<String>,
    /// Jobs and migrations to rerun even though they have completed with this definition.
    pub rerun: Vec<String>,
    pub dependencies: Dependencies,
    pub recreate: Recreate,
    /// The recreate policy for dependencies that are not named. It can only add to the containers
    /// that are recreated.
    pub recreate_dependencies: Recreate,
    /// Overrides the number of replicas.
    pub scale: BTreeMap<String, u32>,
    pub orphans: Orphans,
    /// `--all-resources`: also creates the networks and volumes that no selected service uses.
    pub all_resources: bool,
    /// Services that are in the files but not selected, by name or by profile: they are not orphans.
    pub disabled: BTreeSet<String>,
    /// Resolved images by service, as far as they are known: containers with another image are
    /// recreated. For mounted images, see [`mount_pin_key`](super::image::mount_pin_key).
    pub pins: BTreeMap<String, ImagePin>,
    /// Registry credentials for the stack's images, by registry. They are added to the stored ones.
    pub logins: BTreeMap<String, Secret>,
    /// The nodes with files at the mounted host paths. Without it, the last survey still applies.
    pub host_paths: Option<Survey>,
    pub start: Start,
    pub anonymous_volumes: AnonymousVolumes,
    /// Seconds before replaced containers are killed; defaults to each spec's own grace period.
    pub grace_seconds: Option<i64>,
    /// Who deploys, for the history. The node sets it.
    pub by: String,
    /// The commit that the Compose files are from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<Commit>,
    /// Whether the stack's Git source is deploying that commit. The node sets it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_from_source: bool,
    /// The end of the output of the builds that the command has run, for the history.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub build_log: String,
    /// Replaces the [limit of the stack](super::stack::StackRecord::node_limit). The leader sets it for a scope.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub node_limit: Option<NodeLimit>,
    /// The stack as the manager found it when it received the request. It ignores the value in a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub base: Option<Base>,
    /// The state that a plan was made for, as returned by `scheduler::plan::base`. The
    /// deployment is rejected if the state differs.
    pub planned_base: Option<String>,
    /// The services as the client last saw them. If any has changed since, nothing is deployed.
    pub expected: BTreeMap<String, ExpectedService>,
    /// The snapshots that the manager has just taken, by volume.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub snapshots: BTreeMap<String, LocalSnapshot>,
}

/// A service as a client last saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ExpectedService {
    /// No service with this name existed.
    Absent,
    /// The time at which its definition last changed.
    ChangedAt(Timestamp),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Recreate {
    #[default]
    IfChanged,
    /// `--force-recreate`.
    Always,
    /// `--no-recreate`.
    Never,
}

/// Handling of the stack's services that are no longer in the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Orphans {
    #[default]
    Keep,
    Remove,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Start {
    #[default]
    Now,
    /// `--no-start`: containers are created but not started.
    Later,
}

/// What a stack was like when a deployment was requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// By the clock of the manager that has received the request.
    pub requested_at: Timestamp,
    /// The time of the last decision that the manager knew.
    pub known_until: Timestamp,
    /// Whether a user had stopped it, by service.
    pub is_stopped: BTreeMap<String, bool>,
}
