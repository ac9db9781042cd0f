//! Derives a container's health from its probe results, and schedules the next probe.
//!
//! ```text
//! Starting ──success──► Healthy ◄──success── Unhealthy
//!     └───`retries` failures in a row───────────▲
//! ```
//!
//! Failures do not count while the container is `Starting` and within its start period. The first
//! success ends both. The caller runs the probes, and this module only sees their results and
//! times.
//!
//! Between the scheduled probes, a `Starting` container may get *early probes*, of which only a success counts.
//!
//! Source: moby `daemon/health.go`.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wharfie_model::task::{Health, HealthStatus, ProbeResult};
use wharfie_model::time::Timestamp;

/// Number of probes kept for `inspect`, as in Docker.
const MAX_KEPT_PROBES: usize = 5;

/// Maximum length of probe output that is kept, as in Docker.
pub(crate) const MAX_PROBE_OUTPUT_BYTES: usize = 4096;

const MIN_EARLY_INTERVAL: Duration = Duration::from_millis(50);
const MAX_EARLY_INTERVAL: Duration = Duration::from_secs(5);

/// A health check with a value for each setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    /// The program to run, and its arguments.
    pub args: Vec<String>,
    /// Time from the end of one probe to the start of the next.
    pub interval: Duration,
    /// Time after which a probe is killed and counts as failed.
    pub timeout: Duration,
    /// Number of consecutive failures that make the container unhealthy.
    pub retries: u32,
    /// Time after the start in which failures do not count.
    pub start_period: Duration,
    /// Replaces `interval` during the start period.
    pub start_interval: Duration,
    /// False if the user has chosen the interval for the start.
    pub allows_early_probes: bool,
}

/// A finished probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub started_at: Timestamp,
    pub finished_at: Timestamp,
    pub outcome: ProbeOutcome,
    /// Standard output and standard error; the first 4 KiB are kept.
    pub output: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The probe exited with this code. 0 is success.
    Exited(i32),
    TimedOut,
    /// The program could not be started, with the reason.
    NotRun(String),
}

/// The health stored in the container's directory, so that a restarted agent continues from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthRecord {
    pub health: Health,
    /// The last five probes, oldest first.
    pub probes: Vec<ProbeResult>,
}

impl HealthRecord {
    /// The file's name in the container's directory.
    pub const FILE: &str = "health.json";

    pub fn add(&mut self, result: ProbeResult) {
        if self.probes.len() >= MAX_KEPT_PROBES {
            self.probes.remove(0);
        }
        self.probes.push(result);
    }
}

/// Tracks the health of one run of a container.
#[derive(Clone, Debug)]
pub struct HealthMonitor {
    check: HealthCheck,
    started_at: Timestamp,
    status: HealthStatus,
    failing_streak: u32,
    recent: VecDeque<Probe>,
    paused_at: Option<Timestamp>,
    healthy_after: Option<Duration>,
    was_healthy: bool,
}

impl HealthMonitor {
    /// Creates a monitor for a container that was started at `started_at`.
    pub fn new(check: HealthCheck, started_at: Timestamp) -> Self {
        let status = HealthStatus::Starting;
        Self {
            check,
            started_at,
            status,
            failing_streak: 0,
            recent: VecDeque::new(),
            paused_at: None,
            healthy_after: None,
            was_healthy: false,
        }
    }

    /// Continues from the health that an earlier agent stored, so that an agent restart does not reset it.
    #[must_use]
    pub fn resume(mut self, last: &Health) -> Self {
        self.status = last.status;
        self.failing_streak = last.failing_streak;
        self.healthy_after = last.healthy_after;
        self.was_healthy = last.was_healthy;
        self
    }

    pub fn check(&self) -> &HealthCheck {
        &self.check
    }

    /// Returns the time of the next probe: one interval after the start, or after the end of the
    /// last probe.
    pub fn next_probe_at(&self) -> Timestamp {
        let from = self
            .recent
            .back()
            .map_or(self.started_at, |probe| probe.finished_at);
        let interval = if self.in_start_period(from) {
            self.check.start_interval
        } else {
            self.check.interval
        };
        from.plus(interval)
    }

    /// Returns the time of the next early probe, unless a scheduled one comes first. The pauses grow with the
    /// container's age, so they delay its readiness by at most a fifth.
    pub fn next_early_probe_at(&self, now: Timestamp) -> Option<Timestamp> {
        let at = now
            .plus((now.since(self.started_at) / 5).clamp(MIN_EARLY_INTERVAL, MAX_EARLY_INTERVAL));
        (self.check.allows_early_probes
            && self.status == HealthStatus::Starting
            && at < self.next_probe_at())
        .then_some(at)
    }

    /// Takes note of an early probe. Returns true if it counts, and must be [recorded](Self::record_probe).
    pub fn accept_early_probe(&mut self, probe: &Probe) -> bool {
        if probe.outcome == ProbeOutcome::Exited(0) {
            self.healthy_after = Some(probe.finished_at.since(self.started_at));
            return true;
        }
        // Probes that hang would keep delaying the scheduled ones.
        self.check.allows_early_probes &= probe.outcome != ProbeOutcome::TimedOut;
        false
    }

    /// Updates the health with a finished probe.
    pub fn record_probe(&mut self, mut probe: Probe) {
        probe.output.truncate(MAX_PROBE_OUTPUT_BYTES);
        if probe.outcome == ProbeOutcome::Exited(0) {
            self.status = HealthStatus::Healthy;
            self.was_healthy = true;
            self.failing_streak = 0;
        } else if !self.in_start_period(probe.started_at) {
            self.failing_streak = self.failing_streak.saturating_add(1);
            if self.failing_streak >= self.check.retries {
                self.status = HealthStatus::Unhealthy;
            }
        }
        if self.recent.len() == MAX_KEPT_PROBES {
            self.recent.pop_front();
        }
        self.recent.push_back(probe);
    }

    pub fn pause(&mut self, now: Timestamp) {
        self.paused_at.get_or_insert(now);
    }

    /// Ends a pause, if there is one. Its time does not count towards the start period.
    pub fn unpause(&mut self, now: Timestamp) {
        if let Some(paused_at) = self.paused_at.take() {
            self.started_at = self.started_at.plus(now.since(paused_at));
        }
    }

    /// Returns the current health.
    pub fn health(&self) -> Health {
        Health {
            status: self.status,
            failing_streak: self.failing_streak,
            retries: self.check.retries,
            last_probe: self.recent.back().map(|probe| probe.summary(&self.check)),
            is_paused: self.paused_at.is_some(),
            healthy_after: self.healthy_after,
            was_healthy: self.was_healthy,
        }
    }

    /// Returns the last five probes, oldest first.
    pub fn recent(&self) -> impl Iterator<Item = &Probe> {
        self.recent.iter()
    }

    fn in_start_period(&self, at: Timestamp) -> bool {
        self.status == HealthStatus::Starting && at.since(self.started_at) < self.check.start_period
    }
}

impl Probe {
    pub fn result(&self, check: &HealthCheck) -> ProbeResult {
        let (exit_code, output) = match &self.outcome {
            ProbeOutcome::Exited(code) => (*code, String::from_utf8_lossy(&self.output).into()),
            ProbeOutcome::TimedOut => {
                let text = format!("Health check exceeded timeout ({:?})", check.timeout);
                (-1, text)
            }
            ProbeOutcome::NotRun(reason) => (-1, reason.clone()),
        };
        ProbeResult {
            started_at: self.started_at,
            finished_at: self.finished_at,
            exit_code,
            output,
        }
    }

    /// Returns the outcome and the first line of output, e.g. `exit code 1: connection refused`.
    fn summary(&self, check: &HealthCheck) -> String {
        let outcome = match &self.outcome {
            ProbeOutcome::Exited(code) => format!("exit code {code}"),
            ProbeOutcome::TimedOut => format!("took longer than {:?}", check.timeout),
            ProbeOutcome::NotRun(reason) => return format!("could not run: {reason}"),
        };
        let text = String::from_utf8_lossy(&self.output);
        match text.lines().map(str::trim).find(|line| !line.is_empty()) {
            Some(line) => format!("{outcome}: {line}"),
            None => outcome,
        }
    }
}

#[cfg(test)]
mod tests;
