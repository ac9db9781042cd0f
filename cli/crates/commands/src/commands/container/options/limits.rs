//! Options for CPU, memory and process limits, which can be changed while the container is running.

use wharfie_api_types::docker::config::HostConfig;
use wharfie_syntax::value::{parse_bytes, parse_size};

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Resources")]
pub(in crate::commands::container) struct LimitOptions {
    /// Number of CPUs
    #[arg(long, value_name = "NUM", value_parser = parse_cpus)]
    cpus: Option<u64>,
    /// Memory limit
    #[arg(short, long, value_name = "BYTES", value_parser = parse_bytes)]
    memory: Option<u64>,
    /// Memory soft limit
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    memory_reservation: Option<u64>,
    /// Swap limit equal to memory plus swap: '-1' to enable unlimited swap
    #[arg(long, value_name = "BYTES", value_parser = parse_size, allow_negative_numbers = true)]
    memory_swap: Option<i64>,
    /// Tune container pids limit (set -1 for unlimited)
    #[arg(long, value_name = "NUM", allow_negative_numbers = true)]
    pids_limit: Option<i64>,
    /// CPU shares (relative weight)
    #[arg(short, long, value_name = "NUM")]
    cpu_shares: Option<u64>,
    /// Limit CPU CFS (Completely Fair Scheduler) period
    #[arg(long, value_name = "MICROSECONDS")]
    cpu_period: Option<u64>,
    /// Limit CPU CFS (Completely Fair Scheduler) quota
    #[arg(long, value_name = "MICROSECONDS", allow_negative_numbers = true)]
    cpu_quota: Option<i64>,
    /// Limit CPU real-time period in microseconds
    #[arg(long, value_name = "MICROSECONDS")]
    cpu_rt_period: Option<u64>,
    /// Limit CPU real-time runtime in microseconds
    #[arg(long, value_name = "MICROSECONDS")]
    cpu_rt_runtime: Option<u64>,
    /// CPUs in which to allow execution (0-3, 0,1)
    #[arg(long, value_name = "CPUS")]
    cpuset_cpus: Option<String>,
    /// MEMs in which to allow execution (0-3, 0,1)
    #[arg(long, value_name = "NODES")]
    cpuset_mems: Option<String>,
    /// Block IO (relative weight), between 10 and 1000, or 0 to disable
    #[arg(long, value_name = "NUM")]
    blkio_weight: Option<u16>,
}

impl LimitOptions {
    pub(in crate::commands::container) fn apply(&self, host: &mut HostConfig) {
        host.nano_cpus = self.cpus.unwrap_or_default();
        host.memory = self.memory.unwrap_or_default();
        host.memory_reservation = self.memory_reservation.unwrap_or_default();
        host.memory_swap = self.memory_swap.unwrap_or_default();
        host.pids_limit = self.pids_limit;
        host.cpu_shares = self.cpu_shares.unwrap_or_default();
        host.cpu_period = self.cpu_period.unwrap_or_default();
        host.cpu_quota = self.cpu_quota.unwrap_or_default();
        host.cpu_realtime_period = self.cpu_rt_period.unwrap_or_default();
        host.cpu_realtime_runtime = self.cpu_rt_runtime.unwrap_or_default();
        host.cpuset_cpus = self.cpuset_cpus.clone().unwrap_or_default();
        host.cpuset_mems = self.cpuset_mems.clone().unwrap_or_default();
        host.blkio_weight = self.blkio_weight.unwrap_or_default();
    }
}

/// Parses `1.5` as billionths of a CPU.
fn parse_cpus(text: &str) -> Result<u64, String> {
    const NANO_DIGITS: usize = 9;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = format!("{whole}{fraction}")
        .bytes()
        .all(|b| b.is_ascii_digit());
    if text.is_empty() || text == "." || !is_number {
        return Err(format!("failed to parse {text} as a rational number"));
    }
    if fraction.len() > NANO_DIGITS {
        return Err("value is too precise".to_owned());
    }
    let digits = format!("{whole}{fraction:0<NANO_DIGITS$}");
    digits.parse().map_err(|_| format!("{text} is too large"))
}
