//! Node reports about their tasks.
//!
//! A session begins with a full report; later reports contain only changes. Each entry is a state
//! rather than an event, so delayed and duplicated reports are harmless.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::data::Data;
use crate::id::{ContainerId, TaskId};
use crate::load::LoadReport;
use crate::node_health::HostProblems;
use crate::task::{Task, TaskStatus};
use crate::time::Timestamp;
use crate::unclean_stop::StopProblem;
use crate::volume::VolumeSpec;

/// The changes on a node since its last report; unchanged tasks may be repeated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub tasks: Vec<(TaskId, TaskStatus)>,
    /// A problem is reported no later than the end of its task.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stop_problems: Vec<(TaskId, StopProblem)>,
    /// Containers that the node has removed on request.
    pub removed_containers: Vec<ContainerId>,
    /// Volumes that the node has deleted on request, with their data.
    pub removed_volumes: Vec<String>,
    /// All named volumes on the node; absent if neither they nor the assigned ones have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<Vec<VolumeSpec>>,
    /// The names of removed containers whose anonymous volumes no user has discarded, each with the
    /// container's creation time. Empty if the leader already knows them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub abandoned_volumes: BTreeMap<String, Timestamp>,
    /// The host paths whose data was on the node before the cluster was restored. Empty if the leader knows them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_paths: Vec<FormerPath>,
    /// With this report, the leader of this epoch knows all data on the node: it has no unassigned containers left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inventory_epoch: Option<u64>,
    /// The data that containers were running on when the node entered `inventory_epoch`. Anonymous
    /// volumes are identified only by the container's name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub data_in_use: BTreeSet<Data>,
    /// Containers that the node restarted itself while no manager was reachable.
    #[serde(default)]
    pub offline_restarts: Vec<OfflineRestart>,
    /// The VXLAN tunnel endpoints (VTEPs) of all nodes whose containers cannot be reached from this node; absent if
    /// the report does not cover reachability.
    #[serde(default)]
    pub unreachable_peers: Option<BTreeSet<IpAddr>>,
    /// Absent if the report does not cover the health of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthReport>,
    /// Epoch and generation of the assignment that the node's load balancers have applied; absent if it is the same as
    /// in the last report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balancers_applied: Option<(u64, u64)>,
    /// Absent if the report does not cover the load of services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<LoadReport>,
}

/// A bind mount in the last assignment of an earlier epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerPath {
    pub stack: String,
    pub path: String,
    /// The creation time of the container that mounted it.
    pub used_since: Timestamp,
}

/// The health of a node's host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    pub problems: HostProblems,
    /// The host's clock time when the report was sent.
    pub sent_at: Timestamp,
    /// The node asks for its containers to be moved.
    #[serde(default)]
    pub is_shutting_down: bool,
}

/// A restart by the node itself. The container stays the same task: only a manager creates a new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineRestart {
    pub task: TaskId,
    pub tally: RestartCount,
}

/// The restart counters of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartCount {
    /// All restarts, as in `docker inspect`.
    pub restarts: u32,
    /// Consecutive failures.
    pub failures: u32,
}

impl Report {
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
            && self.stop_problems.is_empty()
            && self.removed_containers.is_empty()
            && self.removed_volumes.is_empty()
            && self.volumes.is_none()
            && self.abandoned_volumes.is_empty()
            && self.former_paths.is_empty()
            && self.inventory_epoch.is_none()
            && self.data_in_use.is_empty()
            && self.offline_restarts.is_empty()
            && self.unreachable_peers.is_none()
            && self.health.is_none()
            && self.balancers_applied.is_none()
            && self.load.is_none()
    }
}

/// Returns whether a reported status is newer than the known one: states only move forward, and a
/// terminal state is final.
pub fn is_newer_status(task: &Task, status: &TaskStatus) -> bool {
    !task.status.state.is_terminal() && status.state >= task.status.state && *status != task.status
}
