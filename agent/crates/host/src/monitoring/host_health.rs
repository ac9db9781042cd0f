//! Checks the disks, the memory, the network and the plugins of this host, and reports problems to the leader.
//!
//! ```text
//! healthy ──less than the threshold is free──► under pressure ──twice the threshold is free──► healthy
//! ```
//!
//! Each report carries the host's date, from which the leader computes the clock offset.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::statvfs::{FsFlags, statvfs};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use wharfie_model::node_health::{DiskPressure, DiskProblem, HostProblems};
use wharfie_model::task_report::{HealthReport, Report};
use wharfie_network::{ConnectionQueue, Networks};
use wharfie_node::{HostShutdown, ManagerLink, SessionReport};
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use super::host_usage::HostUsage;
use crate::plugins::Plugins;
use crate::serving::ServingProblems;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Reporting interval when the problems are unchanged. This host's or the leader's clock may have
/// been changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(20);

/// A threshold is this fraction of the capacity (5%), capped at one of the following amounts.
const CAPACITY_DIVISOR: u64 = 20;
const DISK_THRESHOLD_BYTES: u64 = 1 << 30;
const DISK_THRESHOLD_INODES: u64 = 10_000;
/// The kubelet's default for `memory.available`.
const MEMORY_THRESHOLD_BYTES: u64 = 100 << 20;

/// The inputs to the checks, and their channel endpoints.
pub struct HealthChecks {
    /// Directories that new containers need room in. They may be on different file systems.
    pub directories: Arc<[PathBuf]>,
    pub networks: Arc<Networks>,
    pub plugins: Arc<Plugins>,
    pub serving_rx: watch::Receiver<ServingProblems>,
    pub host_shutdown: HostShutdown,
    pub manager_link_rx: watch::Receiver<ManagerLink>,
    pub report_tx: mpsc::Sender<SessionReport>,
}

/// Returns the node directories to check.
pub fn directories(data_root: &Path, exec_root: &Path) -> Arc<[PathBuf]> {
    let below = ["containers", "images", "volumes"].map(|name| data_root.join(name));
    let roots = [data_root.to_owned(), exec_root.to_owned()];
    roots.into_iter().chain(below).collect()
}

/// Checks the host until the session has ended for good.
pub async fn run(mut checks: HealthChecks) {
    let mut problems = HostProblems::default();
    let queue_error = ConnectionQueue::probe().await.err();
    let queue_error = queue_error.map(|error| ErrorChain(&error).to_string());
    let mut reported = None;
    let mut report_due = Instant::now();
    loop {
        let (directories, before) = (checks.directories.clone(), problems.clone());
        if let Ok(measured) = tasks::spawn_blocking(move || measure(&directories, &before)).await {
            problems = measured;
        }
        let serving = checks.serving_rx.borrow().clone();
        problems = HostProblems {
            unpublished_ports: checks.networks.unpublished_ports(),
            blocked_ports: checks.networks.blocked_ports(),
            forwarding: checks.networks.forwarding_problems(),
            ingress: serving.ingress,
            failing_routes: serving.failing_routes,
            unreachable_tasks: serving.unreachable_tasks,
            second_servers: serving.second_servers,
            failed_plugins: checks.plugins.failures(),
            queue_error: queue_error.clone(),
            ..problems
        };
        let link = *checks.manager_link_rx.borrow_and_update();
        let is_shutting_down = checks.host_shutdown.handing_over.is_cancelled();
        if let ManagerLink::Connected { session } = link {
            let current = Some((session, problems.clone(), is_shutting_down));
            if reported != current || report_due <= Instant::now() {
                let report = report(session, problems.clone(), is_shutting_down);
                if checks.report_tx.send(report).await.is_err() {
                    return;
                }
                (reported, report_due) = (current, Instant::now() + REPORT_INTERVAL);
            }
        }
        tokio::select! {
            () = sleep(CHECK_INTERVAL) => {}
            () = checks.host_shutdown.handing_over.cancelled(), if !is_shutting_down => {}
            Ok(()) = checks.manager_link_rx.changed() => {}
        }
    }
}

fn report(session: u64, problems: HostProblems, is_shutting_down: bool) -> SessionReport {
    let sent_at = wall_time();
    let report = Report {
        health: Some(HealthReport {
            problems,
            sent_at,
            is_shutting_down,
        }),
        ..Report::default()
    };
    SessionReport { session, report }
}

fn measure(directories: &[PathBuf], before: &HostProblems) -> HostProblems {
    let usage = HostUsage::read();
    let memory = Supply {
        free: usage.memory_capacity - usage.memory,
        capacity: usage.memory_capacity,
    };
    let mut directories = directories.iter();
    HostProblems {
        disk: directories.find_map(|directory| disk_pressure(directory, before.disk.is_some())),
        memory_below: memory.shortage(MEMORY_THRESHOLD_BYTES, before.memory_below.is_some()),
        ..HostProblems::default()
    }
}

/// Checks a directory for disk pressure. Also returns `None` for a directory that does not exist
/// yet, since it will be on its parent's file system.
fn disk_pressure(directory: &Path, was_short: bool) -> Option<DiskPressure> {
    let status = statvfs(directory).ok()?;
    let bytes = Supply {
        free: (status.blocks_available()).saturating_mul(status.fragment_size()),
        capacity: status.blocks().saturating_mul(status.fragment_size()),
    };
    let inodes = Supply {
        free: status.files_available(),
        capacity: status.files(),
    };
    let cause = if status.flags().contains(FsFlags::ST_RDONLY) {
        DiskProblem::ReadOnly
    } else if let Some(bytes) = bytes.shortage(DISK_THRESHOLD_BYTES, was_short) {
        DiskProblem::BytesBelow(bytes)
    } else {
        DiskProblem::InodesBelow(inodes.shortage(DISK_THRESHOLD_INODES, was_short)?)
    };
    let path = directory.display().to_string();
    Some(DiskPressure { path, cause })
}

/// A resource of the host. A capacity of zero is unlimited, as with the inodes of btrfs.
#[derive(Clone, Copy)]
struct Supply {
    free: u64,
    capacity: u64,
}

impl Supply {
    /// If the resource is short, returns the free amount at which the shortage ends.
    fn shortage(self, max_threshold: u64, was_short: bool) -> Option<u64> {
        let threshold = max_threshold.min(self.capacity / CAPACITY_DIVISOR);
        let recovered = 2 * threshold;
        let needed = if was_short { recovered } else { threshold };
        (self.free < needed).then_some(recovered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_begins_at_the_threshold_and_ends_at_twice_the_threshold() {
        let shortage =
            |free, capacity, was_short| Supply { free, capacity }.shortage(10, was_short);
        assert_eq!(shortage(10, 1000, false), None);
        assert_eq!(shortage(9, 1000, false), Some(20));
        assert_eq!(shortage(19, 1000, true), Some(20));
        assert_eq!(shortage(20, 1000, true), None);
        assert_eq!(shortage(5, 100, false), None);
        assert_eq!(shortage(4, 100, false), Some(10));
        assert_eq!(shortage(0, 0, false), None);
    }
}
