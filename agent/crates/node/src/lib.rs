//! The node loop: observe → plan → execute → report, until the observed state matches the desired
//! state.
//!
//! ```text
//! assignment ─┐                         ┌─► operation (one at a time for each object)
//! host event ─┼─► [`plan`] ─────────────┤
//! operation ──┘                         └─► report, if a status has changed
//! ```
//!
//! The loop owns the observed state. Operations run concurrently with it and send their results
//! back. It starts from what the host reports, so starting after a crash is an iteration like any
//! other.
//!
//! While no manager responds, the node follows its last assignment, even across its own restarts
//! ([`assignment_store`]). It deletes nothing, and restarts exited containers according to their
//! restart policy ([`offline_restart`]).
//!
//! This crate never calls a driver: every operation goes through the [`Host`] trait.
//!
//! # Example
//!
//! The planner compares the assignment with the observed host and removes a container that is no longer assigned.
//!
//! ```
//! use wharfie_model::{id::ContainerId, time::Timestamp};
//! use wharfie_node::host::{ContainerPhase, HostContainer, Observed, Op};
//! use wharfie_node::plan::{AssignmentSource, Wanted, plan};
//!
//! // The manager has sent an empty assignment, but the host still has a container.
//! let wanted = Wanted::new(Default::default(), AssignmentSource::Manager);
//! let mut observed = Observed::default();
//! let container = HostContainer::new(None, ContainerPhase::Prepared);
//! observed.containers.insert(ContainerId::new("4f2a9c1e7b3d"), container);
//!
//! let steps = plan(&wanted, &observed, Timestamp::EPOCH).steps;
//! assert_eq!(steps.len(), 1);
//! assert!(matches!(steps[0].op, Op::Remove { .. }));
//! assert_eq!(steps[0].because, "no longer assigned");
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod assignment_store;
mod backoff_ends;
pub mod host;
mod host_shutdown;
mod offline_restart;
mod operations;
pub mod plan;
mod reporter;
mod stop_problems;
pub mod task_status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};
use wharfie_model::assignment::Assignment;
use wharfie_model::data::Data;
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::run::Exit;
use wharfie_model::task::{DesiredState, TaskStatus};
use wharfie_model::task_report::{FormerPath, Report};
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::Clock;

use crate::assignment_store::{LastKnown, OfflineRestarts};
use crate::host::{
    ContainerPhase, Draining, Hooks, Host, HostContainer, HostEvent, ObjectRef, Observed, Op,
    OpError,
};
use crate::plan::{AssignmentSource, Wanted, plan};

pub use self::host_shutdown::HostShutdown;
use self::offline_restart::{OfflineRestarter, RestartDecision};
use self::operations::{FinishedOperation, InFlight, OperationBackoff};
use self::stop_problems::StopProblems;

/// Maximum number of concurrent operations. More would only contend in the kernel (mounts,
/// netlink).
const MAX_PARALLEL_OPERATIONS: usize = 16;

/// The node's connection to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManagerLink {
    /// Connected. Every new session has a different number, even with the same manager.
    Connected { session: u64 },
    /// The session has just ended, and the next may open shortly.
    Reconnecting,
    /// No manager has responded for so long that the leader may consider this node down.
    Lost,
    /// Another host with the same identity has the session, and runs the same containers.
    RefusedAsClone,
    /// The cluster has removed this node, and runs its containers elsewhere.
    Removed,
}

/// The last error of each operation that is being retried.
pub type OperationErrors = BTreeMap<ObjectRef, String>;

/// A report and the session it was made for. It is stale in any other session.
#[derive(Clone, Debug, PartialEq)]
pub struct SessionReport {
    pub session: u64,
    pub report: Report,
}

/// The node loop's ends of its channels.
pub struct NodeChannels {
    pub assignment_rx: watch::Receiver<Arc<Assignment>>,
    pub manager_link_rx: watch::Receiver<ManagerLink>,
    /// Epoch and generation of the last assignment that the load balancers of all nodes have applied.
    pub balancers_applied_rx: watch::Receiver<(u64, u64)>,
    pub host_event_rx: mpsc::Receiver<HostEvent>,
    pub report_tx: mpsc::Sender<SessionReport>,
    /// Restarts that no manager has counted yet. They are persisted on disk.
    pub offline_restart_tx: watch::Sender<OfflineRestarts>,
    /// The status of each task, for a worker's API.
    pub status_tx: watch::Sender<Arc<BTreeMap<TaskId, TaskStatus>>>,
    /// Operation errors, for clients that are waiting on a failing operation.
    pub operation_error_tx: watch::Sender<OperationErrors>,
    /// Stops the containers, not the loop.
    pub host_shutdown: HostShutdown,
    /// Stops the loop, not the containers.
    pub shutdown: CancellationToken,
}

/// Runs the node until `shutdown`.
///
/// # Errors
///
/// Returns the error of the first observation of the host. Later errors are reported and retried.
pub async fn run<H: Host>(
    host: Arc<H>,
    clock: Clock,
    last_known: LastKnown,
    mut channels: NodeChannels,
) -> Result<(), OpError> {
    let observed = host.observe().await?;
    let (finished_tx, mut finished_rx) = mpsc::channel(MAX_PARALLEL_OPERATIONS * 2);
    let mut node = NodeLoop {
        host,
        clock,
        wanted: None,
        observed,
        in_flight: BTreeMap::new(),
        last_operation: 0,
        reported_removals: BTreeSet::new(),
        reported_volumes: None,
        reported_epoch: None,
        former_paths: Vec::new(),
        data_in_use: BTreeSet::new(),
        backoffs: BTreeMap::new(),
        reported: BTreeMap::new(),
        stop_problems: StopProblems::new(channels.host_shutdown.clone()),
        own_balancers: OwnBalancers::default(),
        offline_restarter: OfflineRestarter::new(last_known.offline_restarts),
        offline_restart_tx: channels.offline_restart_tx,
        status_tx: channels.status_tx,
        operation_error_tx: channels.operation_error_tx,
        manager_link: ManagerLink::Reconnecting,
        report_scope: ReportScope::Changes,
        permits: Arc::new(Semaphore::new(MAX_PARALLEL_OPERATIONS)),
        finished_tx,
    };
    if let Some(assignment) = last_known.assignment {
        node.accept(assignment, AssignmentSource::Disk).await;
    }
    let first = channels.assignment_rx.borrow_and_update().clone();
    node.accept(first, AssignmentSource::Manager).await;
    loop {
        let manager_link = *channels.manager_link_rx.borrow_and_update();
        node.observed.balancers_applied = *channels.balancers_applied_rx.borrow_and_update();
        let is_stopping = channels.host_shutdown.stopping.is_cancelled();
        if is_stopping {
            // As between two sessions: nothing is reported, and nothing is restarted.
            node.manager_link = ManagerLink::Reconnecting;
            if node.stop_next_containers() {
                channels.host_shutdown.stopped.cancel();
            }
        } else {
            node.set_manager_link(manager_link);
        }
        let wake_at = node.reconcile();
        node.publish_status();
        if let Some(report) = node.next_report()
            && channels.report_tx.send(report).await.is_err()
        {
            return Ok(());
        }
        let wake = async {
            match wake_at {
                Some(at) => tokio::time::sleep_until(clock.instant(at)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // Poll in a fixed order, so that simulation runs are reproducible.
            biased;
            () = channels.shutdown.cancelled() => return Ok(()),
            () = channels.host_shutdown.stopping.cancelled(), if !is_stopping => {}
            changed = channels.assignment_rx.changed(), if !is_stopping => {
                if changed.is_err() {
                    return Ok(());
                }
                let assignment = channels.assignment_rx.borrow_and_update().clone();
                node.accept(assignment, AssignmentSource::Manager).await;
            }
            Ok(()) = channels.manager_link_rx.changed() => {}
            Ok(()) = channels.balancers_applied_rx.changed() => {}
            Some(event) = channels.host_event_rx.recv() => node.handle_host_event(event),
            Some(finished) = finished_rx.recv() => node.finish_operation(finished),
            () = wake => {}
        }
        // Handle everything that is already queued in the same iteration.
        while let Ok(event) = channels.host_event_rx.try_recv() {
            node.handle_host_event(event);
        }
        while let Ok(finished) = finished_rx.try_recv() {
            node.finish_operation(finished);
        }
    }
}

struct NodeLoop<H> {
    host: Arc<H>,
    clock: Clock,
    /// The desired state. `None` until the first assignment, before which the node touches nothing.
    wanted: Option<Wanted>,
    observed: Observed,
    in_flight: BTreeMap<ObjectRef, InFlight>,
    /// Sequence number of the most recently started operation.
    last_operation: u64,
    /// Containers and volumes whose removal was reported since the last assignment.
    reported_removals: BTreeSet<String>,
    /// The named volumes in the last report, or `None` if the leader needs them again.
    reported_volumes: Option<Vec<String>>,
    /// The last [`Report::inventory_epoch`](wharfie_model::task_report::Report::inventory_epoch) of this session.
    reported_epoch: Option<u64>,
    /// Former paths, which are reported along with the volumes.
    former_paths: Vec<FormerPath>,
    /// The data that containers were running on when the current epoch began.
    data_in_use: BTreeSet<Data>,
    backoffs: BTreeMap<ObjectRef, OperationBackoff>,
    /// The last reported status of each task.
    reported: BTreeMap<TaskId, TaskStatus>,
    stop_problems: StopProblems,
    own_balancers: OwnBalancers,
    offline_restarter: OfflineRestarter,
    offline_restart_tx: watch::Sender<OfflineRestarts>,
    status_tx: watch::Sender<Arc<BTreeMap<TaskId, TaskStatus>>>,
    operation_error_tx: watch::Sender<OperationErrors>,
    manager_link: ManagerLink,
    report_scope: ReportScope,
    permits: Arc<Semaphore>,
    finished_tx: mpsc::Sender<FinishedOperation>,
}

/// Epoch and generation of the assignment that this host's load balancers have applied.
#[derive(Clone, Copy, Debug, Default)]
struct OwnBalancers {
    applied: (u64, u64),
    reported: (u64, u64),
}

/// The tasks that the next report contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReportScope {
    Changes,
    /// All tasks, because the session is new.
    Full,
}

impl<H: Host> NodeLoop<H> {
    /// Accepts an assignment, unless it is older than the current one.
    async fn accept(&mut self, assignment: Arc<Assignment>, source: AssignmentSource) {
        // Generation 0 is what the channel holds before anything was assigned.
        if assignment.generation == 0 {
            return;
        }
        if let Some(current) = &self.wanted {
            let confirms_disk = current.source == AssignmentSource::Disk
                && assignment.number() == current.assignment.number();
            if assignment.number() <= current.assignment.number() && !confirms_disk {
                return;
            }
        }
        if source == AssignmentSource::Manager && self.offline_restarter.drop_counted(&assignment) {
            self.store_offline_restarts();
        }
        let wanted = Wanted::new(assignment, source)
            .timed_by(self.clock, self.wanted.as_ref())
            .with_departed(self.wanted.as_ref(), &self.observed);
        if let Some(before) = &self.wanted {
            // A step that fails with the old definition may succeed with the new one, so retry it
            // immediately.
            self.backoffs.retain(|object, _| match object {
                ObjectRef::Container(id) => before.task(id) == wanted.task(id),
                // A client waits for the next attempt.
                ObjectRef::Network(id) => (wanted.standalone_starts_on(id))
                    .all(|task| before.task(&task.container) == Some(task)),
                ObjectRef::Volume(_) => true,
            });
        }
        self.host.announce(&wanted.assignment).await;
        let before = self
            .wanted
            .as_ref()
            .map(|before| &before.assignment.volumes);
        if before != Some(&wanted.assignment.volumes) {
            self.reported_volumes = None;
        }
        if let Some(former) = self.wanted.as_ref().map(|former| &former.assignment)
            && former.epoch != wanted.assignment.epoch
        {
            self.former_paths = reporter::paths_with_data(former);
            self.data_in_use = reporter::data_in_use(former, &self.observed);
            self.reported_volumes = None;
        }
        self.assume_unwanted_volumes(&wanted);
        self.wanted = Some(wanted);
        self.reported_removals.clear();
        self.cancel_unwanted();
    }

    /// Assumes that a volume exists when its removal is first requested. A move or a restore writes its
    /// copy without this loop, and an aborted one must not leave that copy behind.
    fn assume_unwanted_volumes(&mut self, wanted: &Wanted) {
        let Some(before) = &self.wanted else {
            return;
        };
        for volume in &wanted.assignment.volumes {
            if volume.remove && !before.assignment.volumes.contains(volume) {
                (self.observed.volumes.entry(volume.spec.name.clone()))
                    .or_insert_with(|| Some(volume.spec.clone()));
            }
        }
    }

    /// Records when containers stopped receiving new connections. A container that was still
    /// starting when its assignment arrived counts from now, because the balancers may still have
    /// it from its previous run.
    fn begin_draining(&mut self) {
        let (Some(wanted), now) = (&self.wanted, self.clock.now()) else {
            return;
        };
        for task in wanted
            .assignment
            .tasks
            .iter()
            .filter(|task| task.is_draining())
        {
            if let Some(container) = self.observed.containers.get_mut(&task.container)
                && container.phase.is_alive()
                && container.draining.is_none()
            {
                container.draining = Some(Draining {
                    since: now,
                    left_at: wanted.assignment.number(),
                    is_idle: false,
                    is_over: false,
                    listened_on: None,
                });
            }
        }
    }

    /// Updates the link state. A new session gets a full report.
    fn set_manager_link(&mut self, link: ManagerLink) {
        if matches!(link, ManagerLink::Connected { .. }) && link != self.manager_link {
            self.report_scope = ReportScope::Full;
            self.reported_removals.clear();
            self.reported_volumes = None;
            self.reported_epoch = None;
            self.own_balancers.reported = (0, 0);
            self.offline_restarter.report_all_again();
            self.stop_problems.report_all_again();
        }
        if link == ManagerLink::Lost && self.manager_link != link {
            info!(
                "no manager is responding: the last assignment stays in effect, and this node restarts exited containers itself"
            );
        }
        let is_expelled = matches!(link, ManagerLink::RefusedAsClone | ManagerLink::Removed);
        if is_expelled && self.manager_link != link {
            self.wanted = self.wanted.as_ref().map(Wanted::all_stopped);
            self.cancel_unwanted();
        }
        self.manager_link = link;
    }

    fn store_offline_restarts(&self) {
        let restarts = self.offline_restarter.restarts().clone();
        self.offline_restart_tx.send_replace(restarts);
    }

    /// Restarts exited containers while no manager can. Returns when to check again.
    fn restart_offline(&mut self) -> Option<Timestamp> {
        let wanted = self
            .wanted
            .as_ref()
            .filter(|_| self.manager_link == ManagerLink::Lost)?;
        let mut wake_at = None;
        let mut has_restarted = false;
        for task in &wanted.assignment.tasks {
            let object = ObjectRef::Container(task.container.clone());
            let container = self.observed.containers.get_mut(&task.container);
            let Some(container) = container.filter(|container| {
                !self.in_flight.contains_key(&object) && container.task.as_ref() == Some(&task.id)
            }) else {
                continue;
            };
            let Some(status) = task_status::ended(task, container) else {
                continue;
            };
            match self.offline_restarter.decide(task, &status, self.clock) {
                RestartDecision::Leave => {}
                RestartDecision::WaitUntil(at) => wake_at = earlier(wake_at, at),
                RestartDecision::Restart(tally) => {
                    info!(
                        container = task.name,
                        because = status.reason,
                        "restarting container"
                    );
                    *container =
                        HostContainer::new(Some(task.id.clone()), ContainerPhase::Unprepared);
                    self.offline_restarter.record(&task.id, tally);
                    has_restarted = true;
                }
            }
        }
        if has_restarted {
            self.store_offline_restarts();
        }
        wake_at
    }

    /// Returns whether a start must wait for a container of the same service that this node has
    /// restarted on its own. The leader may know only of its exit, and have passed on its data and
    /// its addresses.
    fn would_overlap(&self, op: &Op) -> bool {
        let uncounted = self.offline_restarter.restarts();
        let (Op::Start(run), Some(wanted)) = (op, &self.wanted) else {
            return false;
        };
        let may_run = |id: &ContainerId| {
            (self.observed.containers.get(id)).is_some_and(|it| it.phase.is_alive())
                || self
                    .in_flight
                    .contains_key(&ObjectRef::Container(id.clone()))
        };
        !uncounted.is_empty()
            && wanted.assignment.tasks.iter().any(|old| {
                uncounted.contains_key(&old.id)
                    && old.desired > DesiredState::Running
                    && (&old.stack, &old.service) == (&run.task.stack, &run.task.service)
                    && may_run(&old.container)
            })
    }

    /// Starts every planned step that can start now. Returns when to plan again.
    fn reconcile(&mut self) -> Option<Timestamp> {
        let now = self.clock.now();
        let mut wake_at = self.restart_offline();
        self.begin_draining();
        let wanted = self.wanted.as_ref()?;
        let plan = plan(wanted, &self.observed, now);
        if let Some(at) = plan.wake_at {
            wake_at = earlier(wake_at, at);
        }
        let planned: BTreeSet<ObjectRef> =
            plan.steps.iter().map(|step| step.op.subject()).collect();
        self.clear_operation_errors(&planned);
        for step in plan.steps {
            let object = step.op.subject();
            if self.in_flight.contains_key(&object)
                || self.is_network_in_use(&step.op)
                || self.would_overlap(&step.op)
            {
                continue;
            }
            if let Some(backoff) = self.backoffs.get(&object)
                && backoff.op == step.op.name()
                && now < backoff.retry_at
            {
                wake_at = earlier(wake_at, backoff.retry_at);
                continue;
            }
            debug!(?object, because = step.because, "starting operation");
            self.start_operation(object, step.op, now);
        }
        wake_at
    }

    /// Drops the errors of operations that are no longer planned.
    fn clear_operation_errors(&self, planned: &BTreeSet<ObjectRef>) {
        self.operation_error_tx.send_if_modified(|errors| {
            let before = errors.len();
            errors.retain(|object, _| {
                planned.contains(object) || self.in_flight.contains_key(object)
            });
            errors.len() < before
        });
    }

    fn handle_host_event(&mut self, event: HostEvent) {
        match event {
            HostEvent::Ended {
                container,
                task,
                exit,
            } => {
                if let Some(current) = self.observed.containers.get_mut(&container)
                    && current.task.as_ref() == Some(&task)
                    // The process of a failed start exits later. Keep the original failure reason.
                    && (current.phase.is_alive() || current.phase == ContainerPhase::Prepared)
                {
                    if let Some(assigned) = self.wanted.as_ref().and_then(|it| it.task(&container))
                        && let Some(problem) = task_status::kill(assigned, current, &exit)
                    {
                        self.stop_problems.add(task, &assigned.name, problem);
                    }
                    current.phase = ContainerPhase::Ended(match &current.hooks {
                        Hooks::Failed(reason) => Exit {
                            error: Some(reason.clone()),
                            error_code: None,
                            ..exit
                        },
                        Hooks::Idle | Hooks::AfterStart | Hooks::BeforeStop => exit,
                    });
                }
            }
            HostEvent::Health {
                container,
                task,
                health,
            } => {
                if let Some(current) = self.observed.containers.get_mut(&container)
                    && current.task.as_ref() == Some(&task)
                {
                    current.health = Some(health);
                }
            }
            HostEvent::InterfacesMissing {
                container,
                networks,
            } => {
                if let Some(current) = self.observed.containers.get_mut(&container)
                    && current.phase.is_alive()
                {
                    current.networks = Some(networks);
                }
            }
            HostEvent::Exiting {
                container,
                task,
                at,
            } => {
                if let Some(current) = self.observed.containers.get_mut(&container) {
                    current.exiting = Some((task, at));
                }
            }
            HostEvent::Listening { container, ports } => {
                let current = self.observed.containers.get_mut(&container);
                if let Some(draining) = current.and_then(|it| it.draining.as_mut()) {
                    draining.listened_on = Some(Arc::new(ports));
                }
            }
            HostEvent::ConnectionsIdle { container } => {
                let current = self.observed.containers.get_mut(&container);
                if let Some(draining) = current.and_then(|it| it.draining.as_mut()) {
                    draining.is_idle = true;
                }
            }
            HostEvent::BalancersApplied { number } => self.own_balancers.applied = number,
        }
    }
}

fn earlier(wake_at: Option<Timestamp>, other: Timestamp) -> Option<Timestamp> {
    Some(wake_at.map_or(other, |at| at.min(other)))
}

#[cfg(test)]
mod tests;
