//! What happened in a run, as plain data. Times count from the start of the run, on the test's own
//! monotonic clock.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::time::Duration;

use serde::Deserialize;

use crate::stack::Service;

/// How long a stall may have consequences, such as containers that move away from the node.
const STALL_AFTERMATH: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The starts of rounds, the faults and the repairs.
    pub(crate) notes: Vec<(Duration, String)>,
    pub(crate) commands: Vec<Command>,
    pub(crate) requests: Vec<Request>,
    pub(crate) readings: Vec<Reading>,
    pub(crate) restores: Vec<Restore>,
    pub(crate) changes: Vec<Change>,
    pub(crate) snapshots: Vec<Snapshot>,
    /// The times when a node was unresponsive without a fault, usually for lack of CPU time.
    pub(crate) stalls: Vec<(usize, Span)>,
    /// Everything that differs on a host from the time before the stack was deployed, although it
    /// should not.
    pub(crate) leaks: Vec<(usize, String)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: Duration,
    pub(crate) end: Duration,
}

/// A user's command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Command {
    pub(crate) span: Span,
    pub(crate) host: usize,
    pub(crate) line: String,
    pub(crate) expectation: Expectation,
    /// `None` if the command had not ended long after the last fault.
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Expectation {
    /// The command succeeds if it is part of a planned change.
    #[default]
    Success,
    /// The command fails under all circumstances.
    Failure,
}

/// A client's request to a published port.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) span: Span,
    pub(crate) service: Service,
    pub(crate) host: usize,
    /// The value that the request writes. No two writes to a store have the same value.
    pub(crate) write: Option<u64>,
    /// Why the request was not acknowledged. A failed write may take effect nevertheless.
    pub(crate) error: Option<String>,
}

/// The contents of a store.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    pub(crate) span: Span,
    pub(crate) service: Service,
    pub(crate) values: Vec<u64>,
}

/// An attempt to restore a store from a backup.
#[derive(Clone, Debug)]
pub(crate) struct Restore {
    pub(crate) service: Service,
    pub(crate) backup: Span,
    /// After a failure, the span extends to the end of the round.
    pub(crate) span: Span,
    pub(crate) is_acknowledged: bool,
}

/// A round, from its start until the cluster has converged.
#[derive(Clone, Debug, Default)]
pub(crate) struct Change {
    pub(crate) span: Span,
    /// Whether the round had one action and no fault.
    pub(crate) is_planned: bool,
    /// The services whose containers may be replaced or restarted.
    pub(crate) touches: BTreeSet<Service>,
    /// The services that may lose requests.
    pub(crate) interrupts: BTreeSet<Service>,
    /// What `plan` said beforehand.
    pub(crate) plan: Option<Plan>,
    pub(crate) before: Vec<Container>,
    pub(crate) after: Vec<Container>,
}

/// A running container, according to the kernel.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Container {
    pub(crate) service: Service,
    pub(crate) host: usize,
    pub(crate) version: usize,
    /// The short ID.
    pub(crate) id: String,
    pub(crate) pid: u32,
}

/// What wharfie said at one time, and what was true.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) at: Duration,
    pub(crate) containers: Vec<Container>,
    /// The hosts that have a fault, and may therefore run containers that the cluster cannot see.
    pub(crate) faulty: BTreeSet<usize>,
    /// The replicas of `web` that should run on the other hosts, if the fault calls for a failover.
    pub(crate) failover: Option<usize>,
    /// `None` if a command failed, or warned that the cluster has no quorum.
    pub(crate) status: Option<Status>,
    /// What should be true, unless a fault is in effect.
    pub(crate) goal: Option<Goal>,
    /// The version that responded on each host's published ports, or the error.
    pub(crate) probes: BTreeMap<(Service, usize), Result<usize, String>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Goal {
    pub(crate) members: BTreeSet<usize>,
    pub(crate) versions: BTreeMap<Service, usize>,
    /// The replicas of `web`.
    pub(crate) replicas: usize,
    /// The host that the named volume was moved to.
    pub(crate) volume_host: Option<usize>,
}

/// The output of `ps`, `why` and `node ls`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Status {
    pub(crate) ps: Vec<Listed>,
    pub(crate) why: Vec<Why>,
    pub(crate) nodes: Vec<Node>,
}

/// A line of `ps --all`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Listed {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) service: String,
    pub(crate) node: String,
    pub(crate) state: String,
    pub(crate) health: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Why {
    pub(crate) service: String,
    pub(crate) wanted: usize,
    pub(crate) running: usize,
    pub(crate) phase: String,
    pub(crate) reason: String,
    pub(crate) waiting: Vec<serde_json::Value>,
    #[serde(default)]
    pub(crate) data: Vec<String>,
}

/// A line of `node ls`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Node {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) hostname: String,
    pub(crate) status: String,
    pub(crate) availability: String,
    pub(crate) manager_status: String,
}

/// The output of `plan`. It has its own type, so that a change to the format is noticed.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Plan {
    pub(crate) services: Vec<ServicePlan>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct ServicePlan {
    pub(crate) name: String,
    pub(crate) containers_before: usize,
    pub(crate) containers_after: usize,
    pub(crate) containers_replaced: usize,
    pub(crate) replacement: Option<Replacement>,
    #[serde(default)]
    pub(crate) placements: Vec<Placement>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Replacement {
    pub(crate) interrupts: bool,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Placement {
    pub(crate) node: Option<String>,
}

impl Span {
    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.start <= other.end && other.start <= self.end
    }

    pub(crate) fn contains(self, other: Self) -> bool {
        self.start <= other.start && other.end <= self.end
    }
}

impl History {
    fn planned_changes(&self) -> impl Iterator<Item = &Change> {
        self.changes.iter().filter(|change| change.is_planned)
    }

    /// Returns the planned changes during which every node was responsive. The cluster cannot tell
    /// a stalled node from a failed one, so the other changes count as faults.
    pub(crate) fn undisturbed_changes(&self) -> impl Iterator<Item = &Change> {
        self.planned_changes().filter(|change| {
            !self.stalls.iter().any(|(_, stall)| {
                let end = stall.end + STALL_AFTERMATH;
                change.span.overlaps(Span { end, ..*stall })
            })
        })
    }

    pub(crate) fn failed_requests(&self, service: Service) -> impl Iterator<Item = &Request> {
        let requests = self.requests.iter();
        requests.filter(move |request| request.service == service && request.error.is_some())
    }

    pub(crate) fn summary(&self) -> String {
        let acknowledged = || self.requests.iter().filter(|it| it.error.is_none());
        format!(
            "{} rounds, {} commands, {} of {} requests acknowledged ({} writes), {} of {} planned changes \
             without a stall",
            self.changes.len(),
            self.commands.len(),
            acknowledged().count(),
            self.requests.len(),
            acknowledged().filter(|it| it.write.is_some()).count(),
            self.undisturbed_changes().count(),
            self.planned_changes().count(),
        )
    }

    /// Returns one line for each event. Consecutive failed requests share a line.
    pub(crate) fn timeline(&self) -> String {
        let mut lines = self.notes.clone();
        lines.extend((self.commands.iter()).map(|it| (it.span.start, it.to_string())));
        lines.extend(self.snapshots.iter().map(|it| (it.at, it.to_string())));
        let stall =
            |(host, span): &(usize, Span)| (span.start, format!("node{host} stalls {span}"));
        lines.extend(self.stalls.iter().map(stall));
        for service in Service::ALL {
            let failed: Vec<&Request> = self.failed_requests(service).collect();
            let is_next =
                |a: &&Request, b: &&Request| b.span.start < a.span.end + Duration::from_secs(3);
            for run in failed.chunk_by(is_next) {
                let (first, count, end) = (run[0], run.len(), run[run.len() - 1].span.end);
                let text = format!("{count} failed until {end:.1?}, first {first}");
                lines.push((first.span.start, text));
            }
        }
        lines.sort_by_key(|(at, _)| *at);
        lines.iter().fold(String::new(), |mut text, (at, line)| {
            let _ = writeln!(text, "{:7.2} {line}", at.as_secs_f64());
            text
        })
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {:.2?} to {:.2?}", self.start, self.end)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, line, end) = (self.host, &self.line, self.span.end);
        match self.code {
            Some(code) => write!(f, "node{host}$ wharfie {line}: exit {code} at {end:.2?}")?,
            None => write!(f, "node{host}$ wharfie {line}: still running at {end:.2?}")?,
        }
        // Progress lines are indented.
        let mut messages = self.stderr.lines().filter(|line| !line.starts_with(' '));
        messages.try_for_each(|line| write!(f, "\n          {line}"))
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = self.error.as_deref().unwrap_or("acknowledged");
        let (service, host, span) = (self.service, self.host, self.span);
        write!(
            f,
            "request to {service} through node{host} {span}: {outcome}"
        )
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("running:")?;
        for group in
            (self.containers).chunk_by(|a, b| (a.service, a.version) == (b.service, b.version))
        {
            let hosts: Vec<String> = group.iter().map(|it| it.host.to_string()).collect();
            let (service, version) = (group[0].service, group[0].version);
            write!(f, " {service}.v{version}@{}", hosts.join(","))?;
        }
        Ok(())
    }
}
