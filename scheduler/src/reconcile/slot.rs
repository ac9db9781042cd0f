//! A slot: a numbered position in a service, with its containers and their runs (tasks).
//!
//! ```text
//! service web, slot 2:   container a1 (version 3): run, run, run
//!                        container b7 (version 4): run            ← the last task takes precedence
//! ```
//!
//! After a failed update, the last container is not the authoritative one: use [`current`],
//! [`is_kept`] or [`may_run_again`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use wharfie_model::fencing::Autonomy;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, NodeStatus};
use wharfie_model::reason::ReasonCode;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::schedule::JobRun;
use wharfie_model::service::{DependencyCondition, RestartCondition, Service, ServiceMode};
use wharfie_model::task::{
    DesiredState, HealthStatus, LastFailure, StopRequest, Task, TaskState, TaskStatus, WaitsFor,
};
use wharfie_model::time::Timestamp;

use super::allocate::reuse;
use super::data::{self, anonymous};
use super::{gate, place, rollout};
use crate::state::{Change, Draft, State, is_on_node};

/// Reason for another run of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RerunCause {
    /// A user requested it.
    User(WaitsFor),
    /// The restart policy, with the consecutive failures so far and the end of the backoff.
    Policy {
        failures: u32,
        start_after: Timestamp,
    },
}

/// Returns the slots that a service should have, with their node if it is fixed.
///
/// A global service has one slot per eligible node: the existing slot, or otherwise the lowest free
/// number. A node that is down keeps its slot, and so does a node where a job has completed, or
/// a drained node with anonymous volumes. A paused node gets no new slot.
///
/// A scheduled service has the slots of its current run.
pub fn layout(state: &State, service: &Service) -> BTreeMap<u32, Option<NodeId>> {
    if service.is_scheduled() {
        return scheduled(service).map(|slot| (slot, None)).collect();
    }
    let count = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Standalone { .. } => 1,
        ServiceMode::Global | ServiceMode::GlobalJob => return on_each_node(state, service),
    };
    (1..=count).map(|slot| (slot, None)).collect()
}

/// Returns the slots of the current run.
fn scheduled(service: &Service) -> Range<u32> {
    let run = service.job.as_ref().and_then(|job| job.current());
    run.map_or(0..0, JobRun::slots)
}

fn on_each_node(state: &State, service: &Service) -> BTreeMap<u32, Option<NodeId>> {
    let mut slots: BTreeMap<&NodeId, &Arc<Task>> = BTreeMap::new();
    let mut taken = BTreeSet::new();
    for task in state.service_tasks(&service.id) {
        taken.insert(task.slot);
        if let Some(node) = &task.node {
            slots.insert(node, task);
        }
    }
    let mut free = (1..).filter(|number| !taken.contains(number));
    let eligibility = place::GlobalPlacement::of(state, service);
    // Without its container, the job would run again when the node is eligible again.
    let has_completed = |task: &Task| {
        task.status.state == TaskState::Complete
            && task.desired != DesiredState::Remove
            && task.version == service.version
            && runs_once(state, service)
    };
    let waits_with_data =
        |task: &Task, node| data::keeps_anonymous_volumes(service, task) && eligibility.suits(node);
    let mut layout = BTreeMap::new();
    for node in state.nodes.values() {
        let slot = match slots.get(&node.id) {
            Some(task)
                if eligibility.keeps(node)
                    || has_completed(task)
                    || waits_with_data(task, node) =>
            {
                Some(task.slot)
            }
            None if eligibility.accepts(node) => free.next(),
            _ => None,
        };
        layout.extend(slot.map(|slot| (slot, Some(node.id.clone()))));
    }
    layout
}

/// Returns whether this is a one-shot: a service that others expect to exit, such as a migration.
pub fn is_one_shot(state: &State, service: &Service) -> bool {
    let (Some(stack), name) = (&service.stack, &service.spec.name) else {
        return false;
    };
    // It would never stay completed.
    if service.spec.restart.condition == RestartCondition::Always {
        return false;
    }
    state.stack_services(stack).any(|other| {
        let condition = other.spec.depends_on.get(name).map(|found| found.condition);
        condition == Some(DependencyCondition::ServiceCompletedSuccessfully)
    })
}

/// Returns whether the service's work is done when it exits with code 0: a job, or a
/// [one-shot](is_one_shot).
pub(crate) fn runs_once(state: &State, service: &Service) -> bool {
    service.is_job() || is_one_shot(state, service)
}

/// Returns whether another run of the container may repeat its work, so that maintenance must not
/// cause one. A standalone container may be a job unless its policy restarts it after it succeeds.
pub(super) fn must_not_repeat(state: &State, task: &Task) -> bool {
    state.service_of(task).is_some_and(|service| {
        let ServiceMode::Standalone { auto_remove } = service.spec.mode else {
            return runs_once(state, service);
        };
        let may_complete = matches!(
            service.spec.restart.condition,
            RestartCondition::Never | RestartCondition::OnFailure
        );
        auto_remove || may_complete || service.is_one_off()
    })
}

/// Returns whether the service should have this slot.
pub fn is_wanted(state: &State, service: &Service, slot: u32) -> bool {
    if service.is_scheduled() {
        return scheduled(service).contains(&slot);
    }
    match service.spec.mode {
        ServiceMode::Replicated { replicas } => slot <= replicas,
        ServiceMode::ReplicatedJob { completions, .. } => slot <= completions,
        ServiceMode::Standalone { .. } => slot == 1,
        ServiceMode::Global | ServiceMode::GlobalJob => layout(state, service).contains_key(&slot),
    }
}

/// Creates a container in a slot. `replaces` is the previous container of the slot; `node` is the fixed node
/// of the slot. The successor of a container with anonymous volumes is tied to their node from the start.
pub fn make(
    draft: &mut Draft<'_>,
    service: &Service,
    slot: u32,
    desired: DesiredState,
    replaces: Option<&Task>,
    node: Option<&NodeId>,
) -> Task {
    let writer = replaces.and_then(|_| anonymous::writer(draft.state(), service, slot).cloned());
    let source =
        (writer.as_deref().or(replaces)).filter(|old| anonymous::are_passed_on(service, old));
    let heir_of = source.filter(|old| data::keeps_anonymous_volumes(service, old));
    let has_local_data = |old: &&Task| {
        data::is_named_after_node(&service.spec) && is_on_node(old)
            || data::stays_for_joiner(draft.state(), service, old)
    };
    let stays_with = heir_of.or_else(|| replaces.filter(has_local_data));
    let mut status = TaskStatus::new(TaskState::New, draft.now, "created");
    status.anonymous_volumes = heir_of.is_some();
    let mut former_ports = replaces.map(Task::ports_to_keep).unwrap_or_default();
    let ports = &service.spec.container.ports;
    former_ports.retain(|key, _| ports.iter().any(|port| port.key() == *key));
    let task = Task {
        id: draft.task_id(),
        container: draft.container_id(),
        service: service.id.clone(),
        slot,
        name: service.container_name(slot),
        version: service.version,
        node: node.or_else(|| stays_with?.node.as_ref()).cloned(),
        desired,
        stop: None,
        status,
        attachments: Vec::new(),
        resources: BTreeMap::new(),
        waits_for: WaitsFor::Dependencies,
        replaces: source.and_then(|old| anonymous::owner(draft.state(), old)),
        former_ports,
        failures: 0,
        restarts: 0,
        failed_nodes: 0,
        autonomy: Autonomy::Full,
        stopped_as_unhealthy: None,
        start_after: Timestamp::EPOCH,
        created_at: draft.now,
        container_created_at: draft.now,
    };
    draft.set_task(task.clone());
    task
}

/// Adds another run of the same container, on the same node and with the same addresses. It starts when the
/// previous run has ended. A container that a failed update has kept takes its slot back. A successor that has not started
/// yet, or that a user restarts, is only prepared while the container that it replaces runs: the update decides when it starts.
pub fn rerun(
    draft: &mut Draft<'_>,
    before: &Task,
    desired: DesiredState,
    cause: RerunCause,
    reason: impl Into<String>,
) {
    let has_ended_by_itself =
        matches!(before.status.state, TaskState::Failed | TaskState::Complete);
    let is_crash = has_ended_by_itself && matches!(cause, RerunCause::Policy { .. });
    let desired = if !is_crash && replaces_running(draft.state(), before) {
        DesiredState::Ready
    } else {
        desired
    };
    // A restart would imply that the container has run.
    let was_only_prepared = before.status.state == TaskState::Shutdown && !has_run(before);
    let (waits_for, failures, restarts, start_after) = match cause {
        RerunCause::User(waits_for) => (waits_for, 0, 0, Timestamp::EPOCH),
        RerunCause::Policy {
            failures,
            start_after,
        } => (
            WaitsFor::UnfailedDependencies,
            failures,
            before.restarts + u32::from(!was_only_prepared),
            start_after,
        ),
    };
    for other in later_containers(draft.state(), before) {
        draft.desire(&other, DesiredState::Shutdown, None);
    }
    let task = Task {
        id: draft.task_id(),
        desired,
        stop: None,
        status: (before.status).followed_by(TaskStatus::new(TaskState::New, draft.now, reason)),
        waits_for,
        former_ports: before.ports_to_keep(),
        failures,
        restarts,
        stopped_as_unhealthy: None,
        start_after,
        created_at: draft.now,
        ..before.clone()
    };
    draft.set_task(task.clone());
    // This may be the first start of a successor that was stopped while it was only prepared.
    if desired == DesiredState::Running {
        reuse::before_start(draft, &task);
    }
}

/// Returns whether an earlier container in the slot is still alive.
fn replaces_running(state: &State, task: &Task) -> bool {
    state.service_tasks(&task.service).any(|other| {
        let is_earlier = other.container != task.container && other.id < task.id;
        other.slot == task.slot && is_earlier && is_live(other)
    })
}

/// Returns the runs of the containers that an update created after this one in its slot.
fn later_containers(state: &State, task: &Task) -> Vec<Arc<Task>> {
    let is_later = |other: &&Arc<Task>| {
        other.slot == task.slot && other.container != task.container && other.id > task.id
    };
    let tasks = state.service_tasks(&task.service);
    tasks.filter(is_later).cloned().collect()
}

/// Removes what a failed update left alongside a container that it kept, because that container is
/// leaving its node. The slot then gets a new container of the same version, like the slots that
/// the update has not reached.
pub(super) fn make_way(draft: &mut Draft<'_>, service: &Service, slot: u32) {
    let state = draft.state();
    let is_failed = |task: &Arc<Task>| task.version == service.version && !is_serving(task);
    let is_beside = |task: &&Arc<Task>| task.slot == slot && is_failed(task);
    let failed = state.service_tasks(&service.id).filter(is_beside);
    for task in failed.cloned().collect::<Vec<_>>() {
        dismiss(draft, service, &task, DesiredState::Remove);
    }
}

/// Stops a container temporarily, for a drain or a copy of its volume. It gets its next run
/// immediately, because the reason may go away before it has stopped. A container of an older
/// version would otherwise also count as replaced, and be removed.
pub(super) fn suspend(draft: &mut Draft<'_>, task: &Task, reason: String) {
    let state = draft.state();
    let runs_again = (state.service_of(task)).is_some_and(|service| {
        let is_stopped = service.removal.is_some() || service.stopped_slots.contains(&task.slot);
        !is_stopped && may_run_again(state, service, task)
    });
    let is_running = task.desired == DesiredState::Running;
    draft.retire(task, DesiredState::Shutdown, None);
    if runs_again && is_running {
        let cause = RerunCause::User(WaitsFor::UnfailedDependencies);
        rerun(draft, task, DesiredState::Running, cause, reason);
    }
}

/// Adds the next run of a container at a user's request.
pub(crate) fn run_again(draft: &mut Draft<'_>, task: &Task, waits_for: WaitsFor, reason: &str) {
    rerun(
        draft,
        task,
        DesiredState::Running,
        RerunCause::User(waits_for),
        reason,
    );
}

/// Returns whether a container that is not being removed needs a new run in order to start: a run
/// that is stopping cannot be resumed.
pub(crate) fn has_ended_or_is_stopping(task: &Task) -> bool {
    match task.desired {
        DesiredState::Ready | DesiredState::Running => task.status.state.is_terminal(),
        DesiredState::Shutdown => true,
        DesiredState::Remove => false,
    }
}

/// Stops the current run of a container, if there is one, and adds the next.
pub fn restart(draft: &mut Draft<'_>, task: &Task, request: &StopRequest, waits_for: WaitsFor) {
    let has_not_started = !task.status.state.is_terminal()
        && (task.desired == DesiredState::Ready || task.status.state < TaskState::Assigned);
    if has_not_started {
        // It starts now that its slot is not stopped any more.
        return;
    }
    draft.desire(task, DesiredState::Shutdown, Some(request));
    run_again(draft, task, waits_for, "restarted by the user");
}

/// Returns the stop request for a container that its service continues without. Its log and its
/// last failure outlive it.
pub(super) fn keeping_log(state: &State, task: &Task, request: &StopRequest) -> StopRequest {
    let failure = state
        .container_tasks(&task.container)
        .rev()
        .find_map(|run| {
            let Some(reason) = rollout::failure(state, run) else {
                // A stopped container no longer shows that it was unhealthy.
                return run.stop.as_ref()?.failure.clone();
            };
            Some(Box::new(LastFailure {
                at: run.status.finished_at.unwrap_or(run.status.at),
                exit_code: run.status.exit_code,
                reason,
            }))
        });
    StopRequest {
        keeps_log: true,
        failure,
        ..request.clone()
    }
}

/// Drains and stops a container that its service no longer needs.
pub(crate) fn dismiss(
    draft: &mut Draft<'_>,
    service: &Service,
    task: &Task,
    desired: DesiredState,
) {
    let request = keeping_log(draft.state(), task, &service.dismissal_of(task));
    draft.retire(task, desired, Some(&request));
}

/// Returns the container that a service-wide command applies to. During an update, that is the new
/// container. It is never a [superseded migration](is_superseded_migration).
pub(crate) fn for_command<'a>(
    state: &'a State,
    service: &Service,
    slot: u32,
) -> Option<&'a Arc<Task>> {
    let may_run = |task: &&Arc<Task>| !is_superseded_migration(state, service, task);
    let kept = (service.rollout.has_ended()).then(|| current(state, service, slot));
    (kept.flatten().filter(may_run)).or_else(|| last(state, service, slot).filter(may_run))
}

/// Returns whether this is the completed run of another version of a migration. Its container is
/// kept only so that a rollback finds it completed: the data may have changed since.
pub(crate) fn is_superseded_migration(state: &State, service: &Service, task: &Task) -> bool {
    task.version != service.version
        && task.status.state == TaskState::Complete
        && is_one_shot(state, service)
}

/// Returns whether this is the latest run of an older-version container that a failed or paused
/// update left in place.
pub fn is_kept(state: &State, service: &Service, task: &Task) -> bool {
    service.rollout.has_ended()
        && task.version != service.version
        && current(state, service, task.slot).is_some_and(|kept| kept.id == task.id)
}

/// Returns whether another run may follow this one: it is the [`last`] in its slot, or [`is_kept`].
/// All other containers are being replaced.
pub(crate) fn may_run_again(state: &State, service: &Service, task: &Task) -> bool {
    last(state, service, task.slot).is_some_and(|last| last.id == task.id)
        || is_kept(state, service, task)
}

/// Returns the container with this name. During a replacement, and after a failed update, two
/// containers share the name, and it refers to the serving one.
pub fn named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Task>> {
    let last = state.tasks.values().rev().find(|task| task.name == name)?;
    let service = state.service_of(last)?;
    let current = current(state, service, last.slot);
    current.filter(|task| task.name == name).or(Some(last))
}

/// Returns the container whose namespaces or volumes another one shares, by its name, its id, or an
/// id prefix of at least 12 digits.
pub fn joined<'a>(state: &'a State, text: &str) -> Option<&'a Arc<Task>> {
    let by_id = || {
        let mut tasks = state.tasks.values().rev();
        tasks.find(|task| text.len() >= 12 && task.container.as_str().starts_with(text))
    };
    named(state, text).or_else(by_id)
}

/// Returns the container that a slot's name or number refers to: the last one, unless it is not
/// serving yet and an older version is running. After a failed update, this is the container that
/// the update kept, even if it has exited since.
pub fn current<'a>(state: &'a State, service: &Service, slot: u32) -> Option<&'a Arc<Task>> {
    let last = last(state, service, slot)?;
    let has_ended = service.rollout.has_ended();
    // These phases begin only after the new containers have proven themselves.
    let is_proven = matches!(
        service.rollout.phase,
        RolloutPhase::RolledBack | RolloutPhase::Canary
    );
    let is_only_one = state.slots(&service.id).len() == state.tasks_of(&service.id).len();
    if is_only_one
        || last.version != service.version
        || service.rollout.has_succeeded()
        || is_serving(last) && (!has_ended || is_proven)
    {
        return Some(last);
    }
    let was_stopped = service.stopped_slots.contains(&slot);
    let is_left = |task: &&Arc<Task>| {
        let may_serve = match task.status.state {
            TaskState::Running if task.desired == DesiredState::Running => true,
            _ if was_replaced_by(service, task, last) => false,
            TaskState::Running => has_ended && was_stopped,
            TaskState::Failed | TaskState::Complete => has_ended,
            // The update itself stops the containers that it replaces, but not in favor of one that
            // cannot be started.
            TaskState::Shutdown => {
                has_ended && (was_stopped || last.status.state == TaskState::Rejected)
            }
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Preparing
            | TaskState::Ready
            | TaskState::Starting => has_ended && task.restarts > 0,
            TaskState::Rejected | TaskState::Orphaned => false,
        };
        task.slot == slot
            && task.version != service.version
            && task.desired != DesiredState::Remove
            && is_latest_run(state, task)
            && Some(task.id.number()) > service.rollout.data_restored_after
            && may_serve
    };
    // A superseded update may have left a container that was only prepared.
    let left = state.service_tasks(&service.id).filter(is_left);
    let kept = left.max_by_key(|task| has_container_run(state, task));
    Some(kept.unwrap_or(last))
}

/// Returns the last run in a slot. A container that is being removed counts only if there is no
/// other, since it stays in the state for as long as its node is down.
pub fn last<'a>(state: &'a State, service: &Service, slot: u32) -> Option<&'a Arc<Task>> {
    let last = state.slots(&service.id).get(&slot)?;
    if last.desired != DesiredState::Remove {
        return Some(last);
    }
    let staying = state.service_tasks(&service.id).rfind(|task| {
        task.slot == slot && task.desired != DesiredState::Remove && is_latest_run(state, task)
    });
    staying.or(Some(last))
}

/// Returns the [`last`] run in each slot of a service.
pub(crate) fn last_tasks<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let slots = state.slots(&service.id).keys();
    slots.filter_map(|slot| last(state, service, *slot))
}

/// Returns whether this is its container's latest run. An earlier run says nothing about its
/// container.
pub(crate) fn is_latest_run(state: &State, task: &Task) -> bool {
    (state.container(&task.container)).is_some_and(|run| run.id == task.id)
}

/// Returns whether the new container, which has exited, had replaced the old one by serving for the
/// update's whole monitoring period. An old container that exited later, or that a user stopped,
/// was never replaced.
fn was_replaced_by(service: &Service, old: &Task, new: &Task) -> bool {
    let ended = new.status.started_at.zip(new.status.finished_at);
    let was_retired = (old.stop.as_ref()).is_some_and(|stop| stop.drain.is_some());
    ended.is_some_and(|(start, end)| {
        let old_end = old.status.finished_at.unwrap_or(old.created_at);
        let is_stopping =
            old.status.state == TaskState::Running && old.desired == DesiredState::Shutdown;
        let was_stopped = is_stopping || old.status.state == TaskState::Shutdown;
        let has_outlived = !was_retired && (old_end > end || was_stopped);
        end.since(start) >= service.monitor(new) && !has_outlived
    })
}

/// Returns whether the container is running, and neither unhealthy, starting up nor exiting.
pub fn is_serving(task: &Task) -> bool {
    let health = task.status.health.as_ref();
    task.status.state == TaskState::Running
        && !task.status.is_due_to(ReasonCode::Exiting)
        && health.is_none_or(|health| health.status == HealthStatus::Healthy)
}

/// Returns whether the container [is serving](is_serving), is not being stopped, and is not known to
/// be paused or cut off.
pub(crate) fn takes_requests(state: &State, task: &Task) -> bool {
    task.desired == DesiredState::Running
        && is_serving(task)
        && (task.status.health.as_ref()).is_none_or(|health| !health.is_paused)
        && gate::is_live_on_ready_node(state, task)
}

/// Returns whether this is a new container that is still waiting for its dependencies, or has no
/// node. It exists only in the state.
pub fn is_held_back(task: &Task) -> bool {
    task.status.state < TaskState::Assigned
        && task.waits_for == WaitsFor::Dependencies
        && task.created_at == task.container_created_at
}

/// Returns whether this is a successor that no node has created, for example because its image is
/// missing, alongside the container that it is to replace. It has the same name, but none of that
/// container's volumes.
pub fn is_unprepared_successor(state: &State, task: &Task) -> bool {
    let is_predecessor = |other: &Arc<Task>| {
        other.slot == task.slot
            && other.container != task.container
            && other.status.was_prepared()
            && other.status.state != TaskState::Orphaned
    };
    !(state.container_tasks(&task.container)).any(|run| run.status.was_prepared())
        && state.service_tasks(&task.service).any(is_predecessor)
}

/// Ends a run that has not reached its node, which therefore will not report its end. The only run of a standalone
/// container is kept as stopped: the container would vanish with it, and no service would create it again. So is
/// the last run that knows of a slot's anonymous volumes.
pub(super) fn withdraw(draft: &mut Draft<'_>, task: &Task) {
    let state = draft.state();
    let is_kept = (state.service_of(task))
        .filter(|service| service.removal.is_none())
        .is_some_and(|service| {
            service.is_standalone() || anonymous::is_last_record(state, service, task)
        })
        && task.desired != DesiredState::Remove
        && task.node.is_some()
        && state.container_tasks(&task.container).count() == 1;
    if !is_kept {
        return draft.push(Change::RemoveTask(task.id.clone()));
    }
    let stopped = TaskStatus::new(TaskState::Shutdown, draft.now, "stopped before it started");
    draft.set_task(Task {
        desired: DesiredState::Shutdown,
        status: task.status.followed_by(stopped),
        ..task.clone()
    });
}

/// Returns whether a node is running the container, or may start it at any moment.
pub fn is_live(task: &Task) -> bool {
    task.status.state >= TaskState::Assigned && !task.status.state.is_terminal()
}

/// Returns whether the container holds its addresses. As in Docker, a standalone container holds
/// none before it starts or after it exits: other containers may take them, and its networks may be
/// removed.
pub fn holds_addresses(state: &State, task: &Task) -> bool {
    let is_idle = task.status.state.is_terminal() || task.desired == DesiredState::Ready;
    let is_standalone = || {
        state
            .service_of(task)
            .is_some_and(|service| service.is_standalone())
    };
    !(is_idle && is_standalone())
}

/// Returns whether the container has been running, in this run or an earlier one.
pub fn has_run(task: &Task) -> bool {
    task.status.state == TaskState::Running || task.status.started_at.is_some() || task.restarts > 0
}

/// Like [`has_run`], but also for a run that a user has added and that has not started yet.
pub(crate) fn has_container_run(state: &State, task: &Task) -> bool {
    (state.container_tasks(&task.container)).any(|run| has_run(run))
}

/// Returns the slots that should have a running container.
pub fn active(state: &State, service: &Service) -> BTreeSet<u32> {
    let mut slots: BTreeSet<u32> = layout(state, service).into_keys().collect();
    slots.retain(|slot| !service.stopped_slots.contains(slot));
    slots
}

/// Returns the stopped slots that have no container, although no user has removed one: it was never
/// created, or was lost with its node. `start` and `restart` fill them.
pub(crate) fn withdrawn(state: &State, service: &Service) -> BTreeSet<u32> {
    if service.removal.is_some() || service.is_standalone() || service.is_scheduled() {
        return BTreeSet::new();
    }
    let is_empty = |slot: &u32| {
        last(state, service, *slot).is_none_or(|last| last.desired == DesiredState::Remove)
    };
    let slots = service.stopped_slots.difference(&service.removed_slots);
    (slots.copied().filter(is_empty))
        .filter(|slot| is_wanted(state, service, *slot))
        .collect()
}

/// Returns the slots of a global service whose node is down or drained. No update, restart or
/// command waits for them.
pub fn unreachable(state: &State, service: &Service) -> BTreeSet<u32> {
    if service.spec.mode != ServiceMode::Global {
        return BTreeSet::new();
    }
    let is_down = |task: &&Arc<Task>| {
        let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
        node.is_some_and(|node| {
            node.status == NodeStatus::Down
                || node.availability == Availability::Drain
                    && data::keeps_anonymous_volumes(service, task)
        })
    };
    let tasks = state.slots(&service.id).values();
    tasks.filter(is_down).map(|task| task.slot).collect()
}

/// Returns the [`active`] slots, excluding the [`unreachable()`] ones.
pub fn reachable(state: &State, service: &Service) -> BTreeSet<u32> {
    let (mut slots, unreachable) = (active(state, service), unreachable(state, service));
    slots.retain(|slot| !unreachable.contains(slot));
    slots
}

/// Returns whether the service has a container or will get one. Otherwise the service holds on to
/// neither names nor networks, which is what Docker Compose expects of a project whose containers
/// it has removed one by one.
pub fn has_containers(state: &State, service: &Service) -> bool {
    state.service_tasks(&service.id).next().is_some()
        || !active(state, service).is_empty()
        || service.job.as_ref().is_some_and(|job| !job.is_stopped)
        || service.is_asleep()
}
