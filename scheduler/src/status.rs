//! The status of a stack for display: a complete snapshot at one revision of the state.
//!
//! `up`, `down` and `ps` show it, and watchers get a new one after each change. It is always
//! complete, so a client that misses one loses nothing.

mod build;
mod canary;
mod required_nodes;
mod rollout;
mod stuck;
mod unreachable;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::deployment::DeploymentOutcome;
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::reason::ReasonCode;
use wharfie_model::schedule::JobState;
use wharfie_model::task::{DesiredState, Fault, Health, TaskState};
use wharfie_model::time::Timestamp;

pub(crate) use build::failure;
pub use build::{all, of};
pub use canary::AnalysisStatus;
pub use rollout::RolloutStatus;
pub use stuck::MAX_RESTARTS;
pub(crate) use stuck::{crash, obstacle, recovery_time};
pub use unreachable::unreachable_peers;

/// The status of a stack. A stack that does not exist has no services, networks and volumes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StackStatus {
    pub name: String,
    /// The revision of the state that it was derived from.
    pub revision: u64,
    pub services: Vec<ServiceStatus>,
    /// Networks of the stack by final name.
    pub networks: Vec<ResourceStatus>,
    pub volumes: Vec<ResourceStatus>,
    /// The volumes that have a snapshot from right before the last deployment.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<String>,
    /// The history, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deployments: Vec<DeploymentStatus>,
    /// Whether a deployment has been accepted, and is waiting for its images or snapshots.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_pending_deployment: bool,
    /// Pulls in progress on the responding node and, in a stream, also on the nodes with the
    /// stack's containers.
    pub pulls: Vec<PullStatus>,
    /// Final names of networks of any stack that are removed from the state, but whose bridges these nodes
    /// have yet to delete.
    pub removing_networks: Vec<String>,
    /// The last errors of operations that these nodes keep retrying.
    pub operation_errors: Vec<String>,
    /// A node is down or, in a stream, late with its heartbeats. Containers that no other node can run may start
    /// when it returns.
    pub has_down_nodes: bool,
    /// The removals that wait for a node that is down: the node's name, by container ID or volume name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub blocked_removals: BTreeMap<String, String>,
    /// The services that no other node could take over, by the name of their node. Empty on a single host.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub required_nodes: BTreeMap<String, Vec<String>>,
}

/// A deployment, for the command that waits for it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeploymentStatus {
    pub number: u64,
    /// The first revision of the state that contains it.
    pub revision: u64,
    /// Who has made it.
    #[serde(default)]
    pub by: String,
    /// The services that it has added, changed, scaled or removed.
    pub services: Vec<String>,
    pub outcome: DeploymentOutcome,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceStatus {
    pub name: String,
    pub image: String,
    /// The number of its current version. A rollback returns to an earlier number.
    #[serde(default)]
    pub version: u64,
    /// Desired containers, without stopped slots.
    pub wanted: u32,
    pub phase: ServicePhase,
    /// The reason why the service is not settled, or how it failed; empty if it is settled.
    pub reason: String,
    /// Names of its dependencies.
    pub depends_on: Vec<String>,
    /// Names of the required dependencies that must complete successfully.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependencies_to_complete: Vec<String>,
    /// For a `pre_start` step: the service that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pre_start_of: Option<String>,
    pub has_healthcheck: bool,
    /// Whether `up` prints the service's output.
    pub attach: bool,
    pub containers: Vec<ContainerStatus>,
    /// The sources of bind mounts that are copied to other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copied_paths: Vec<String>,
    /// Containers that a restart has not reached yet.
    #[serde(default)]
    pub pending_restarts: u32,
    /// Whether some stopped containers were never created, or were lost with their node. `start`
    /// creates them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_withdrawn_containers: bool,
    /// Whether the pending restarts are waiting for a restarted container, or a dependency, that
    /// has failed.
    #[serde(default)]
    pub has_failed_restart: bool,
    /// The update in progress, or the result of the last one if there is something to report.
    #[serde(default)]
    pub rollout: Option<RolloutStatus>,
    /// Whether the service's last update is unfinished or has failed, and it has a version to roll
    /// back to.
    #[serde(default)]
    pub can_roll_back: bool,
    /// The runs of a scheduled service.
    #[serde(default)]
    pub job: Option<Box<JobState>>,
    /// Whether `wanted` follows the load.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_autoscaled: bool,
    /// Whether the service has no replicas until the next request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_asleep: bool,
}

/// Progress of a service towards its desired state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ServicePhase {
    /// In progress without errors.
    Progressing,
    /// Waits for another service, which the reason names.
    Waiting,
    /// In the desired state: running in the current version, completed, or stopped on request.
    Settled,
    /// Cannot succeed on its own: rejected, failed without a restart, paused update, or failed
    /// dependency.
    Failed,
    /// Being removed.
    Removing,
}

/// A container with its latest task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ContainerStatus {
    pub id: ContainerId,
    pub task: TaskId,
    pub name: String,
    pub slot: u32,
    pub node: Option<String>,
    pub state: TaskState,
    pub desired: DesiredState,
    pub at: Timestamp,
    pub reason: String,
    /// The same reason, for decisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ReasonCode>,
    pub exit_code: Option<i32>,
    /// The kind of failure, if the node reports one.
    #[serde(default)]
    pub fault: Option<Fault>,
    /// Reason why its last start failed. The restart policy may still retry it.
    #[serde(default)]
    pub start_error: Option<String>,
    /// The same error, for decisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_error_code: Option<ReasonCode>,
    /// Set if the container became unhealthy and has not recovered since:
    /// `unhealthy (probe 3/3: connection refused)`.
    #[serde(default)]
    pub unhealthy_reason: Option<String>,
    pub health: Option<Health>,
    /// True if it runs the service's current version.
    pub current: bool,
    /// Created by `run`, not by `up`.
    pub one_off: bool,
    pub restarts: u32,
    /// Reason for the last restart: how the previous run ended. `None` unless that run exited on
    /// its own or was stopped as unhealthy.
    #[serde(default)]
    pub restarted_after: Option<String>,
    /// Time of the next attempt, while the container is waiting for it.
    #[serde(default)]
    pub next_attempt: Option<Timestamp>,
    /// Set if the container cannot change until a node returns: `for node b to return: …`.
    #[serde(default)]
    pub waits_for_node: Option<String>,
    /// Whether the container's node is down or not responding. If so, the other fields come from
    /// the node's last report.
    #[serde(default)]
    pub is_stale: bool,
    /// Whether this is a global service's container that stays stopped until its drained node is
    /// active again. No command waits for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_suspended: bool,
    /// Settings that its node cannot apply.
    #[serde(default)]
    pub warnings: Vec<String>,
}

impl ContainerStatus {
    /// Returns whether the container is waiting for a node, or is rejected by the node that its
    /// data ties it to.
    pub fn is_unplaced(&self) -> bool {
        self.state == TaskState::Pending
            && (self.node.is_none() || self.reason_code == Some(ReasonCode::Unschedulable))
            && self.reason_code != Some(ReasonCode::VolumeBeingCopied)
    }
}

impl ContainerStatus {
    /// Returns whether the container's health check is waiting for a pause to end. Nodes report no
    /// other pauses.
    pub fn is_paused(&self) -> bool {
        self.state == TaskState::Running
            && self.desired == DesiredState::Running
            && self.health.as_ref().is_some_and(|health| health.is_paused)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ResourceStatus {
    pub name: String,
    pub removing: bool,
    /// Services and containers outside a removed stack that still use its network or volume, which is
    /// therefore kept.
    #[serde(default)]
    pub users: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PullStatus {
    pub image: String,
    /// Bytes; zero if unknown.
    pub current: u64,
    pub total: u64,
    /// Status of each layer by its short id.
    pub layers: BTreeMap<String, String>,
}
