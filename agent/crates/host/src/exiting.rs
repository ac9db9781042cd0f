//! Reports that a new container's process is exiting, before its exit code is known.
//!
//! An exit waits for the disk twice: unmounting the container's overlay syncs the host's file system,
//! and the shim syncs the exit code. On a busy disk that takes seconds, in which a crashed version
//! would pass its monitoring period and replace the good one. The kernel announces nothing before
//! that, but the process has already left its namespaces.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use wharfie_model::assignment::AssignedTask;
use wharfie_node::host::HostEvent;
use wharfie_sys::tasks;

use super::{LinuxHost, has_namespaces};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Covers the monitoring period of all but the slowest containers, and leaves an idle host idle.
const WATCH_TIME: Duration = Duration::from_secs(60);

impl LinuxHost {
    /// Watches a container that has just started, if it may take over from another one.
    pub(super) fn watch_for_exit(&self, task: &AssignedTask, pid: u32) {
        if task.is_standalone || task.replaces.is_none() && task.restarts == 0 {
            return;
        }
        let (container, task) = (task.container.clone(), task.id.clone());
        let (event_tx, clock) = (self.event_tx.clone(), self.drivers.clock);
        tasks::spawn(async move {
            let deadline = Instant::now() + WATCH_TIME;
            while has_namespaces(pid) || has_other_threads(pid) {
                if Instant::now() >= deadline {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
            let at = clock.date();
            // The receiver lives as long as the process.
            let _ = (event_tx.send(HostEvent::Exiting {
                container,
                task,
                at,
            }))
            .await;
        });
    }

    /// Reports at once if a container's process is exiting. A caller that has noticed it before the watcher would otherwise
    /// let the container count as ready for a moment.
    pub(super) async fn report_if_exiting(&self, task: &AssignedTask, pid: u32) {
        if has_namespaces(pid) || has_other_threads(pid) {
            return;
        }
        let event = HostEvent::Exiting {
            container: task.container.clone(),
            task: task.id.clone(),
            at: self.drivers.clock.date(),
        };
        // The receiver lives as long as the process.
        let _ = self.event_tx.send(event).await;
        // The node takes events and the results of operations in any order.
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether only the main thread has ended, as after pthread_exit(3).
fn has_other_threads(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"));
    let mut threads = threads.into_iter().flatten().flatten();
    threads.any(|thread| thread.path().join("ns/net").exists())
}
