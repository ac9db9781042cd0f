//! Formats the counters of `GET /containers/{id}/stats` as Docker does.
//!
//! Source: docker/cli `cli/command/container/stats_helpers.go`.

use wharfie_api_types::docker::stats::{InterfaceStats, StatsResponse};
use wharfie_output::{binary_size, decimal_size};

/// The table's columns, formatted as strings.
pub(super) struct Usage {
    /// Percentage of one CPU, such as `12.34%`. Two busy CPUs are 200%.
    pub(super) cpu: String,
    /// `1.5MiB / 64MiB`
    pub(super) memory: String,
    pub(super) memory_share: String,
    /// Received and sent bytes: `1.2kB / 0B`.
    pub(super) network: String,
    /// Read and written bytes.
    pub(super) blocks: String,
    pub(super) processes: u64,
}

impl Usage {
    pub(super) fn of(stats: &StatsResponse) -> Self {
        let memory = &stats.memory_stats;
        // Docker does not count the inactive page cache as used; the key depends on the cgroup version.
        let cache = ["total_inactive_file", "inactive_file"]
            .iter()
            .find_map(|key| memory.stats.get(*key));
        let used = memory.usage.saturating_sub(cache.copied().unwrap_or(0));
        let interfaces = || {
            stats
                .networks
                .iter()
                .flatten()
                .map(|(_, interface)| interface)
        };
        let sum = |bytes: fn(&InterfaceStats) -> u64| interfaces().map(bytes).sum();
        let entries = stats
            .blkio_stats
            .io_service_bytes_recursive
            .as_deref()
            .unwrap_or_default();
        let total = |op: &str| {
            entries
                .iter()
                .filter(|entry| entry.op.eq_ignore_ascii_case(op))
                .map(|entry| entry.value)
                .sum()
        };
        let pair = |a: u64, b: u64| format!("{} / {}", decimal_size(a), decimal_size(b));
        Self {
            cpu: percent(cpu_share(stats)),
            memory: format!("{} / {}", binary_size(used), binary_size(memory.limit)),
            memory_share: percent(share(used, memory.limit)),
            network: pair(
                sum(|interface| interface.rx_bytes),
                sum(|interface| interface.tx_bytes),
            ),
            blocks: pair(total("read"), total("write")),
            processes: stats.pids_stats.current,
        }
    }
}

/// Returns the share of total CPU time since the previous sample, multiplied by the number of CPUs.
fn cpu_share(stats: &StatsResponse) -> f64 {
    let (now, before) = (&stats.cpu_stats, &stats.precpu_stats);
    let used = now
        .cpu_usage
        .total_usage
        .saturating_sub(before.cpu_usage.total_usage);
    let all = now.system_cpu_usage.saturating_sub(before.system_cpu_usage);
    share(used, all) * f64::from(now.online_cpus)
}

#[expect(clippy::cast_precision_loss, reason = "two digits are shown")]
fn share(part: u64, whole: u64) -> f64 {
    match whole {
        0 => 0.0,
        whole => part as f64 / whole as f64,
    }
}

pub(super) fn percent(share: f64) -> String {
    format!("{:.2}%", share * 100.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(answer: serde_json::Value, expected: &str) {
        let usage = Usage::of(&serde_json::from_value(answer).unwrap());
        let Usage {
            cpu,
            memory,
            memory_share,
            network,
            blocks,
            processes,
        } = usage;
        assert_eq!(
            format!("{cpu} {memory} {memory_share} {network} {blocks} {processes}"),
            expected
        );
    }

    #[test]
    fn sums_cpus_and_interfaces_and_excludes_the_cache() {
        check(
            json!({
                "cpu_stats": {"cpu_usage": {"total_usage": 3_000}, "system_cpu_usage": 20_000, "online_cpus": 2},
                "precpu_stats": {"cpu_usage": {"total_usage": 1_000}, "system_cpu_usage": 12_000},
                "memory_stats": {"usage": 3 << 20, "limit": 64 << 20, "stats": {"inactive_file": 1 << 20}},
                "pids_stats": {"current": 4},
                "blkio_stats": {"io_service_bytes_recursive": [{"op": "read", "value": 4096}, {"op": "Write", "value": 5}]},
                "networks": {"eth0": {"rx_bytes": 1000, "tx_bytes": 1}, "eth1": {"rx_bytes": 500, "tx_bytes": 0}},
            }),
            "50.00% 2MiB / 64MiB 3.12% 1.5kB / 1B 4.1kB / 5B 4",
        );
    }

    #[test]
    fn a_stopped_container_has_zeros() {
        check(
            json!({"blkio_stats": {"io_service_bytes_recursive": null}, "networks": null}),
            "0.00% 0B / 0B 0.00% 0B / 0B 0B / 0B 0",
        );
    }
}
