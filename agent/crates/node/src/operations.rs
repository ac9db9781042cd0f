//! Runs operations on the host, one at a time per object, concurrently with the node loop.
//!
//! ```text
//! step ─► [`start_operation`](NodeLoop::start_operation) ─► host ─► [`finish_operation`](NodeLoop::finish_operation) ─► observed, or retried
//!              └─ the assignment no longer wants it ─► [`cancel_unwanted`](NodeLoop::cancel_unwanted)
//! ```

use std::time::Duration;

use tokio::task::AbortHandle;
use tracing::{Instrument as _, Span, debug, error_span, info, warn};
use wharfie_model::assignment::AssignedNetwork;
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::run::Exit;
use wharfie_model::task::DesiredState;
use wharfie_model::time::Timestamp;
use wharfie_model::unclean_stop::StopProblem;
use wharfie_sys::tasks;

use super::{NodeLoop, task_status};
use crate::host::{
    ContainerPhase, Done, Hooks, Host, HostContainer, ObjectRef, Op, OpError, Run, StopStage,
    Stopping,
};
use crate::plan::is_kill;
use crate::task_status::Activity;

/// Backoff after an operation's first failure. It doubles up to the maximum.
const MIN_RETRY_BACKOFF: Duration = Duration::from_millis(200);
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(30);
/// Number of failed attempts to create a network after which the error is reported to the client
/// that starts a container on it.
const NETWORK_ATTEMPTS: u32 = 4;

/// Consecutive failures of one operation on one object.
pub(super) struct OperationBackoff {
    /// The operation's [`Op::name`], so that one operation's failure does not delay a different
    /// operation.
    pub(super) op: &'static str,
    failures: u32,
    pub(super) retry_at: Timestamp,
}

/// An operation that has not finished yet.
pub(super) struct InFlight {
    /// Distinguishes this operation from a canceled one on the same object.
    number: u64,
    pub(super) activity: Activity,
    task: Option<TaskId>,
    abort: AbortHandle,
}

/// The result of an operation.
pub(super) struct FinishedOperation {
    number: u64,
    op: Op,
    result: Result<Done, OpError>,
}

impl<H: Host> NodeLoop<H> {
    /// Returns whether `op` removes a network while a container is starting and may be about to use
    /// it. The network is planned again once the start has finished.
    pub(super) fn is_network_in_use(&self, op: &Op) -> bool {
        let is_start = |operation: &InFlight| operation.activity == Activity::Starting;
        matches!(op, Op::RemoveNetwork(_)) && self.in_flight.values().any(is_start)
    }

    pub(super) fn start_operation(&mut self, object: ObjectRef, op: Op, now: Timestamp) {
        if let (Op::Signal { container, .. } | Op::Kill(container), Some(current)) =
            (&op, self.container_mut(&object))
        {
            debug!(%container, "stopping container");
            let by = match op {
                Op::Kill(_) => StopStage::Kill,
                _ => StopStage::Signal,
            };
            let since = current.stop.as_ref().map_or(now, |stop| stop.since);
            let signal = match &op {
                Op::Signal { signal, .. } => signal.clone(),
                _ => None,
            };
            current.stop = Some(Stopping { since, signal, by });
        }
        let activity = Activity::of(&op);
        let task = match &op {
            Op::Prepare(run) | Op::PostStart(run) | Op::PreStop { run, .. } => {
                Some(run.task.id.clone())
            }
            _ => None,
        };
        if let Op::RemoveNetwork(id) = &op {
            // A start that is planned in the meantime must recreate the network.
            self.observed.networks.insert(id.clone(), None);
        }
        self.last_operation += 1;
        let number = self.last_operation;
        let (host, finished_tx, permits) = (
            self.host.clone(),
            self.finished_tx.clone(),
            self.permits.clone(),
        );
        let span = self.span_of(&object);
        let running = tasks::spawn(async move {
            // A stop must never queue behind starts, which may themselves wait for it.
            let _permit = match op {
                Op::Prepare(_) | Op::Start(_) => permits.acquire().await.ok(),
                _ => None,
            };
            let result = host.execute(&op).instrument(span).await;
            // The receiver lives as long as the process.
            let _ = finished_tx
                .send(FinishedOperation { number, op, result })
                .await;
        });
        self.in_flight.insert(
            object,
            InFlight {
                number,
                activity,
                task,
                abort: running.abort_handle(),
            },
        );
    }

    /// Returns the span that names an object in every log line of an operation. It has the highest level, so that no log
    /// level hides it.
    fn span_of(&self, object: &ObjectRef) -> Span {
        let id = match object {
            ObjectRef::Network(id) => return error_span!("operation", network = %id),
            ObjectRef::Volume(name) => return error_span!("operation", volume = name),
            ObjectRef::Container(id) => id,
        };
        match self.wanted.as_ref().and_then(|wanted| wanted.task(id)) {
            Some(task) => error_span!(
                "operation",
                stack = task.stack,
                service = task.service,
                container = task.name
            ),
            // A container that is being removed is no longer in the assignment.
            None => error_span!("operation", container = %id),
        }
    }

    /// Cancels preparations, drains and lifecycle hooks that the assignment no longer wants,
    /// because a registry or a command in a container may take arbitrarily long.
    pub(super) fn cancel_unwanted(&mut self) {
        let Some(wanted) = &self.wanted else { return };
        let is_unwanted = |object: &ObjectRef, operation: &InFlight| {
            let ObjectRef::Container(container) = object else {
                return false;
            };
            let task = wanted.task(container);
            let is_replaced_or_stopped = task.is_none_or(|task| {
                task.desired >= DesiredState::Shutdown || operation.task.as_ref() != Some(&task.id)
            });
            match operation.activity {
                Activity::Preparing | Activity::PostStart => is_replaced_or_stopped,
                Activity::Draining => task.is_none_or(|task| !task.is_draining()),
                Activity::PreStop => task.is_some_and(|task| is_kill(task.stop.as_ref())),
                Activity::Nothing | Activity::Starting => false,
            }
        };
        let objects: Vec<ObjectRef> = self
            .in_flight
            .iter()
            .filter(|(object, operation)| is_unwanted(object, operation))
            .map(|(object, _)| object.clone())
            .collect();
        for object in objects {
            let (Some(operation), ObjectRef::Container(container)) =
                (self.in_flight.remove(&object), object)
            else {
                continue;
            };
            operation.abort.abort();
            if let (Activity::PostStart | Activity::Draining | Activity::PreStop, Some(current)) = (
                operation.activity,
                self.observed.containers.get_mut(&container),
            ) {
                if operation.activity == Activity::PreStop {
                    current.hooks = Hooks::BeforeStop;
                }
                continue;
            }
            self.observed.containers.insert(
                container,
                HostContainer::new(operation.task, ContainerPhase::Unprepared),
            );
        }
    }

    /// Reverts the stop to its previous stage after a failed signal or kill, so that the step is
    /// planned again.
    fn revert_stop_stage(&mut self, object: &ObjectRef, op: &Op) {
        let stage = match op {
            Op::Signal { .. } => StopStage::NotSent,
            Op::Kill(_) => StopStage::Signal,
            _ => return,
        };
        let container = self.container_mut(object);
        if let Some(stopping) = container.and_then(|container| container.stop.as_mut()) {
            stopping.by = stage;
        }
    }

    pub(super) fn finish_operation(
        &mut self,
        FinishedOperation { number, op, result }: FinishedOperation,
    ) {
        let object = op.subject();
        if self
            .in_flight
            .get(&object)
            .is_none_or(|operation| operation.number != number)
        {
            // The operation was canceled, but finished before it could be aborted.
            return;
        }
        self.in_flight.remove(&object);
        match result {
            Ok(done) => {
                self.backoffs.remove(&object);
                (self.operation_error_tx)
                    .send_if_modified(|errors| errors.remove(&object).is_some());
                self.succeed(op, done);
            }
            Err(error) => self.fail(&object, op, error),
        }
    }

    fn succeed(&mut self, op: Op, done: Done) {
        match (op, done) {
            (Op::EnsureNetwork(network), _) => {
                self.observed
                    .networks
                    .insert(network.id.clone(), Some(network));
            }
            (Op::RemoveNetwork(id), _) => {
                self.observed.networks.remove(&id);
            }
            (Op::EnsureVolume(spec), _) => {
                if let Some(former) = &spec.set_aside_from {
                    self.observed.volumes.remove(former);
                }
                self.observed.volumes.insert(spec.name.clone(), Some(spec));
            }
            (Op::RemoveVolume(name), _) => {
                self.observed.volumes.remove(&name);
            }
            (Op::Prepare(run), done) => {
                let mut current =
                    HostContainer::new(Some(run.task.id.clone()), ContainerPhase::Prepared);
                if let Done::Prepared {
                    image_id,
                    anonymous_volumes,
                    anonymous_mounts,
                    borrowed_volumes,
                } = done
                {
                    current.image_id = Some(image_id);
                    current.anonymous_volumes = anonymous_volumes;
                    current.anonymous_mounts = anonymous_mounts;
                    current.borrowed_volumes = borrowed_volumes;
                    // The container has taken over the abandoned volumes, or has newer ones.
                    if anonymous_volumes {
                        self.observed.abandoned_volumes.remove(&run.task.name);
                    }
                }
                self.observed
                    .containers
                    .insert(run.task.container.clone(), current);
            }
            (
                Op::Start(run) | Op::Adopt(run),
                Done::Started {
                    pid,
                    started_at,
                    ports,
                    health,
                    hooks,
                    namespaces,
                    networks,
                    borrowed_volumes,
                    warnings,
                },
            ) => {
                let volume_sources = task_status::volume_sources(&run.task, &self.observed);
                if let Some(current) = self.observed.containers.get_mut(&run.task.container) {
                    current.volume_sources = volume_sources;
                    current.borrowed_volumes = borrowed_volumes;
                    current.ports = ports;
                    current.hooks = hooks;
                    current.namespaces = namespaces;
                    current.networks = Some(networks);
                    current.warnings = warnings;
                    // The first health check may have been faster.
                    current.health = current.health.take().or(health);
                    // The container's exit event may have arrived first.
                    if matches!(
                        current.phase,
                        ContainerPhase::Prepared | ContainerPhase::Unadopted { .. }
                    ) {
                        current.phase = ContainerPhase::Running { pid, started_at };
                    }
                }
            }
            (Op::Reconnect(run), _) => {
                if let Some(current) = self.observed.containers.get_mut(&run.task.container) {
                    let interfaces = run.task.interfaces.iter();
                    let networks = interfaces.map(|interface| interface.network.clone());
                    current.networks = Some(networks.collect());
                    current.connect_error = None;
                }
            }
            (Op::Release(id), _) => {
                if let Some(current) = self.observed.containers.get_mut(&id)
                    && let ContainerPhase::Ended(exit) = &current.phase
                {
                    current.phase = ContainerPhase::Released(exit.clone());
                }
            }
            (Op::Remove { container, .. }, done) => {
                if let Done::Abandoned(name, created_at) = done {
                    self.observed.abandoned_volumes.insert(name, created_at);
                    self.reported_volumes = None;
                }
                self.observed.containers.remove(&container);
            }
            (Op::Drain { container, .. }, _) => self.end_draining(&container),
            (Op::PostStart(run), _) => self.set_hooks(&run, Hooks::Idle),
            (Op::PreStop { run, .. }, _) => self.set_hooks(&run, Hooks::BeforeStop),
            (Op::Start(_) | Op::Adopt(_) | Op::Signal { .. } | Op::Kill(_), _) => {}
        }
    }

    fn end_draining(&mut self, container: &ContainerId) {
        let container = self.observed.containers.get_mut(container);
        if let Some(draining) = container.and_then(|container| container.draining.as_mut()) {
            draining.is_over = true;
        }
    }

    fn set_hooks(&mut self, run: &Run, hooks: Hooks) {
        if let Some(current) = self.observed.containers.get_mut(&run.task.container)
            && current.phase.is_alive()
        {
            current.hooks = hooks;
        }
    }

    /// Handles a failed operation. A container that cannot be prepared or started is reported to
    /// the leader as failed, and the leader decides whether to retry. The node retries all other
    /// operations itself.
    fn fail(&mut self, object: &ObjectRef, op: Op, error: OpError) {
        let date = self.clock.date();
        match op {
            Op::Prepare(run) => {
                info!(container = %run.task.name, %error, "cannot prepare container");
                let phase = ContainerPhase::Rejected {
                    reason: error.reason,
                    reason_code: error.reason_code,
                    at: date,
                };
                let current = HostContainer::new(Some(run.task.id.clone()), phase);
                self.observed
                    .containers
                    .insert(run.task.container.clone(), current);
            }
            Op::Start(run) => {
                info!(container = %run.task.name, %error, "cannot start container");
                if let Some(current) = self.observed.containers.get_mut(&run.task.container) {
                    current.phase = failed_start(error, date);
                }
            }
            Op::PostStart(run) => {
                info!(container = run.task.name, %error, "post_start hook failed: stopping container");
                self.set_hooks(&run, Hooks::Failed(error.reason));
            }
            Op::Drain { container, .. } => self.end_draining(&container),
            Op::PreStop { run, .. } => {
                warn!(container = run.task.name, %error, "pre_stop hook failed: stopping container anyway");
                // `run` may be the next task of the container already.
                if let Some(task) = self.container_mut(object).and_then(|it| it.task.clone()) {
                    let reason = error.reason;
                    (self.stop_problems).add(
                        task,
                        &run.task.name,
                        StopProblem::HookFailed { reason },
                    );
                }
                self.set_hooks(&run, Hooks::BeforeStop);
            }
            op => self.back_off(object, &op, error, self.clock.now()),
        }
    }

    fn back_off(&mut self, object: &ObjectRef, op: &Op, error: OpError, now: Timestamp) {
        self.revert_stop_stage(object, op);
        if matches!(op, Op::Reconnect(_))
            && let Some(current) = self.container_mut(object)
        {
            current.connect_error = Some(error.reason.clone());
        }
        self.backoffs
            .retain(|other, backoff| other != object || backoff.op == op.name());
        let backoff = self
            .backoffs
            .entry(object.clone())
            .or_insert(OperationBackoff {
                op: op.name(),
                failures: 0,
                retry_at: now,
            });
        let wait = MIN_RETRY_BACKOFF
            .saturating_mul(1 << backoff.failures.min(16))
            .min(MAX_RETRY_BACKOFF);
        backoff.failures += 1;
        backoff.retry_at = now.plus(wait);
        warn!(?object, %error, retry_in = ?wait, "cannot {}", op.name());
        if let Op::EnsureNetwork(network) = op
            && backoff.failures >= NETWORK_ATTEMPTS
        {
            self.fail_starts_on(network, &error, self.clock.date());
        }
        self.operation_error_tx.send_modify(|errors| {
            errors.insert(object.clone(), error.reason);
        });
    }

    /// Fails the standalone containers that are waiting for a network. Service containers keep
    /// waiting, and their clients show the error as progress.
    fn fail_starts_on(&mut self, network: &AssignedNetwork, error: &OpError, date: Timestamp) {
        let Some(wanted) = &self.wanted else { return };
        if matches!(self.observed.networks.get(&network.id), Some(Some(_))) {
            return;
        }
        for task in wanted.standalone_starts_on(&network.id) {
            let object = ObjectRef::Container(task.container.clone());
            if let Some(current) = self.observed.containers.get_mut(&task.container)
                && current.task.as_ref() == Some(&task.id)
                && matches!(current.phase, ContainerPhase::Prepared)
                && !self.in_flight.contains_key(&object)
            {
                let action = format!("create network {}", network.name);
                current.phase = failed_start(OpError::of_action(&action, error.clone()), date);
            }
        }
    }

    fn container_mut(&mut self, object: &ObjectRef) -> Option<&mut HostContainer> {
        match object {
            ObjectRef::Container(id) => self.observed.containers.get_mut(id),
            ObjectRef::Network(_) | ObjectRef::Volume(_) => None,
        }
    }
}

/// Returns the phase of a container whose program was not started. 125 is Docker's exit code for an
/// engine error.
fn failed_start(error: OpError, date: Timestamp) -> ContainerPhase {
    ContainerPhase::Ended(Exit {
        code: error.exit_code.unwrap_or(125),
        oom_killed: false,
        started_at: None,
        finished_at: date,
        error: Some(error.reason),
        error_code: error.reason_code,
    })
}
