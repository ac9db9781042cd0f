//! The node on a simulated host: the production node loop, in a runtime whose clock the simulation
//! controls.
//!
//! ```text
//! world ──assignment──────► [ session ] ─► [ node loop ] ─► machine
//!       ◄──heartbeat, report──         ◄──
//! ```
//!
//! The loop runs only when the world lets it, until it is idle. The session is a model: each
//! heartbeat contains everything that the node has reported in the session so far, so a lost
//! heartbeat is harmless.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wharfie_model::assignment::Assignment;
use wharfie_model::id::TaskId;
use wharfie_model::task_report::Report;
use wharfie_model::time::Timestamp;
use wharfie_node::assignment_store::{LastKnown, OfflineRestarts};
use wharfie_node::{ManagerLink, NodeChannels, SessionReport, run};
use wharfie_sys::clock::Clock;

use crate::machine::Machine;
use crate::random::Random;
use crate::sabotage::Sabotage;
use crate::world::SECOND;

/// Without a response for this long, the leader may consider this node down.
const LINK_LOST_AFTER: u64 = 5 * SECOND / 2;
/// Enough turns for the loop to handle an input and everything that follows from it.
const YIELDS: usize = 12;

pub(crate) struct Node {
    /// The last accepted assignment, and the offline restarts: both are on the node's disk.
    pub(crate) assignment: Arc<Assignment>,
    offline_restarts: OfflineRestarts,
    pub(crate) machine: Arc<Machine>,
    process: Option<Process>,
    /// The host that the node believes to be the leader.
    pub(crate) leader: usize,
    /// Incremented with each connection.
    pub(crate) session: u64,
    pub(crate) unanswered_heartbeats: u32,
    last_answer_at: u64,
    /// Everything that the node has reported in this session.
    reported: Report,
}

/// The node's process, with the other ends of its channels.
struct Process {
    runtime: Runtime,
    /// The same moment in simulated time, and on the runtime's clock.
    started_at: (u64, Instant),
    assignment_tx: watch::Sender<Arc<Assignment>>,
    manager_link_tx: watch::Sender<ManagerLink>,
    balancers_applied_tx: watch::Sender<(u64, u64)>,
    report_rx: mpsc::Receiver<SessionReport>,
    offline_restart_rx: watch::Receiver<OfflineRestarts>,
}

impl Process {
    fn start(machine: &Arc<Machine>, last_known: LastKnown, date: Timestamp, now: u64) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        let guard = runtime.enter();
        let clock = Clock::start_at(date);
        let (assignment_tx, assignment_rx) = watch::channel(Arc::default());
        let (manager_link_tx, manager_link_rx) = watch::channel(ManagerLink::Reconnecting);
        let (balancers_applied_tx, balancers_applied_rx) = watch::channel((0, 0));
        let (report_tx, report_rx) = mpsc::channel(256);
        let (offline_restart_tx, offline_restart_rx) =
            watch::channel(last_known.offline_restarts.clone());
        let channels = NodeChannels {
            assignment_rx,
            manager_link_rx,
            balancers_applied_rx,
            host_event_rx: machine.connect(clock),
            report_tx,
            offline_restart_tx,
            status_tx: watch::channel(Arc::default()).0,
            operation_error_tx: watch::channel(Default::default()).0,
            host_shutdown: Default::default(),
            shutdown: CancellationToken::new(),
        };
        runtime.spawn(run(machine.clone(), clock, last_known, channels));
        let started_at = (now, Instant::now());
        drop(guard);
        Self {
            runtime,
            started_at,
            assignment_tx,
            manager_link_tx,
            balancers_applied_tx,
            report_rx,
            offline_restart_rx,
        }
    }

    /// Runs the node loop up to this moment. Its timers expire in order.
    fn run_until(&self, now: u64) {
        let until = self.started_at.1 + Duration::from_micros(now - self.started_at.0);
        self.runtime.block_on(async move {
            tokio::time::sleep_until(until).await;
            for _ in 0..YIELDS {
                tokio::task::yield_now().await;
            }
        });
    }
}

impl Node {
    pub(crate) fn new(random: Random) -> Self {
        Self {
            assignment: Arc::default(),
            offline_restarts: OfflineRestarts::new(),
            machine: Machine::new(random),
            process: None,
            leader: 0,
            session: 0,
            unanswered_heartbeats: 0,
            last_answer_at: 0,
            reported: Report::default(),
        }
    }

    pub(crate) fn start(&mut self, date: Timestamp, now: u64) {
        let last_known = LastKnown {
            assignment: Some(self.assignment.clone())
                .filter(|assignment| assignment.generation > 0),
            offline_restarts: self.offline_restarts.clone(),
        };
        self.last_answer_at = now;
        self.process = Some(Process::start(&self.machine, last_known, date, now));
        self.connect(self.leader);
    }

    /// Ends the process; the containers keep running.
    pub(crate) fn crash(&mut self) {
        self.machine.disconnect();
        self.process = None;
    }

    /// Returns the number of the last assignment that this process got from a manager. A real
    /// session begins with an assignment, and cannot lose it.
    pub(crate) fn received(&self) -> (u64, u64) {
        (self.process.as_ref()).map_or((0, 0), |process| process.assignment_tx.borrow().number())
    }

    /// Gives the node an assignment. Returns whether the node accepts it.
    pub(crate) fn assign(
        &mut self,
        assignment: Arc<Assignment>,
        sabotage: Option<Sabotage>,
        now: u64,
    ) -> bool {
        let (number, current) = (assignment.number(), self.assignment.number());
        // An assignment equal to the one on disk confirms it.
        if let Some(process) = &self.process
            && number >= current
        {
            process.assignment_tx.send_replace(assignment.clone());
            process.run_until(now);
        }
        let accepts_old = sabotage == Some(Sabotage::AcceptOldAssignments);
        if number > current || accepts_old && number != current {
            self.assignment = assignment;
            return true;
        }
        false
    }

    /// Records which assignment the leader says the load balancers of all nodes have applied.
    pub(crate) fn set_balancers_applied(&mut self, number: (u64, u64)) {
        if let Some(process) = &self.process {
            process.balancers_applied_tx.send_replace(number);
        }
    }

    /// Records that the leader has responded to a heartbeat.
    pub(crate) fn confirm_link(&mut self, now: u64) {
        self.unanswered_heartbeats = 0;
        self.last_answer_at = now;
        let connected = ManagerLink::Connected {
            session: self.session,
        };
        if let Some(process) = &self.process {
            process
                .manager_link_tx
                .send_if_modified(|link| std::mem::replace(link, connected) != connected);
        }
    }

    /// Lets the machine and the node loop run up to now. Returns true if the node has new reports.
    pub(crate) fn run(&mut self, date: Timestamp, now: u64) -> bool {
        self.machine
            .run_containers(date, Duration::from_micros(now));
        let Some(process) = &mut self.process else {
            return false;
        };
        if now - self.last_answer_at > LINK_LOST_AFTER {
            process.manager_link_tx.send_if_modified(|link| {
                std::mem::replace(link, ManagerLink::Lost) != ManagerLink::Lost
            });
        }
        process.run_until(now);
        self.offline_restarts
            .clone_from(&process.offline_restart_rx.borrow());
        let mut has_reports = false;
        while let Ok(report) = process.report_rx.try_recv() {
            if report.session == self.session {
                merge(&mut self.reported, report.report);
                has_reports = true;
            }
        }
        has_reports
    }

    /// Returns everything reported in this session about tasks that are still assigned.
    pub(crate) fn report(&mut self) -> Report {
        let tasks: BTreeSet<&TaskId> = (self.assignment.tasks.iter())
            .map(|task| &task.id)
            .collect();
        self.reported.tasks.retain(|(task, _)| tasks.contains(task));
        // A later volume with the same name has not been removed.
        self.reported.removed_volumes.retain(|name| {
            let mut volumes = self.assignment.volumes.iter();
            volumes.any(|volume| volume.remove && volume.spec.name == *name)
        });
        self.reported.clone()
    }

    /// Opens a session with the manager on another host.
    pub(crate) fn connect(&mut self, host: usize) {
        self.leader = host;
        self.session += 1;
        self.unanswered_heartbeats = 0;
        self.reported = Report::default();
        if let Some(process) = &self.process {
            process.manager_link_tx.send_if_modified(|link| {
                let was_connected = matches!(link, ManagerLink::Connected { .. });
                if was_connected {
                    *link = ManagerLink::Reconnecting;
                }
                was_connected
            });
        }
    }
}

/// Merges a report. The newest status of each task wins.
fn merge(all: &mut Report, new: Report) {
    for (task, status) in new.tasks {
        match all.tasks.iter_mut().find(|(known, _)| *known == task) {
            Some((_, known)) => *known = status,
            None => all.tasks.push((task, status)),
        }
    }
    for container in new.removed_containers {
        if !all.removed_containers.contains(&container) {
            all.removed_containers.push(container);
        }
    }
    for volume in new.removed_volumes {
        if !all.removed_volumes.contains(&volume) {
            all.removed_volumes.push(volume);
        }
    }
    all.stop_problems.extend(new.stop_problems);
    all.volumes = new.volumes.or(all.volumes.take());
    all.balancers_applied = new.balancers_applied.or(all.balancers_applied);
    for restart in new.offline_restarts {
        let mut known = all.offline_restarts.iter_mut();
        match known.find(|known| known.task == restart.task) {
            Some(known) => *known = restart,
            None => all.offline_restarts.push(restart),
        }
    }
}
