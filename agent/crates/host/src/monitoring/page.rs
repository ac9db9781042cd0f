//! Writes a node's metrics from what the [`exporter`](super::exporter) has collected. Does no I/O.
//!
//! Each metric is named according to Prometheus conventions, including its unit, and has a row in
//! `docs/how-to/monitoring.md`, which a test checks. Labels are user-chosen names, never IDs, so a
//! container and its replacement form one series.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::assignment::spec_of;
use scheduler::backups;
use scheduler::control_plane::{RaftProgress, RaftStatus};
use scheduler::raft::raft_id;
use scheduler::reconcile::slot;
use scheduler::state::State;
use wharfie_dns::Queries;
use wharfie_ingress::{DURATION_BOUNDS, ServiceRequests};
use wharfie_model::backup::{BackupPolicy, BackupStatus, BackupStep};
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeState};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::Service;
use wharfie_model::task::{HealthStatus, Task, TaskState};
use wharfie_model::time::Timestamp;
use wharfie_sys::time_format::unix_seconds;

use super::exposition::MetricType::{Counter, Gauge, Histogram};
use super::exposition::{Labels, PageWriter, TextFormat};
use super::host_usage::{DiskUsage, ProcessUsage};
use super::sample::{ContainerSample, Sample};

/// Buffer sizes for one container's lines and for all other lines, so that a page is written
/// without reallocation.
const BYTES_OF_CONTAINER: usize = 2048;
const BYTES_OF_OTHERS: usize = 32 * 1024;

/// Everything that a page shows.
pub(super) struct Facts<'a> {
    pub(super) node: &'a NodeId,
    pub(super) state: Arc<State>,
    pub(super) sample: Arc<Sample>,
    /// `None` on a worker.
    pub(super) raft: Option<RaftFacts>,
    /// `None` if no container needs DNS.
    pub(super) queries: Option<Queries>,
    pub(super) requests: Vec<ServiceRequests>,
    pub(super) images: ImageFacts,
    pub(super) volumes: BTreeMap<String, u64>,
    pub(super) process: ProcessUsage,
    pub(super) process_started_at: Timestamp,
    pub(super) disk: DiskUsage,
}

pub(super) struct RaftFacts {
    pub(super) status: Arc<RaftStatus>,
    pub(super) progress: RaftProgress,
}

pub(super) struct ImageFacts {
    pub(super) count: usize,
    /// Unpacked size.
    pub(super) bytes: u64,
}

pub(super) fn write(facts: &Facts<'_>, format: TextFormat) -> String {
    let containers = containers(&facts.state, facts.node, &facts.sample);
    let capacity = BYTES_OF_OTHERS + BYTES_OF_CONTAINER * containers.len();
    let mut page = PageWriter::new(format, capacity);
    write_node(&mut page, facts);
    write_containers(&mut page, &containers);
    write_usage(&mut page, &containers);
    write_storage(&mut page, facts);
    write_requests(&mut page, facts);
    if let Some(raft) = &facts.raft {
        write_raft(&mut page, &facts.state, raft);
        // Only the leader exports these, so that sums over all nodes count each service once.
        if raft.status.is_leader {
            write_cluster(&mut page, &facts.state);
            write_backups(&mut page, &facts.state);
        }
    }
    page.finish()
}

/// The container for a name. While one container replaces another and both have the name, this is
/// the newest running one.
struct Container<'a> {
    labels: Labels,
    task: &'a Task,
    memory_limit: Option<u64>,
    /// `None` if the container is not running or has only just started.
    sample: Option<&'a ContainerSample>,
}

fn containers<'a>(state: &'a State, node: &NodeId, sample: &'a Sample) -> Vec<Container<'a>> {
    let mut by_name: BTreeMap<&str, &Task> = BTreeMap::new();
    let is_running = |task: &Task| task.status.state == TaskState::Running;
    for task in state.node_tasks(node).rev() {
        let known = by_name.entry(&task.name).or_insert(task);
        if is_running(task) && !is_running(known) {
            *known = task;
        }
    }
    let container = |task: &'a Task| {
        let (stack, service) = names(state.service_of(task)?);
        let spec = spec_of(state, task)?;
        let sample = sample.containers.get(&task.container);
        Some(Container {
            labels: Labels::new([
                ("container", task.name.as_str()),
                ("stack", stack),
                ("service", service),
            ]),
            task,
            memory_limit: spec.container.resources.memory_limit,
            sample: sample.filter(|sample| sample.task.id == task.id),
        })
    };
    by_name.into_values().filter_map(container).collect()
}

fn names(service: &Service) -> (&str, &str) {
    let stack = service.stack.as_deref().unwrap_or_default();
    (stack, &service.spec.name)
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

fn write_node(page: &mut PageWriter, facts: &Facts<'_>) {
    let none = Labels::default();
    let mut write = |kind, name, help: &str, value: f64| {
        page.metric(kind, name, help);
        page.sample(&none, value);
    };
    let process = &facts.process;
    write(
        Counter,
        "process_cpu_seconds_total",
        "CPU time used by the node's process.",
        process.cpu.as_secs_f64(),
    );
    write(
        Gauge,
        "process_resident_memory_bytes",
        "Resident memory of the node's process.",
        process.resident_memory as f64,
    );
    write(
        Gauge,
        "process_virtual_memory_bytes",
        "Virtual memory size of the node's process.",
        process.virtual_memory as f64,
    );
    write(
        Gauge,
        "process_open_fds",
        "Number of open file descriptors of the node's process.",
        process.open_files as f64,
    );
    write(
        Gauge,
        "process_max_fds",
        "Maximum number of open file descriptors.",
        process.max_open_files as f64,
    );
    write(
        Gauge,
        "process_start_time_seconds",
        "Start time of the node's process, since the Unix epoch.",
        seconds(facts.process_started_at.as_nanos()),
    );
    let host = &facts.sample.host;
    write(
        Counter,
        "wharfie_host_cpu_seconds_total",
        "Time that the host's CPUs spent busy.",
        seconds(host.cpu_nanos),
    );
    write(
        Gauge,
        "wharfie_host_memory_used_bytes",
        "Memory usage of the host, excluding caches.",
        host.memory as f64,
    );
    write(
        Gauge,
        "wharfie_host_memory_capacity_bytes",
        "Total memory of the host.",
        host.memory_capacity as f64,
    );
    write(
        Gauge,
        "wharfie_data_free_bytes",
        "Free space for images, volumes and logs.",
        facts.disk.free as f64,
    );
    write(
        Gauge,
        "wharfie_data_capacity_bytes",
        "Size of the file system that holds the data root.",
        facts.disk.capacity as f64,
    );
    let version = Labels::new([("version", env!("CARGO_PKG_VERSION"))]);
    page.metric(Gauge, "wharfie_build_info", "Always 1.");
    page.sample(&version, 1);
}

fn write_containers(page: &mut PageWriter, containers: &[Container<'_>]) {
    let mut write = |kind, name, help: &str, value: &dyn Fn(&Container<'_>) -> Option<f64>| {
        page.metric(kind, name, help);
        for container in containers {
            if let Some(value) = value(container) {
                page.sample(&container.labels, value);
            }
        }
    };
    let bool = |is_true| f64::from(u8::from(is_true));
    write(
        Gauge,
        "wharfie_container_running",
        "1 if the container is running.",
        &|container| Some(bool(container.task.status.state == TaskState::Running)),
    );
    write(
        Gauge,
        "wharfie_container_healthy",
        "1 if the container is healthy.",
        &|container| {
            let health = container.task.status.health.as_ref()?;
            Some(bool(health.status == HealthStatus::Healthy))
        },
    );
    write(
        Counter,
        "wharfie_container_restarts_total",
        "Number of restarts triggered by the restart policy.",
        &|container| Some(f64::from(container.task.restarts)),
    );
    write(
        Gauge,
        "wharfie_container_start_time_seconds",
        "Time of the container's last start, since the Unix epoch.",
        &|container| {
            let started_at = container.task.status.started_at?;
            Some(seconds(started_at.as_nanos()))
        },
    );
    write(
        Gauge,
        "wharfie_container_memory_limit_bytes",
        "Memory limit of the container.",
        &|container| Some(container.memory_limit? as f64),
    );
}

fn write_usage(page: &mut PageWriter, containers: &[Container<'_>]) {
    let mut write = |kind, name, help: &str, value: &dyn Fn(&ContainerSample) -> Option<f64>| {
        page.metric(kind, name, help);
        for container in containers {
            if let Some(value) = container.sample.and_then(value) {
                page.sample(&container.labels, value);
            }
        }
    };
    write(
        Counter,
        "wharfie_container_cpu_seconds_total",
        "CPU time used by the container.",
        &|sample| Some(seconds(sample.usage.cpu_nanos)),
    );
    write(
        Counter,
        "wharfie_container_cpu_throttled_seconds_total",
        "Time that the container was throttled by its CPU limit.",
        &|sample| Some(seconds(sample.usage.throttled_nanos)),
    );
    write(
        Gauge,
        "wharfie_container_memory_bytes",
        "Memory usage of the container, excluding reclaimable cache.",
        &|sample| Some(sample.usage.memory as f64),
    );
    write(
        Gauge,
        "wharfie_container_processes",
        "Number of processes and threads in the container.",
        &|sample| Some(sample.usage.processes as f64),
    );
    write(
        Counter,
        "wharfie_container_network_received_bytes_total",
        "Bytes received by the container.",
        &|sample| Some(sample.traffic?.received as f64),
    );
    write(
        Counter,
        "wharfie_container_network_sent_bytes_total",
        "Bytes sent by the container.",
        &|sample| Some(sample.traffic?.sent as f64),
    );
    write(
        Counter,
        "wharfie_container_block_read_bytes_total",
        "Bytes read from disk by the container.",
        &|sample| Some(sample.usage.io_read as f64),
    );
    write(
        Counter,
        "wharfie_container_block_written_bytes_total",
        "Bytes written to disk by the container.",
        &|sample| Some(sample.usage.io_written as f64),
    );
}

fn write_storage(page: &mut PageWriter, facts: &Facts<'_>) {
    page.metric(Gauge, "wharfie_images", "Number of images on this node.");
    page.sample(&Labels::default(), facts.images.count);
    page.metric(
        Gauge,
        "wharfie_images_size_bytes",
        "Size of the unpacked layers of all images.",
    );
    page.sample(&Labels::default(), facts.images.bytes);
    page.metric(
        Gauge,
        "wharfie_volume_size_bytes",
        "Size of a named volume, measured at most every ten minutes.",
    );
    for (name, size) in &facts.volumes {
        page.sample(&Labels::new([("volume", name.as_str())]), size);
    }
}

fn write_requests(page: &mut PageWriter, facts: &Facts<'_>) {
    if let Some(queries) = &facts.queries {
        page.metric(
            Counter,
            "wharfie_dns_queries_total",
            "Number of DNS lookups by containers.",
        );
        let by_result = [
            ("own", queries.own),
            ("forwarded", queries.forwarded),
            ("failed", queries.failed),
        ];
        for (result, count) in by_result {
            page.sample(&Labels::new([("result", result)]), count);
        }
    }
    if facts.requests.is_empty() {
        return;
    }
    page.metric(
        Counter,
        "wharfie_ingress_requests_total",
        "Number of completed requests to the domains of services.",
    );
    for requests in &facts.requests {
        let classes = ["1xx", "2xx", "3xx", "4xx", "5xx"];
        for (class, count) in classes.into_iter().zip(requests.by_status) {
            let labels = Labels::new([
                ("stack", &*requests.stack),
                ("service", &*requests.service),
                ("route", &*requests.route),
                ("code", class),
            ]);
            page.sample(&labels, count);
        }
    }
    page.metric(
        Histogram,
        "wharfie_ingress_request_duration_seconds",
        "Time from the request headers to the end of the response.",
    );
    for requests in &facts.requests {
        let names = [
            ("stack", &*requests.stack),
            ("service", &*requests.service),
            ("route", &*requests.route),
        ];
        let (labels, counts) = (Labels::new(names), &requests.by_duration);
        page.histogram(&labels, &DURATION_BOUNDS, counts, requests.seconds);
    }
}

fn write_raft(page: &mut PageWriter, state: &State, raft: &RaftFacts) {
    let RaftFacts { status, progress } = raft;
    let none = Labels::default();
    let mut write = |name, help: &str, value: u64| {
        page.metric(Gauge, name, help);
        page.sample(&none, value);
    };
    write(
        "wharfie_raft_term",
        "Current Raft term: the number of elections known to the managers.",
        status.term,
    );
    write(
        "wharfie_raft_commit_index",
        "Index of the last log entry stored by a majority of the managers.",
        progress.committed,
    );
    write(
        "wharfie_raft_leader",
        "1 if this manager is the leader.",
        u64::from(status.is_leader),
    );
    write(
        "wharfie_raft_has_leader",
        "1 if this manager knows of a leader; 0 means that the quorum is lost.",
        u64::from(status.leader.is_some()),
    );
    if !status.is_leader {
        return;
    }
    page.metric(
        Gauge,
        "wharfie_raft_peer_lag_entries",
        "Number of log entries that another manager has not acknowledged yet.",
    );
    for (name, lag) in by_host_name(state, |node| progress.lag.get(&raft_id(&node.id)).copied()) {
        page.sample(&Labels::new([("node", name)]), lag);
    }
}

/// Returns a value for each node, taking the highest among nodes with the same hostname.
fn by_host_name(state: &State, value: impl Fn(&Node) -> Option<u64>) -> BTreeMap<&str, u64> {
    let mut values = BTreeMap::new();
    for node in state.nodes.values() {
        if let Some(value) = value(node) {
            let known = values.entry(node.name()).or_insert(value);
            *known = value.max(*known);
        }
    }
    values
}

fn write_cluster(page: &mut PageWriter, state: &State) {
    page.metric(
        Gauge,
        "wharfie_node_down",
        "1 if the node is not responding.",
    );
    let is_down = |node: &Node| Some(u64::from(node.state() != NodeState::Ready));
    for (name, is_down) in by_host_name(state, is_down) {
        page.sample(&Labels::new([("node", name)]), is_down);
    }
    let is_shown = |service: &&Arc<Service>| {
        service.removal.is_none() && !service.is_standalone() && !service.is_job()
    };
    let services: Vec<(Labels, &Service)> = (state.services.values().filter(is_shown))
        .map(|service| {
            let (stack, name) = names(service);
            let labels = Labels::new([("stack", stack), ("service", name)]);
            (labels, service.as_ref())
        })
        .collect();
    let mut write = |name, help: &str, value: &dyn Fn(&Service) -> usize| {
        page.metric(Gauge, name, help);
        for (labels, service) in &services {
            page.sample(labels, value(service));
        }
    };
    write(
        "wharfie_service_replicas_wanted",
        "Desired number of containers of the service.",
        &|service| slot::active(state, service).len(),
    );
    write(
        "wharfie_service_replicas_running",
        "Number of containers that are running, and healthy if they have a health check.",
        &|service| {
            let tasks = state.service_tasks(&service.id);
            let known = tasks.filter(|task| !state.is_status_stale(task));
            known.filter(|task| slot::is_serving(task)).count()
        },
    );
    write(
        "wharfie_service_rollout_in_progress",
        "1 while containers are being replaced with another version.",
        &|service| {
            let is_replacing = matches!(
                service.rollout.phase,
                RolloutPhase::Updating | RolloutPhase::RollingBack
            );
            usize::from(is_replacing)
        },
    );
    write(
        "wharfie_service_rollout_paused",
        "1 if an update has stopped before completion and is waiting for a decision.",
        &|service| usize::from(service.rollout.is_paused()),
    );
}

fn write_backups(page: &mut PageWriter, state: &State) {
    let scheduled = backups::scheduled(state);
    let mut write = |name, help: &str, value: fn(&BackupPolicy, &BackupStatus) -> u64| {
        page.metric(Gauge, name, help);
        for (volume, (policy, status)) in &scheduled {
            page.sample(&Labels::new([("volume", volume)]), value(policy, status));
        }
    };
    write(
        "wharfie_backup_last_success_timestamp_seconds",
        "Time of the data in the latest snapshot, or 0.",
        |_, status| status.latest.as_ref().map_or(0, |it| unix_seconds(it.at)),
    );
    write(
        "wharfie_backup_last_verified_timestamp_seconds",
        "Time of the last successful trial restore, or 0.",
        |_, status| status.verified.as_ref().map_or(0, |it| unix_seconds(it.at)),
    );
    write(
        "wharfie_backup_interval_seconds",
        "Configured time between two snapshots.",
        |policy, _| policy.every.as_secs(),
    );
    write(
        "wharfie_backup_failed",
        "1 if the last snapshot, trial restore or prune has failed.",
        |_, status| {
            status
                .errors
                .keys()
                .any(|step| *step != BackupStep::Restore)
                .into()
        },
    );
}

#[cfg(test)]
mod tests;
