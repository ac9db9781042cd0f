//! Runs the health check of one running container, and reports changes.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::AbortHandle;
use tracing::{debug, warn};
use wharfie_model::id::ContainerId;
use wharfie_model::task::{Health, ProbeResult};
use wharfie_model::time::Timestamp;
use wharfie_node::host::Run;
use wharfie_runtime::health::{HealthCheck, HealthMonitor, HealthRecord, Probe, ProbeOutcome};
use wharfie_runtime::{ContainerError, Containers, ExecRequest};
use wharfie_sys::clock::Clock;
use wharfie_sys::durable::{self, Durability};
use wharfie_sys::if_exists;
use wharfie_sys::tasks;

use super::{LinuxHost, health_event};
use crate::connections::Listeners;

/// Docker keeps this much of a probe's output.
const MAX_OUTPUT_BYTES: u64 = 4096;
/// Timeout for reading the remaining output of a probe that has exited.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_millis(100);

impl LinuxHost {
    /// Runs the health check until aborted and sends an event for each change. Returns the initial
    /// health.
    pub(super) fn watch_health(
        &self,
        run: &Run,
        mut monitor: HealthMonitor,
        probes: Vec<ProbeResult>,
        listeners: Listeners,
    ) -> (AbortHandle, Health) {
        let (id, task) = (run.task.container.clone(), run.task.id.clone());
        let (containers, clock, events) = (
            self.drivers.containers.clone(),
            self.drivers.clock,
            self.event_tx.clone(),
        );
        let first = monitor.health();
        let mut reported = first.clone();
        let mut record = HealthRecord {
            health: first.clone(),
            probes,
        };
        let watching = tasks::spawn(async move {
            loop {
                if reported.is_paused {
                    containers.pause_changed(&id, true).await;
                    monitor.unpause(clock.now());
                } else if let Some(probe) =
                    next_probe(&containers, &id, &mut monitor, &listeners, clock).await
                {
                    record.add(probe.result(monitor.check()));
                    monitor.record_probe(probe);
                } else {
                    monitor.pause(clock.now());
                }
                let health = monitor.health();
                record.health = health.clone();
                write_record(&containers, &id, &record).await;
                if is_same(&reported, &health) {
                    continue;
                }
                reported = health.clone();
                if events.send(health_event(&id, &task, health)).await.is_err() {
                    return;
                }
            }
        });
        (watching.abort_handle(), first)
    }

    /// Returns the recorded health of an adopted container.
    pub(super) async fn last_health(&self, id: &ContainerId) -> Option<HealthRecord> {
        self.drivers.containers.health_record(id).await
    }

    /// Deletes the recorded health before a new run.
    pub(super) async fn forget_health(&self, id: &ContainerId) {
        // Usually there is no such file.
        let path = self
            .drivers
            .containers
            .directory(id)
            .join(HealthRecord::FILE);
        if let Err(error) = if_exists::found(tokio::fs::remove_file(path).await) {
            warn!(container = %id, %error, "cannot delete the health record of the last run");
        }
    }
}

/// Compares two health states, ignoring probe output, which does not warrant an event.
fn is_same(a: &Health, b: &Health) -> bool {
    a.status == b.status && a.failing_streak == b.failing_streak && a.is_paused == b.is_paused
}

/// Writes the record without fsync, since losing it costs at most one probe.
async fn write_record(containers: &Containers, id: &ContainerId, record: &HealthRecord) {
    let path = containers.directory(id).join(HealthRecord::FILE);
    let written = match serde_json::to_vec(record) {
        Ok(text) => {
            // `inspect` may read the record at any time.
            let write = move || {
                durable::replace_with(&path, Durability::Atomic, |file| file.write_all(&text))
            };
            tasks::blocking(write).await
        }
        Err(error) => Err(error.into()),
    };
    if let Err(error) = written {
        debug!(container = %id, %error, "cannot write the health record of a container");
    }
}

/// Returns the next probe that counts, or `None` as soon as the container is paused.
async fn next_probe(
    containers: &Arc<Containers>,
    id: &ContainerId,
    monitor: &mut HealthMonitor,
    listeners: &Listeners,
    clock: Clock,
) -> Option<Probe> {
    while let Some(at) = monitor.next_early_probe_at(clock.now()) {
        sleep_unless_paused(containers, id, at, clock).await?;
        // The images of PostgreSQL and MySQL first run a temporary server, which passes a check through its Unix socket.
        if listeners.may_be_ready().await {
            let probe = probe_unless_paused(containers, id, monitor, clock).await?;
            if monitor.accept_early_probe(&probe) {
                return Some(probe);
            }
        }
    }
    sleep_unless_paused(containers, id, monitor.next_probe_at(), clock).await?;
    probe_unless_paused(containers, id, monitor, clock).await
}

async fn sleep_unless_paused(
    containers: &Containers,
    id: &ContainerId,
    until: Timestamp,
    clock: Clock,
) -> Option<()> {
    tokio::select! {
        biased;
        () = containers.pause_changed(id, false) => None,
        () = tokio::time::sleep_until(clock.instant(until)) => Some(()),
    }
}

async fn probe_unless_paused(
    containers: &Arc<Containers>,
    id: &ContainerId,
    monitor: &HealthMonitor,
    clock: Clock,
) -> Option<Probe> {
    let paused = containers.pause_changed(id, false);
    let started_at = clock.now();
    let (containers, id, check) = (containers.clone(), id.clone(), monitor.check().clone());
    let mut probing = Box::pin(async move { probe(&containers, &id, &check).await });
    let (outcome, output) = tokio::select! {
        biased;
        () = paused => {
            // The probe is frozen too. Its result does not count, but its timeout must still end it.
            tasks::spawn(async move { drop(probing.await) });
            return None;
        }
        ended = &mut probing => ended,
    };
    Some(Probe {
        started_at,
        finished_at: clock.now(),
        outcome,
        output,
    })
}

async fn probe(
    containers: &Containers,
    id: &ContainerId,
    check: &HealthCheck,
) -> (ProbeOutcome, Vec<u8>) {
    let request = ExecRequest {
        args: check.args.clone(),
        ..ExecRequest::default()
    };
    let (ended, text) = run_inside(containers, id, request, Some(check.timeout)).await;
    let outcome = match ended {
        Ok(Some(code)) => ProbeOutcome::Exited(code),
        Ok(None) => ProbeOutcome::TimedOut,
        Err(error) => ProbeOutcome::NotRun(error.to_string()),
    };
    (outcome, text)
}

/// Runs a program in a container for at most `limit`. Returns its exit code (`None` if it was killed after the
/// limit) and the beginning of its output.
pub(super) async fn run_inside(
    containers: &Containers,
    id: &ContainerId,
    request: ExecRequest,
    limit: Option<Duration>,
) -> (Result<Option<i32>, ContainerError>, Vec<u8>) {
    let mut session = match containers.exec(id, request).await {
        Ok(session) => session,
        Err(error) => return (Err(error), Vec::new()),
    };
    drop(session.stdin.take());
    let (stdout, stderr) = (session.stdout.take(), session.stderr.take());
    let (mut text, mut errors) = (Vec::new(), Vec::new());
    let ended = {
        let waiting = async {
            match limit {
                Some(limit) => session.control.wait_or_kill(limit).await,
                None => session.control.wait().await.map(Some),
            }
        };
        let reading =
            async { tokio::join!(read_head(stdout, &mut text), read_head(stderr, &mut errors)) };
        tokio::pin!(waiting, reading);
        tokio::select! {
            ended = &mut waiting => {
                // A process that the program spawned may keep the pipes open forever.
                let _ = tokio::time::timeout(LAST_OUTPUT_TIMEOUT, &mut reading).await;
                ended
            }
            _ = &mut reading => waiting.await,
        }
    };
    text.extend(errors);
    (ended, text)
}

/// Reads the beginning of a stream. The rest is read and dropped, so that the program does not block.
async fn read_head(stream: Option<Box<dyn AsyncRead + Send + Unpin>>, text: &mut Vec<u8>) {
    let Some(mut stream) = stream else { return };
    if (&mut stream)
        .take(MAX_OUTPUT_BYTES)
        .read_to_end(text)
        .await
        .is_ok()
    {
        // An error only ends the output; the exit code is still valid.
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    }
}
