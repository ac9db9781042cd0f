//! Autoscaling: the settings, the reasons why they cannot work, and the steps taken so far.
//!
//! The current number of replicas is the one in the service's mode, as for any other service. A
//! service that is scaled to zero is asleep: the next request wakes it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::container::ContainerSpec;
use crate::time::Timestamp;

const SCALE_DOWN_AFTER: Duration = Duration::from_secs(5 * 60);
/// The kernel's default, in microseconds.
const CPU_PERIOD: u64 = 100_000;

/// The limits and targets of a service whose number of replicas follows its load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Autoscale {
    pub min: u32,
    pub max: u32,
    /// The CPU usage to aim for, in percent of a replica's reservation, or otherwise of its limit, or
    /// otherwise of one CPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<u32>,
    /// The number of requests in flight per replica to aim for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<u32>,
    /// How long the load must stay low before replicas are removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale_down_after: Option<Duration>,
    /// How long a request waits for a sleeping service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wake_timeout: Option<Duration>,
}

/// A change of the number of replicas, or a change that was due but not possible.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScalingStep {
    pub at: Timestamp,
    pub from: u32,
    pub to: u32,
    pub cause: ScalingCause,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ScalingCause {
    Load,
    Command,
}

/// The reason why `autoscale` cannot work for a service.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum AutoscaleError {
    #[error("`max` must be at least 1, and at least `min`")]
    EmptyRange,
    #[error("`autoscale` has no load to follow")]
    NoTarget,
    #[error("the `cpu` target is too close to the service's CPU limit to ever add a replica")]
    UnreachableCpu,
    #[error("`autoscale` applies only to replicated services")]
    NotReplicated,
    #[error("`autoscale` cannot be combined with `container_name`")]
    FixedName,
    #[error("`autoscale` cannot be combined with a fixed address")]
    FixedAddress,
    #[error("`requests` needs a domain: only the HTTP ingress counts requests")]
    NothingCounts,
    #[error("`min: 0` needs a domain: only the HTTP ingress wakes a service")]
    NothingWakes,
    #[error(
        "`min: 0` cannot be combined with `ports`: their connections neither wake the service nor keep it awake"
    )]
    PublishedPorts,
    #[error("`autoscale` would discard the data that each replica has in {0}")]
    OwnData(String),
    #[error("`autoscale` cannot be combined with a `per_replica` step")]
    PerReplicaStep,
    #[error("`autoscale` does not apply to a service that shares namespaces or volumes with `{0}`")]
    Shared(String),
    #[error("`autoscale` does not apply to a service that `{0}` expects to complete")]
    Awaited(String),
    #[error("`autoscale` does not count the `forward_auth` requests for `{0}`")]
    ForwardAuth(String),
}

impl AutoscaleError {
    /// Returns what to do about it.
    pub fn help(&self) -> &'static str {
        match self {
            Self::EmptyRange => "for example, write `min: 2, max: 10`",
            Self::NoTarget => "add a target, such as `cpu: 70%` or `requests: 20`",
            Self::UnreachableCpu => "use a target of at most 90% of the limit",
            Self::NotReplicated => "remove it from global services and jobs",
            Self::FixedName => "remove `container_name`",
            Self::FixedAddress => "remove `ipv4_address`, `ipv6_address` and `mac_address`",
            Self::NothingCounts => "add `ingress` to `x-wharfie`, or scale by `cpu`",
            Self::NothingWakes => "add `ingress` to `x-wharfie`, or write `min: 1`",
            Self::PublishedPorts => "replace `ports` with `expose`, or write `min: 1`",
            Self::OwnData(_) => "use a `tmpfs` for scratch files, or a fixed number of replicas",
            Self::PerReplicaStep => "move the step into the service's command",
            Self::ForwardAuth(_) => "scale by `cpu`, with a `min` of at least 1",
            Self::Shared(_) | Self::Awaited(_) => "use a fixed number of replicas",
        }
    }
}

impl Autoscale {
    /// Returns the number of replicas that a new service starts with. It never starts asleep, so
    /// that the deployment shows whether it works.
    pub fn min_awake(&self) -> u32 {
        self.min.max(1)
    }

    pub fn clamp(&self, replicas: u32) -> u32 {
        replicas.max(self.min).min(self.max)
    }

    pub fn scale_down_after(&self) -> Duration {
        self.scale_down_after.unwrap_or(SCALE_DOWN_AFTER)
    }

    /// Returns whether decisions need the figures of the HTTP ingress.
    pub fn follows_requests(&self) -> bool {
        self.requests.is_some() || self.min == 0
    }
}

/// Returns the thousandths of a CPU that count as 100% for [`Autoscale::cpu`].
pub fn full_cpu_millis(container: &ContainerSpec) -> u64 {
    let reservation = container.resources.cpu_reservation_millis;
    (reservation.filter(|millis| *millis > 0))
        .or_else(|| cpu_limit_millis(container))
        .unwrap_or(1000)
}

pub(crate) fn cpu_limit_millis(container: &ContainerSpec) -> Option<u64> {
    let resources = &container.resources;
    let of_quota = || {
        let quota = u64::try_from(resources.cpu_quota?).ok()?;
        let period = resources.cpu_period.filter(|period| *period > 0);
        Some(quota.saturating_mul(1000) / period.unwrap_or(CPU_PERIOD))
    };
    let limit = resources.cpu_limit_millis.or_else(of_quota);
    limit.filter(|millis| *millis > 0)
}
