//! Deployments, actions on services, and one-off containers.

use std::collections::{BTreeMap, BTreeSet};

use scheduler::control_plane::command::DeployOptions;
use scheduler::plan;
use serde::{Deserialize, Serialize};
use wharfie_model::cluster::Secret;
use wharfie_model::commit::Commit;
use wharfie_model::container::PullPolicy;
use wharfie_model::deployment::{DeploymentCause, DeploymentOutcome};
use wharfie_model::id::NodeId;
use wharfie_model::image::ImagePin;
use wharfie_model::run::FormerContainer;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::time::Timestamp;

/// `up`, `create`, `scale`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeployRequest {
    pub stack: Stack,
    /// The node resolves `pins` and `logins` itself and ignores the values in the request.
    pub options: DeployOptions,
    /// `--pull`: overrides the pull policy of every service, for this request.
    pub pull: Option<PullPolicy>,
    /// Services whose images the client has just built: they are not pulled.
    pub built: Vec<String>,
    /// The inputs of those builds, by service. The deployment is refused if another build has taken an image's name since.
    pub built_inputs: BTreeMap<String, String>,
    /// The images of a plan, together with `planned_base`.
    pub pins: BTreeMap<String, ImagePin>,
    /// Base64 of Docker's `X-Registry-Config` JSON (registry → credentials) of the user, if any.
    pub registry_auth: Option<String>,
    /// For a plan: services whose images are built first.
    pub unbuilt: Vec<String>,
}

/// What a client must know about a stack before it loads the Compose files. The stack need not exist.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Preflight {
    pub variables: BTreeMap<String, Secret>,
    /// The commit of the latest deployment that has not failed.
    pub commit: Option<Commit>,
    /// Who has made that deployment.
    pub by: String,
    /// Whether that was the caller.
    pub is_own: bool,
    /// Whether the caller is the stack's Git source.
    pub is_source: bool,
    /// The repository of the stack's Git source, unless that is paused or is the caller.
    pub source: Option<String>,
    /// The images that the stack has from builds, although this node may have nothing under their names.
    pub built_images: BTreeSet<String>,
}

/// A deployment that replaces containers for the sake of a secret or a config.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ContentRollout {
    pub stack: String,
    pub revision: u64,
    pub services: Vec<String>,
}

/// The response once a request is committed. The client watches the stack for its effects.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Accepted {
    /// The first revision of the state that contains the request.
    pub revision: u64,
    /// Warnings for the user, for example about orphans.
    pub warnings: Vec<String>,
    /// Informational notes for the user.
    #[serde(default)]
    pub notes: Vec<String>,
}

/// `down`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DownRequest {
    /// Empty for all services and the networks.
    pub services: Vec<String>,
    /// `-v`: named volumes (not external ones) and anonymous ones.
    pub volumes: bool,
    /// With `volumes`: keep named ones, because another file of the project may use them.
    pub keep_named_volumes: bool,
    /// Timeout in seconds.
    pub timeout: Option<i64>,
}

/// `start`, `stop`, `restart`, `kill`, `rm`, `rollback`, `rollout pause` and `resume`; `scale` without a file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ServicesRequest {
    /// Empty for all.
    pub services: Vec<String>,
    /// Timeout in seconds.
    pub timeout: Option<i64>,
    /// `kill -s`
    pub signal: Option<String>,
    /// `restart --no-deps`
    pub no_deps: bool,
    /// `rm -v`
    pub volumes: bool,
    /// `rm -s`
    pub stop: bool,
    /// `rollback --to`
    pub to: Option<u64>,
    /// `scale`: the number of containers of each service.
    pub replicas: Option<u32>,
    /// The state that a plan was made for, as in [`Plan::base`](scheduler::plan::Plan::base). The
    /// request is rejected if the state differs.
    pub planned_base: Option<String>,
    /// `start` and `restart`: the current digests of the client's files at the paths that the
    /// services copied.
    pub path_digests: BTreeMap<String, String>,
    /// `start` and `restart`: the current digests of the client's secrets and configs, by service.
    pub content_digests: BTreeMap<String, String>,
}

/// `run`: a one-off container for a service of the stack.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RunRequest {
    /// The stack with the service's dependencies and resources.
    pub stack: Stack,
    /// The service's spec with the command line's changes, mode `Standalone`.
    pub spec: ServiceSpec,
    /// `--name`; generated if absent (`shop-web-run-1f2e3d4c5b6a`).
    pub name: Option<String>,
    /// `--no-deps`: do not start dependencies.
    pub no_deps: bool,
    /// `--use-aliases`: reachable by the service's names.
    pub use_aliases: bool,
    /// Same as [`DeployRequest::pull`].
    pub pull: Option<PullPolicy>,
    /// Same as [`DeployRequest::built`].
    pub built: Vec<String>,
    /// Same as [`DeployRequest::built_inputs`].
    pub built_inputs: BTreeMap<String, String>,
    pub registry_auth: Option<String>,
    /// For the deployment of the dependencies.
    pub commit: Option<Commit>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RunCreated {
    /// Container id.
    pub id: String,
    pub name: String,
    pub revision: u64,
    /// Warnings from deploying the container's dependencies.
    pub warnings: Vec<String>,
}

/// A row of `ls`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StackSummary {
    pub name: String,
    /// The number of containers in each of Docker's states, or `held`. Each sleeping service counts once as `asleep`.
    pub containers: BTreeMap<String, u32>,
    pub config_files: Vec<String>,
}

/// The response to a plan request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlanAnswer {
    pub plan: plan::Plan,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub transfers: Vec<super::image::PlannedTransfer>,
    /// The updated services that have neither a health check nor a declared port.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unknown_readiness: Vec<String>,
    /// The images that the plan was made with, by service.
    pub pins: BTreeMap<String, ImagePin>,
    pub warnings: Vec<String>,
}

/// A row of `rollout history`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeploymentSummary {
    pub number: u64,
    pub at: Timestamp,
    pub by: String,
    pub cause: DeploymentCause,
    /// The full ID of the commit that the definition comes from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Whether the checkout had changes that were not committed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dirty: bool,
    /// The end of the output of its builds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub build_log: String,
    pub changed: Vec<String>,
    pub outcome: DeploymentOutcome,
    /// One sentence for each restore of a volume after this deployment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<String>,
    /// One sentence for each service whose canaries were promoted, with the figures of their requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub promotions: Vec<String>,
    /// By service: the longest time for which new connections waited during its update.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub waits: BTreeMap<String, std::time::Duration>,
}

/// A former container, and the node with its log.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FormerLog {
    pub node: NodeId,
    pub node_name: String,
    pub container: FormerContainer,
}
