//! A service: its spec, its number of containers, and the settings that replace and restart them.

mod canary;
mod moves;
mod scaling;
mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::container::{ContainerSpec, PublishedPort};
use super::http_route::HttpRoute;
use super::id::{NO_STACK, NetworkId, ServiceId};
use super::interruption::Interruption;
use super::network::Attachment;
use super::node_limit::NodeLimit;
use super::rebalance::Rebalance;
use super::rollout::Rollout;
use super::schedule::{JobState, Schedule};
use super::scope::StackScope;
use super::task::{StopRequest, WaitsFor};
use super::time::Timestamp;
use super::virtual_address::SlotAddress;
use super::volume::VolumeSpec;
use crate::autoscale::{Autoscale, ScalingStep};
use crate::backup::BackupPolicy;
use crate::canary::TrafficRules;

/// Docker Compose label that holds a resource's project.
pub const PROJECT_LABEL: &str = "com.docker.compose.project";
/// Docker Compose label that holds a container's service.
pub const SERVICE_LABEL: &str = "com.docker.compose.service";
/// Docker Compose label that holds a container's dependencies: `db:service_started:false,…`.
pub(crate) const DEPENDS_ON_LABEL: &str = "com.docker.compose.depends_on";
/// `docker stack` label that holds a resource's stack.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";

/// Label that is `True` for a `run` container.
pub const ONE_OFF_LABEL: &str = "com.docker.compose.oneoff";

/// Returns the name of a stack's service in Docker's commands and in templates.
pub fn swarm_name(stack: &str, service: &str) -> String {
    if stack == NO_STACK {
        service.to_owned()
    } else {
        format!("{stack}_{service}")
    }
}

/// Returns the image labels that containers inherit: all except those that name a project, stack or
/// service. Using a service's image does not make a container part of that service.
pub fn inherited_labels(of_image: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let prefixes = ["com.docker.compose.", "com.docker.swarm.", STACK_LABEL];
    let mut labels = of_image.clone();
    labels.retain(|key, _| !prefixes.iter().any(|prefix| key.starts_with(prefix)));
    labels
}

/// One entry of `services:` in a Compose file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ServiceSpec {
    /// The key in the file, e.g. `web`.
    pub name: String,
    pub container: Arc<ContainerSpec>,
    pub mode: ServiceMode,
    /// Fixed name of the only container.
    pub container_name: Option<String>,
    pub depends_on: BTreeMap<String, Dependency>,
    pub restart: RestartPolicy,
    /// `None` without `deploy.update_config`: see [`Service::update_config`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback: Option<UpdateConfig>,
    pub policy: UpdatePolicy,
    pub endpoint_mode: EndpointMode,
    /// The domains that are routed to the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<HttpRoute>,
    pub placement: Placement,
    /// The times at which the service runs, instead of running continuously. If set, `mode` is a
    /// job mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Arc<Schedule>>,
    /// Per-container volumes, by their templated names: `data-{{.Task.Slot}}`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_templates: BTreeMap<String, VolumeSpec>,
    /// Labels of the service itself, not of its containers (`deploy.labels`).
    pub labels: BTreeMap<String, String>,
    /// Whether `up` prints the service's output.
    pub attach: bool,
    /// SHA-256 over the contents of the granted secrets and configs, so that changing a content
    /// recreates the containers. Empty if there are none.
    pub content_digest: String,
    /// For a `pre_start` step: the service that it belongs to. The step runs before each new version of
    /// that service, and not on `start`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pre_start_of: Option<String>,
    /// For a `pre_start` step: whether it runs once for each replica of its service.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub per_replica: bool,
    /// Incrementing this counter replaces the containers even if nothing else has changed
    /// (`docker service update --force`).
    #[serde(skip_serializing_if = "is_zero")]
    pub force_update: u64,
    /// Whether Swarm's commands have created the service. A container that is stopped or removed on its own is then
    /// replaced, as in Swarm.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_from_swarm: bool,
    /// The scope of the token or source that has defined the containers; `None` for an administrator. The leader sets
    /// it, and it stays with the definition through rollbacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<Arc<StackScope>>,
    /// The [limit of its stack](super::stack::StackRecord::node_limit). The leader sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_limit: Option<NodeLimit>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ServiceMode {
    Replicated {
        replicas: u32,
    },
    /// One container on each node.
    Global,
    /// A number of containers that each run to completion once, a few at a time.
    ReplicatedJob {
        completions: u32,
        /// Maximum number of concurrent containers; zero means all.
        concurrent: u32,
    },
    /// One container per node, which runs to completion once.
    GlobalJob,
    /// A single container without a service (`docker create`, `wharfie run`). It is never moved to
    /// another node, and its removal is permanent.
    Standalone {
        /// Whether to remove the container when it exits.
        auto_remove: bool,
    },
}

impl ServiceMode {
    pub fn is_on_each_node(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }
}

impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated { replicas: 1 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Dependency {
    pub condition: DependencyCondition,
    /// Restart the dependent when the dependency is restarted.
    pub restart: bool,
    /// An optional dependency may be missing.
    pub required: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DependencyCondition {
    ServiceStarted,
    ServiceHealthy,
    ServiceCompletedSuccessfully,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RestartPolicy {
    pub condition: RestartCondition,
    /// Backoff before the first restart; it doubles with each consecutive failure.
    pub delay: Duration,
    /// Zero means no limit.
    pub max_attempts: u32,
    /// Only failures within this time count against `max_attempts`; zero counts all.
    pub window: Duration,
    pub on_unhealthy: UnhealthyPolicy,
}

/// When an unhealthy container counts as failed, so that its restart policy applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum UnhealthyPolicy {
    /// Never, as in Docker.
    Keep,
    /// If it has been healthy since it started. Otherwise its check may be wrong, or its start slow.
    #[default]
    RestartIfOnceHealthy,
    /// Always, as in Swarm.
    Restart,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RestartCondition {
    #[default]
    Never,
    OnFailure,
    Always,
    /// Like `Always`, but a container that a user stopped stays stopped after the node restarts.
    UnlessStopped,
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            condition: RestartCondition::Never,
            // Docker's initial backoff.
            delay: Duration::from_millis(100),
            max_attempts: 0,
            window: Duration::ZERO,
            on_unhealthy: UnhealthyPolicy::default(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UpdateConfig {
    /// Number of containers replaced at a time; zero means all.
    pub parallelism: u32,
    pub delay: Duration,
    pub failure_action: FailureAction,
    /// Time that a new container must run without a failure.
    pub monitor: Duration,
    pub max_failure_ratio: f64,
    pub order: UpdateOrder,
}

impl Default for UpdateConfig {
    /// Returns Swarm's defaults: one container at a time, stopping the old one first.
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            failure_action: FailureAction::Pause,
            monitor: Duration::from_secs(5),
            max_failure_ratio: 0.0,
            order: UpdateOrder::StopFirst,
        }
    }
}

/// wharfie-specific settings from `x-wharfie`, mostly limits for updates. Absent settings use the
/// defaults in [`Service`]'s methods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UpdatePolicy {
    /// Time that a new container must serve before the next one is replaced.
    pub min_healthy: Option<Duration>,
    /// Timeout for a started container to become healthy, in addition to its `start_period`.
    pub start_timeout: Option<Duration>,
    /// Deadline for each of the other steps: finding a node, creating, starting.
    pub progress_deadline: Option<Duration>,
    /// How long open connections may drain before the stop signal.
    pub drain_timeout: Option<Duration>,
    /// How long new connections wait while the last serving container is replaced. Zero refuses them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_timeout: Option<Duration>,
    /// See [`Service::max_unavailable`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_unavailable: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<Autoscale>,
    /// Interval for polling the registry for a new image with the same name.
    pub follow: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<Canary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupHooks>,
    /// Whether a node that runs containers of the service sends them all connections to its
    /// published ports. If absent, it passes over only the containers on other nodes that would not
    /// see the client's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefer_local: Option<bool>,
    /// The `backup` of each bind mount, by its source.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub bind_backups: BTreeMap<String, BackupPolicy>,
}

/// Commands that run in a container before and after each backup of its volumes. Without them, the
/// container is stopped for the backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BackupHooks {
    /// Makes the files consistent: nothing is copied if it fails.
    pub before: Vec<String>,
    /// Always runs. Empty if there is no such command.
    pub after: Vec<String>,
}

/// The first containers of a new version, which serve alongside the old version before the rest are
/// replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Canary {
    pub replicas: u32,
    /// How long the canaries must serve before they are promoted; `None` waits for
    /// `rollout promote`.
    pub promote_after: Option<Duration>,
    /// Without these, the canaries get connections like any other container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<TrafficRules>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FailureAction {
    #[default]
    Pause,
    Continue,
    Rollback,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum UpdateOrder {
    #[default]
    StopFirst,
    StartFirst,
}

/// The addresses that the name of a service resolves to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EndpointMode {
    /// One virtual IP, load-balanced over the healthy containers.
    #[default]
    Vip,
    /// The addresses of all healthy containers.
    Dnsrr,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Placement {
    /// `node.labels.zone==a`; all must match.
    pub constraints: Vec<String>,
    /// Labels to spread over, e.g. `node.labels.zone`.
    pub spread: Vec<String>,
    /// Zero means no limit.
    pub max_replicas_per_node: u32,
    /// `os/architecture`: the node must match one of them. Empty means any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<String>,
}

impl ServiceSpec {
    /// Returns whether the nodes publish the ports through the ingress network, rather than each
    /// container on its own host, since several containers cannot bind the same port. A single
    /// container does not bind the port either, so that it never changes hands when the service is
    /// scaled or updated.
    pub fn uses_ingress(&self) -> bool {
        let mut ports = self.container.ports.iter();
        match self.mode {
            ServiceMode::Replicated { .. } | ServiceMode::Global => {
                ports.any(PublishedPort::is_ingress)
            }
            ServiceMode::ReplicatedJob { .. }
            | ServiceMode::GlobalJob
            | ServiceMode::Standalone { .. } => false,
        }
    }
}

/// A service in the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Service {
    pub id: ServiceId,
    /// `None` for a standalone container outside any stack.
    pub stack: Option<String>,
    pub spec: Arc<ServiceSpec>,
    /// Increased by each change of `spec` that requires new containers.
    pub version: u64,
    /// The specs that tasks still run, by version, including the current one.
    pub versions: BTreeMap<u64, Arc<ServiceSpec>>,
    /// Signal and grace period for the stopped slots.
    pub stop: StopRequest,
    /// Set by a removal; the row is removed with the last container.
    pub removal: Option<StopRequest>,
    /// Progress of the update to the current version.
    #[serde(default)]
    pub rollout: Rollout,
    /// Handling of the anonymous volumes of replaced containers.
    pub anonymous_volumes: AnonymousVolumes,
    /// Virtual IP on each network that it has one on: see `scheduler::reconcile::allocate`.
    pub virtual_addresses: BTreeMap<NetworkId, IpAddr>,
    /// The virtual IPv6 addresses on dual-stack networks.
    #[serde(default)]
    pub virtual_addresses_ipv6: BTreeMap<NetworkId, Ipv6Addr>,
    /// The addresses of the slots, on the networks where the service has had a virtual IP and several replicas.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub slot_addresses: BTreeMap<NetworkId, BTreeMap<u32, SlotAddress>>,
    /// The previous addresses of slots, which forward to their current containers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub spare_attachments: BTreeMap<u32, Vec<Attachment>>,
    /// A restart that has not reached all containers yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<Box<RollingRestart>>,
    /// Set while new connections wait for the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interruption: Option<Box<Interruption>>,
    /// The moves that spread the containers over the nodes again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<Box<Rebalance>>,
    /// The runs of a service with a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Box<JobState>>,
    /// The last steps of an autoscaled service, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scaling_steps: Vec<ScalingStep>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// The number of changes to `spec`, including changes that need no new containers.
    #[serde(default)]
    pub revision: u64,
}

/// A restart of a service, a few containers at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollingRestart {
    /// The version of the service at the time of the request.
    pub version: u64,
    /// Slots whose containers are yet to be restarted.
    pub pending: BTreeSet<u32>,
    pub restarted: BTreeSet<u32>,
    pub stop: StopRequest,
    pub waits_for: WaitsFor,
}

impl Service {
    /// Records a change of the spec.
    pub fn mark_updated(&mut self, now: Timestamp) {
        self.updated_at = now;
        self.revision += 1;
    }

    /// Returns the virtual IPs of all families, with their networks.
    pub fn all_virtual_addresses(&self) -> impl Iterator<Item = (&NetworkId, IpAddr)> {
        let ipv6 = self.virtual_addresses_ipv6.iter();
        self.virtual_addresses
            .iter()
            .map(|(network, address)| (network, *address))
            .chain(ipv6.map(|(network, address)| (network, IpAddr::V6(*address))))
    }

    /// Returns the slot addresses of all families, with their networks.
    pub fn all_slot_addresses(&self) -> impl Iterator<Item = (&NetworkId, IpAddr)> {
        self.slot_addresses.iter().flat_map(|(network, slots)| {
            let addresses = slots.values().flat_map(|slot| slot.addresses());
            addresses.map(move |address| (network, address))
        })
    }

    /// Releases the virtual IPs and slot addresses on all other networks.
    pub fn keep_addresses_on(&mut self, stays: impl Fn(&NetworkId) -> bool) {
        self.virtual_addresses.retain(|id, _| stays(id));
        self.virtual_addresses_ipv6.retain(|id, _| stays(id));
        self.slot_addresses.retain(|id, _| stays(id));
    }

    /// Returns a slot's spare addresses on the networks where the service still has a virtual IP.
    pub fn spare_attachments(&self, slot: u32) -> impl Iterator<Item = &Attachment> {
        let spare = self.spare_attachments.get(&slot).into_iter().flatten();
        spare.filter(|spare| self.virtual_addresses.contains_key(&spare.network))
    }

    /// Returns the spare addresses of all slots.
    pub fn all_spare_attachments(&self) -> impl Iterator<Item = (u32, &Attachment)> {
        let of_slot = |slot: u32| self.spare_attachments(slot).map(move |spare| (slot, spare));
        self.spare_attachments.keys().copied().flat_map(of_slot)
    }
}

/// Formats the service for messages:
/// ``service `web` of stack `shop` ``, ``container `db` ``. A `run` container has the name of its
/// service, but is shown as a container.
impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.stack {
            Some(_) if self.is_standalone() => write!(f, "container `{}`", self.container_name(1)),
            Some(stack) => write!(f, "service `{}` of stack `{stack}`", self.spec.name),
            None => write!(f, "container `{}`", self.spec.name),
        }
    }
}

/// Handling of the anonymous volumes of a replaced container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AnonymousVolumes {
    #[default]
    TakeOver,
    Renew,
}

impl Service {
    /// Returns the cluster-wide unique name: `stack_service`, or the name of a standalone
    /// container.
    pub fn full_name(&self) -> String {
        match &self.stack {
            Some(stack) => format!("{stack}_{}", self.spec.name),
            None => self.spec.name.clone(),
        }
    }

    /// Returns `stack-service-slot`, or the fixed name. For a standalone container, returns its
    /// name.
    pub fn container_name(&self, slot: u32) -> String {
        if let Some(name) = &self.spec.container_name {
            return name.clone();
        }
        match &self.stack {
            Some(stack) => format!("{stack}-{}-{slot}", self.spec.name),
            None => self.spec.name.clone(),
        }
    }

    /// Returns whether the service's containers run to completion once per version.
    pub fn is_job(&self) -> bool {
        matches!(
            self.spec.mode,
            ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob
        )
    }

    /// Returns whether the service runs only on its schedule. A `run` container does not, even
    /// though its definition has a schedule.
    pub fn is_scheduled(&self) -> bool {
        self.spec.schedule.is_some() && !self.is_standalone()
    }

    /// Returns the runs of a scheduled service, or `None` for any other service.
    pub fn job_mut(&mut self) -> Option<&mut JobState> {
        if !self.is_scheduled() {
            return None;
        }
        let schedule = self.spec.schedule.clone()?;
        let new = || Box::new(JobState::new(schedule));
        Some(self.job.get_or_insert_with(new))
    }

    pub fn is_on_each_node(&self) -> bool {
        self.spec.mode.is_on_each_node()
    }

    /// See [`ServiceSpec::uses_ingress`].
    pub fn uses_ingress(&self) -> bool {
        self.spec.uses_ingress()
    }

    /// Returns whether domains are routed to the service. A `run` container has no routes, even
    /// though its definition does.
    pub fn has_routes(&self) -> bool {
        !self.spec.routes.is_empty() && !self.is_standalone()
    }

    pub fn is_standalone(&self) -> bool {
        matches!(self.spec.mode, ServiceMode::Standalone { .. })
    }

    /// Returns whether this is a container that Docker Compose created through the Engine API, so
    /// that its labels name its project.
    pub fn is_from_docker_compose(&self) -> bool {
        self.is_standalone() && self.spec.container.labels.contains_key(PROJECT_LABEL)
    }

    /// Returns whether this is a container created by `run`, including Docker Compose's `run`.
    pub fn is_one_off(&self) -> bool {
        let label = self.spec.container.labels.get(ONE_OFF_LABEL);
        self.is_standalone()
            && self.stack.is_some()
            && label.is_none_or(|value| value.eq_ignore_ascii_case("true"))
    }
}
