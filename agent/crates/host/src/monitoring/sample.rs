//! The result of one measurement of this node and its containers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use wharfie_model::id::ContainerId;
use wharfie_model::service::Service;
use wharfie_model::task::Task;
use wharfie_model::time::Timestamp;
use wharfie_network::ContainerTraffic;
use wharfie_runtime::Usage;

use super::host_usage::HostUsage;

/// This node's resource usage at one point in time.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Timestamp,
    /// Monotonic time for computing durations, since the system clock may be changed.
    pub(super) taken: Instant,
    pub(super) host: HostUsage,
    /// The running containers.
    pub(super) containers: BTreeMap<ContainerId, ContainerSample>,
}

#[derive(Clone, Debug)]
pub(super) struct ContainerSample {
    pub(super) task: Arc<Task>,
    pub(super) service: Arc<Service>,
    pub(super) usage: Usage,
    /// `None` if the container has no interfaces of its own.
    pub(super) traffic: Option<ContainerTraffic>,
}
