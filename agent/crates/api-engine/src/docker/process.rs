//! The processes of a container and its resource usage: `top`, `stats`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use wharfie_api_types::docker::config::Empty;
use wharfie_api_types::docker::container::TopResponse;
use wharfie_api_types::docker::stats::{
    BlkioEntry, BlkioStats, CpuStats, CpuUsage, InterfaceStats, MemoryStats, PidsStats,
    StatsResponse, ThrottlingData,
};
use wharfie_model::id::ContainerId;
use wharfie_runtime::{ContainerError, Stats};
use wharfie_sys::clock::wall_time;
use wharfie_sys::proc::cpu::CpuTime;
use wharfie_sys::proc::interface_counters::{self, InterfaceCounters};
use wharfie_sys::proc::memory::HostMemory;
use wharfie_sys::proc::process::if_running;
use wharfie_sys::tasks;
use wharfie_sys::time_format;

use super::lookup::{self, ContainerRef};
use crate::Context;
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

/// Docker's interval between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// `GET /containers/{id}/top?ps_args=`
pub async fn top(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let container = running_container(context, id)?;
    let pids: Vec<String> = context
        .containers
        .pids(&container.id)
        .await?
        .iter()
        .map(u32::to_string)
        .collect();
    let arguments = request.params.get("ps_args").unwrap_or("-ef");
    let ps = async |more: &[&str]| {
        let mut command = tokio::process::Command::new("ps");
        let output = command
            .args(arguments.split_whitespace())
            .args(more)
            .output();
        output
            .await
            .map_err(|error| EngineError::Internal(format!("cannot run ps: {error}")))
    };
    // Without the PIDs, `-o` shows only this user's processes. Some options cannot be combined with
    // a PID list.
    let mut output = ps(&["-q", &pids.join(",")]).await?;
    if !output.status.success() {
        output = ps(&[]).await?;
    }
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        return Err(bad_request(format!("ps: {}", text.trim())));
    }
    let table = table(&String::from_utf8_lossy(&output.stdout), &pids)?;
    (context.events).container(&context.state(), &container, "top");
    response::json(&Sorted(table))
}

/// Selects the rows of the container's processes from the output of `ps`.
fn table(text: &str, pids: &[String]) -> Result<TopResponse, EngineError> {
    let mut lines = text.lines();
    let titles: Vec<&str> = lines
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .collect();
    let pid_column = titles
        .iter()
        .position(|title| *title == "PID")
        .ok_or_else(|| EngineError::Internal("Couldn't find PID field in ps output".into()))?;
    let row = |line: &str| -> Option<Vec<String>> {
        let mut cells: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        if !pids.contains(cells.get(pid_column)?) {
            return None;
        }
        // The last column is the command, which contains spaces.
        let command = cells.split_off(titles.len().saturating_sub(1).min(cells.len()));
        cells.push(command.join(" "));
        Some(cells)
    };
    Ok(TopResponse {
        processes: lines.filter_map(row).collect(),
        titles: titles.into_iter().map(str::to_owned).collect(),
    })
}

pub(super) fn running_container(context: &Context, id: &str) -> Result<ContainerRef, EngineError> {
    let container = lookup::container(&context.state(), id)?;
    match container.task.status.pid {
        Some(_) if !container.task.status.state.is_terminal() => Ok(container),
        _ => Err(EngineError::NotRunning(container.id.to_string())),
    }
}

/// Statistics at one point in time. The default value represents a container that is not running.
#[derive(Clone, Default)]
struct Sample {
    /// Empty for the default.
    at: String,
    stats: Stats,
    system_nanos: u64,
    networks: Option<BTreeMap<String, InterfaceStats>>,
}

/// `GET /containers/{id}/stats?stream=&one-shot=`
pub async fn stats(context: Arc<Context>, request: &ApiRequest, id: &str) -> ApiResult {
    let container = lookup::container(&context.state(), id)?;
    let (body_tx, response) = response::stream("application/json");
    let is_stream = request.params.flag_or_true("stream");
    let is_one_shot = request.params.flag("one-shot");
    let mut before = sample(&context, &container.id).await?;
    tasks::spawn(async move {
        if is_stream || is_one_shot {
            let first = Sorted(describe(&container, &before, &Sample::default()));
            if body_tx.send(response::json_line(&first)).await.is_err() || !is_stream {
                return;
            }
        }
        loop {
            tokio::select! {
                () = tokio::time::sleep(SAMPLE_INTERVAL) => {}
                () = body_tx.closed() => return,
            }
            let Some(container) = lookup::container(&context.state(), container.id.as_str()).ok()
            else {
                return;
            };
            let now = match sample(&context, &container.id).await {
                Ok(now) => now,
                Err(error) => {
                    tracing::warn!(container = %container.id, %error, "ending a stream of statistics");
                    return;
                }
            };
            let body = Sorted(describe(&container, &now, &before));
            if body_tx.send(response::json_line(&body)).await.is_err() || !is_stream {
                return;
            }
            before = now;
        }
    });
    Ok(response)
}

async fn sample(context: &Context, id: &ContainerId) -> Result<Sample, EngineError> {
    let stats = match context.containers.stats(id).await {
        // Docker returns zeros for a container that is not running.
        Err(ContainerError::NotRunning { .. } | ContainerError::Unknown { .. }) => {
            return Ok(Sample::default());
        }
        stats => stats?,
    };
    let unreadable =
        |path: &str, error| EngineError::Internal(format!("cannot read {path}: {error}"));
    let pid = context
        .state()
        .container(id)
        .and_then(|task| task.status.pid);
    let networks = match pid {
        Some(pid) => {
            let path = format!("/proc/{pid}/net/dev");
            let table = if_running(tokio::fs::read(&path).await);
            let table = table.map_err(|error| unreadable(&path, error))?;
            interfaces(&String::from_utf8_lossy(&table.unwrap_or_default()))
        }
        None => BTreeMap::new(),
    };
    let cpu = tasks::blocking(CpuTime::read).await;
    let cpu = cpu.map_err(|error| unreadable("/proc/stat", error))?;
    Ok(Sample {
        at: time_format::rfc3339(wall_time()),
        stats,
        system_nanos: cpu.total_nanos,
        networks: Some(networks),
    })
}

/// Returns the counters of every interface except loopback, from `/proc/PID/net/dev`.
fn interfaces(text: &str) -> BTreeMap<String, InterfaceStats> {
    let interfaces = interface_counters::parse(text).map(|(name, counters)| {
        let InterfaceCounters { received, sent } = counters;
        let counters = InterfaceStats {
            rx_bytes: received.bytes,
            rx_packets: received.packets,
            rx_errors: received.errors,
            rx_dropped: received.dropped,
            tx_bytes: sent.bytes,
            tx_packets: sent.packets,
            tx_errors: sent.errors,
            tx_dropped: sent.dropped,
        };
        (name.to_owned(), counters)
    });
    interfaces.collect()
}

fn describe(container: &ContainerRef, now: &Sample, before: &Sample) -> StatsResponse {
    let stats = &now.stats;
    let time = |at: &str| {
        if at.is_empty() {
            time_format::NEVER.to_owned()
        } else {
            at.to_owned()
        }
    };
    let bytes = |op: &str, value: u64| BlkioEntry {
        op: op.to_owned(),
        value,
        ..BlkioEntry::default()
    };
    let transferred = vec![
        bytes("read", stats.io_read),
        bytes("write", stats.io_written),
    ];
    StatsResponse {
        id: container.id.to_string(),
        name: format!("/{}", container.task.name),
        read: time(&now.at),
        preread: time(&before.at),
        os_type: "linux".into(),
        cpu_stats: cpu(now),
        precpu_stats: cpu(before),
        memory_stats: memory(stats),
        pids_stats: PidsStats {
            current: stats.pids,
            limit: stats.pids_limit,
        },
        blkio_stats: BlkioStats {
            io_service_bytes_recursive: Some(transferred),
            ..BlkioStats::default()
        },
        networks: now.networks.clone(),
        num_procs: 0,
        storage_stats: Empty {},
    }
}

fn cpu(sample: &Sample) -> CpuStats {
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let throttling = sample.stats.throttling;
    CpuStats {
        cpu_usage: CpuUsage {
            total_usage: sample.stats.cpu_nanos,
            usage_in_kernelmode: sample.stats.cpu_system_nanos,
            usage_in_usermode: sample.stats.cpu_user_nanos,
            percpu_usage: sample.stats.cpu_nanos_each.clone(),
        },
        system_cpu_usage: sample.system_nanos,
        online_cpus: u32::try_from(cpus).unwrap_or(u32::MAX),
        throttling_data: ThrottlingData {
            periods: throttling.periods,
            throttled_periods: throttling.throttled_periods,
            throttled_time: throttling.throttled_nanos,
        },
    }
}

/// Returns the memory statistics. The docker CLI subtracts the inactive page cache, which it looks
/// up by its cgroup v1 or v2 name.
fn memory(stats: &Stats) -> MemoryStats {
    let limit = stats.memory_limit.unwrap_or_else(host_memory);
    let mut details = stats.memory_details.clone();
    for name in ["inactive_file", "total_inactive_file"] {
        details
            .entry(name.to_owned())
            .or_insert(stats.memory_inactive_file);
    }
    MemoryStats {
        usage: stats.memory,
        max_usage: stats.memory_max,
        limit,
        stats: details,
    }
}

/// Returns this host's memory in bytes.
fn host_memory() -> u64 {
    HostMemory::read().map_or(0, |memory| memory.total)
}
