//! A task: one run of one container.
//!
//! ```text
//! New ─► Pending ─► Assigned ─► Preparing ─► Ready ─► Starting ─► Running ─► Complete │ Shutdown │ Failed
//!   (scheduler)                  (node)        └──────── error before the start ────► Rejected
//! ```
//!
//! The scheduler writes `desired` and the states up to `Assigned`; from then on only the task's node
//! changes `status`. Both only move forward: a restart is a new task in the same slot. It runs the
//! same container if the definition has not changed (so that the container keeps its id, its name and
//! its files), otherwise a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fencing::Autonomy;
use super::id::{ContainerId, NodeId, ServiceId, TaskId};
use super::network::Attachment;
use super::quantity::plural;
use super::reason::ReasonCode;
use super::time::Timestamp;

/// Rarely used fields are boxed: a cluster may have a million tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub container: ContainerId,
    pub service: ServiceId,
    pub slot: u32,
    /// The container's name, e.g. `shop-web-1`.
    pub name: String,
    /// The version of the service's spec that it runs.
    pub version: u64,
    pub node: Option<NodeId>,
    pub desired: DesiredState,
    /// Signal and grace period for stopping the task; `None` uses the spec's values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<Box<StopRequest>>,
    pub status: TaskStatus,
    pub attachments: Vec<Attachment>,
    /// Granted generic resources of the node, by kind: names, or a count.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, Vec<String>>,
    /// The conditions for starting the task.
    #[serde(default)]
    pub waits_for: WaitsFor,
    /// The replaced container, whose anonymous volumes this one takes over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<ContainerId>,
    /// The host name of the slot's earlier containers, if it has data. It takes the place of the container's short ID,
    /// because programs such as RabbitMQ find their data by that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_hostname: Option<Box<str>>,
    /// The host ports that the slot had before this run, as in [`TaskStatus::ports`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_ports: BTreeMap<String, u16>,
    /// Consecutive failures in this slot before this run; they determine the restart backoff.
    pub failures: u32,
    /// Restarts of this container so far, as in `docker inspect`.
    pub restarts: u32,
    /// Other nodes on which the slot has just failed to start a container.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failed_nodes: u8,
    /// Set when the run is placed, and never changed: a silent node would not learn of a change.
    #[serde(default, skip_serializing_if = "Autonomy::is_full")]
    pub autonomy: Autonomy,
    /// Set if the scheduler stops the task as unhealthy. Its exit then counts as a failure with
    /// this reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_as_unhealthy: Option<Box<str>>,
    /// End of the restart backoff.
    pub start_after: Timestamp,
    pub created_at: Timestamp,
    /// Creation time of the container, which precedes the task's creation except on the first run.
    pub container_created_at: Timestamp,
}

fn is_zero(count: &u8) -> bool {
    *count == 0
}

impl Task {
    /// Returns whether only idle connections keep the container from stopping. They still get their time,
    /// because a response may only have paused, but an update does not wait for them.
    pub fn is_draining_idle(&self) -> bool {
        self.desired >= DesiredState::Shutdown
            && self.status.state == TaskState::Running
            && self.status.is_due_to(ReasonCode::DrainingIdle)
    }

    /// Returns the host ports that the slot's next run should keep. A task that never started passes
    /// on the ports of the run before it.
    pub fn ports_to_keep(&self) -> BTreeMap<String, u16> {
        if self.status.ports.is_empty() {
            self.former_ports.clone()
        } else {
            self.status.ports.clone()
        }
    }

    /// Returns whether the task has the same address on the same network.
    pub fn has_address(&self, other: &Attachment) -> bool {
        let mut attachments = self.attachments.iter();
        attachments.any(|own| own.network == other.network && own.address == other.address)
    }

    /// Returns the environment variables for the granted generic resources, as in Docker:
    /// `DOCKER_RESOURCE_GPU=UUID1,UUID2`.
    pub fn granted(&self) -> impl Iterator<Item = (String, Option<String>)> {
        self.resources.iter().map(|(kind, granted)| {
            let name = format!("DOCKER_RESOURCE_{}", kind.to_uppercase());
            (name, Some(granted.join(",")))
        })
    }
}

/// The conditions that hold a task back before it is placed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WaitsFor {
    /// The conditions of the service's `depends_on`.
    #[default]
    Dependencies,
    /// The conditions of `depends_on` that can still become true. A restart by policy uses this: after a
    /// reboot the services start in order, but a failed dependency does not keep the others down.
    UnfailedDependencies,
    /// Only the end of the container's previous run.
    Nothing,
}

/// The state of a task. Variants are declared in lifecycle order, so that states can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    New,
    Pending,
    Assigned,
    Preparing,
    Ready,
    Starting,
    Running,
    /// Exited with code 0.
    Complete,
    /// Stopped on request.
    Shutdown,
    /// The program exited with an error.
    Failed,
    /// Could not be started.
    Rejected,
    /// Its node has been down for so long that its real state is unknown.
    Orphaned,
}

impl TaskState {
    /// Returns whether the task has ended or will never start.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DesiredState {
    /// Prepared, but not started (`docker create`, and the next container of an update).
    Ready,
    Running,
    /// Stopped; the container is kept.
    Shutdown,
    /// Stopped, and the container deleted.
    Remove,
}

/// The default of [`StopRequest::drain`].
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of a stop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StopRequest {
    /// A name (`SIGTERM`) or a number.
    pub signal: Option<String>,
    /// Seconds before SIGKILL; a negative value means never.
    pub grace_seconds: Option<i64>,
    /// With `Remove`: also delete anonymous volumes.
    pub remove_volumes: bool,
    /// Delays the signal until no load balancer sends new connections to the container, and until
    /// its open connections have closed or this timeout has expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain: Option<Duration>,
    /// With `Remove`: the service continues without the container, and the node keeps its log.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_log: bool,
    /// The last failure, which the node stores with the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Box<LastFailure>>,
}

impl StopRequest {
    /// Returns the request of `docker kill`.
    pub fn kill() -> Self {
        Self {
            signal: Some("SIGKILL".to_owned()),
            grace_seconds: Some(0),
            ..Self::default()
        }
    }
}

/// The last failure of a container that leaves its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LastFailure {
    pub at: Timestamp,
    pub exit_code: Option<i32>,
    pub reason: String,
}

/// The names of the volumes that a container mounts through `volumes_from`, directly or transitively.
pub type BorrowedVolumes = Arc<BTreeSet<String>>;

/// The generated names of a container's anonymous volumes, by their path in the container.
pub type AnonymousMounts = Arc<BTreeMap<String, String>>;

/// The observed state of a task. From `Preparing` on, its node reports it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TaskStatus {
    pub state: TaskState,
    /// Time of the last state change.
    pub at: Timestamp,
    /// Reason for the state, for display; never empty unless the task is running.
    pub reason: String,
    /// The reason for decisions, which never read the text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ReasonCode>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The kind of failure, for a failed task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Fault>,
    pub oom_killed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Box<Health>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Timestamp>,
    /// Digest of the image's configuration, `sha256:…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_id: Option<Arc<str>>,
    /// The container has anonymous volumes, or is about to take over its predecessor's anonymous volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anonymous_volumes: bool,
    /// Which volumes those are. `None` if its node has not reported any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anonymous_mounts: Option<AnonymousMounts>,
    /// The container keeps these volumes after their source has been removed. `None` if it has no
    /// `volumes_from`, or if its node has not reported them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub borrowed_volumes: Option<BorrowedVolumes>,
    /// Whether the container runs in a namespace whose owner was restarted and now has a new
    /// namespace.
    #[serde(default)]
    pub stale_namespace: bool,
    /// Chosen host ports, by [`PublishedPort::key`](super::container::PublishedPort::key).
    pub ports: BTreeMap<String, u16>,
    /// The TCP ports on which the container was listening when its connections began to drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listened_on: Option<Arc<BTreeSet<u16>>>,
    /// One sentence for each setting that the node cannot apply: limits that its kernel does not
    /// support, or deployed files where the node already has different ones.
    #[serde(default, skip_serializing_if = "<[String]>::is_empty")]
    pub warnings: Box<[String]>,
}

impl TaskStatus {
    pub fn new(state: TaskState, at: Timestamp, reason: impl Into<String>) -> Self {
        Self {
            state,
            at,
            reason: reason.into(),
            reason_code: None,
            exit_code: None,
            fault: None,
            oom_killed: false,
            pid: None,
            health: None,
            started_at: None,
            finished_at: None,
            image_id: None,
            anonymous_volumes: false,
            anonymous_mounts: None,
            borrowed_volumes: None,
            stale_namespace: false,
            ports: BTreeMap::new(),
            listened_on: None,
            warnings: Box::default(),
        }
    }

    /// Returns whether the node has created the container, along with its volumes and the sources
    /// of its bind mounts.
    pub fn was_prepared(&self) -> bool {
        self.image_id.is_some() || self.started_at.is_some()
    }

    /// Returns the names in [`Self::anonymous_mounts`].
    pub fn anonymous_names(&self) -> impl Iterator<Item = &str> {
        let known = self.anonymous_mounts.iter();
        known.flat_map(|mounts| mounts.values().map(String::as_str))
    }

    /// Returns the names in [`Self::borrowed_volumes`].
    pub fn borrowed(&self) -> impl Iterator<Item = &str> {
        let known = self.borrowed_volumes.iter();
        known.flat_map(|names| names.iter().map(String::as_str))
    }

    /// Returns whether the task ended before its program could run.
    pub fn has_failed_to_start(&self) -> bool {
        self.state == TaskState::Rejected || self.fault == Some(Fault::Start)
    }

    /// Returns whether the task failed to start because its host lacks a resource or is broken.
    pub fn is_host_failure(&self) -> bool {
        self.has_failed_to_start() && self.is_due_to(ReasonCode::HostFailure)
    }

    /// Returns whether the task has no node for a reason that time alone does not resolve.
    pub fn is_unschedulable(&self) -> bool {
        self.is_due_to(ReasonCode::Unschedulable)
    }

    pub fn is_due_to(&self, code: ReasonCode) -> bool {
        self.reason_code == Some(code)
    }

    /// Returns the next status of the same container, or the first status of its successor. Only a
    /// node that has prepared the container for the first time can tell that it has no anonymous
    /// volumes; any other status preserves what is already known.
    #[must_use]
    pub fn followed_by(&self, mut next: Self) -> Self {
        let is_first_answer = next.image_id.is_some() && self.image_id.is_none();
        next.anonymous_volumes |= self.anonymous_volumes && !is_first_answer;
        if next.anonymous_volumes && next.anonymous_mounts.is_none() {
            next.anonymous_mounts.clone_from(&self.anonymous_mounts);
        }
        if next.borrowed_volumes.is_none() {
            next.borrowed_volumes.clone_from(&self.borrowed_volumes);
        }
        next
    }
}

/// The kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// The program could not be started, and a retry will not help: it does not exist, a mount is
    /// rejected, or a port is taken. Waiting clients get the error immediately, even if the
    /// service's restart policy retries.
    Start,
    /// The outcome is unknown, e.g. because the host went down.
    Unknown,
    /// A `post_start` hook failed, and the container was stopped as a result.
    Hook,
    /// The program exited with an error.
    Program,
}

/// A probe as `inspect` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProbeResult {
    pub started_at: Timestamp,
    pub finished_at: Timestamp,
    /// The exit code, or -1 if the probe timed out or could not be started, as in Docker.
    pub exit_code: i32,
    pub output: String,
}

/// The result of the health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Health {
    pub status: HealthStatus,
    /// Number of consecutive failed probes.
    pub failing_streak: u32,
    /// Consecutive failures that make the container unhealthy.
    pub retries: u32,
    /// Exit code and first line of output of the last probe.
    pub last_probe: Option<String>,
    /// The container is paused: no probe runs, and the other fields stay as they are.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// The time from the container's start to its first success, if that was an early probe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_after: Option<Duration>,
    /// Whether a probe of this run has succeeded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_healthy: bool,
}

impl Health {
    /// Formats the failures for display: `probe 3/5: connection refused`. Returns `None` if the
    /// last probe succeeded.
    pub fn failures(&self) -> Option<String> {
        let count = match self.failing_streak {
            0 => return None,
            // Probes continue after the container has become unhealthy.
            streak if streak > self.retries => format!("{} failed", plural(streak, "probe")),
            streak => format!("probe {streak}/{}", self.retries),
        };
        Some(match &self.last_probe {
            Some(output) => format!("{count}: {output}"),
            None => count,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    Starting,
    Healthy,
    Unhealthy,
}

#[cfg(test)]
mod tests;
