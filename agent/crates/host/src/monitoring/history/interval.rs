//! Resource usage between two samples, as a JSON line. Does no I/O.
//!
//! ```text
//! {"at":1766278390,"seconds":60,"host":[1210,3865470566],"containers":[["shop","web","shop-web-1",[12,8388608,0,0,0,0]]]}
//! ```

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use wharfie_api_types::x::history::ResourceUse;
use wharfie_network::ContainerTraffic;
use wharfie_runtime::Usage;
use wharfie_sys::time_format::unix_seconds;

use crate::monitoring::host_usage::HostUsage;
use crate::monitoring::sample::{ContainerSample, Sample};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Interval<'a> {
    /// The end of the interval, in seconds since the epoch.
    pub(super) at: u64,
    pub(super) seconds: u64,
    /// Thousandths of a CPU, and bytes of memory.
    pub(super) host: (u64, u64),
    #[serde(borrow)]
    pub(super) containers: Vec<ContainerInterval<'a>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ContainerInterval<'a>(
    /// The stack; empty without one.
    #[serde(borrow)]
    pub(super) Cow<'a, str>,
    /// The service.
    #[serde(borrow)]
    pub(super) Cow<'a, str>,
    /// The container.
    #[serde(borrow)]
    pub(super) Cow<'a, str>,
    pub(super) ResourceUse,
);

/// Counters of a container since its start.
struct Counters {
    usage: Usage,
    traffic: ContainerTraffic,
}

impl Counters {
    fn of(sample: &ContainerSample) -> Self {
        Self {
            usage: sample.usage,
            traffic: sample.traffic.unwrap_or_default(),
        }
    }
}

impl<'a> Interval<'a> {
    pub(super) fn between(before: &Sample, after: &'a Sample) -> Self {
        let nanos = after
            .taken
            .saturating_duration_since(before.taken)
            .as_nanos();
        let nanos = u64::try_from(nanos).unwrap_or(u64::MAX).max(1);
        let cpu_millis = |used: u64| {
            let millis = u128::from(used) * 1000 / u128::from(nanos);
            u64::try_from(millis).unwrap_or(u64::MAX)
        };
        let containers = after.containers.values().filter_map(|container| {
            let start = start_of_interval(before, container)?;
            let end = Counters::of(container);
            let usage = ResourceUse {
                cpu_millis: cpu_millis(end.usage.cpu_nanos.saturating_sub(start.usage.cpu_nanos)),
                memory: end.usage.memory,
                received: (end.traffic.received).saturating_sub(start.traffic.received),
                sent: end.traffic.sent.saturating_sub(start.traffic.sent),
                read: end.usage.io_read.saturating_sub(start.usage.io_read),
                written: (end.usage.io_written).saturating_sub(start.usage.io_written),
            };
            let service = &container.service;
            Some(ContainerInterval(
                service.stack.as_deref().unwrap_or_default().into(),
                service.spec.name.as_str().into(),
                container.task.name.as_str().into(),
                usage,
            ))
        });
        let HostUsage {
            cpu_nanos, memory, ..
        } = after.host;
        let host_cpu = cpu_nanos.saturating_sub(before.host.cpu_nanos);
        Self {
            at: unix_seconds(after.at),
            seconds: nanos.div_ceil(1_000_000_000),
            host: (cpu_millis(host_cpu), memory),
            containers: containers.collect(),
        }
    }
}

/// Returns a container's counters at the start of the interval, or zeros if it has started since.
/// Returns `None` if they are unknown, such as after a node restart.
fn start_of_interval(before: &Sample, container: &ContainerSample) -> Option<Counters> {
    let task = &container.task;
    let known = before.containers.get(&task.container);
    if let Some(known) = known.filter(|known| known.task.id == task.id) {
        return Some(Counters::of(known));
    }
    let has_started_since = task
        .status
        .started_at
        .is_some_and(|start| start >= before.at);
    has_started_since.then(|| Counters {
        usage: Usage::default(),
        traffic: ContainerTraffic::default(),
    })
}
