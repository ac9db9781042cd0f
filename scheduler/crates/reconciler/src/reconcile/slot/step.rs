//! Carries out the decisions about slots.

use std::sync::Arc;

use wharfie_model::service::Service;
use wharfie_model::slot::{Cause, Hold, Slot};
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState, TaskStatus, WaitsFor};
use wharfie_model::time::Timestamp;

use super::decide::{Action, Held, decide};
use super::identity::are_passed_on;
use super::layout::{is_outdated_work, is_wanted};
use super::roles::{is_owner, is_successor, owner_of, successor_of};
use super::rows::{change_row, discard_successor};
use super::runs::{has_ended_or_is_stopping, is_latest_run, is_live, is_serving};
use super::tasks::{keeping_log, observe, remove, remove_keeping_log, run_again, withdraw};
use super::view;
use crate::reconcile::allocate::reuse;
use crate::reconcile::stop::Dependents;
use crate::reconcile::{fencing, gate, restart, rollout, volume_copies};
use crate::state::{Change, Draft, State, is_on_node};

/// Number of runs kept per container: the last one and the one before.
const KEPT_RUNS: usize = 2;
/// The longest sequence of steps that needs no report: discard, resume, stop, promote.
const MAX_STEPS: usize = 4;

/// Advances all slots. Returns the time at which the next successor will have proven itself.
pub fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let services: Vec<Arc<Service>> = draft.state().unsettled_services().cloned().collect();
    let (mut dependents, mut wake_at) = (Dependents::default(), None);
    for service in &services {
        let slots: Vec<Arc<Slot>> = draft.state().slots_of(&service.id).cloned().collect();
        for slot in slots.iter().filter(|_| service.removal.is_none()) {
            for _ in 0..MAX_STEPS {
                if step(draft, slot, &mut dependents).is_none() {
                    break;
                }
            }
            let proven_at = proven_at(draft.state(), slot, draft.now);
            wake_at = [wake_at, proven_at].into_iter().flatten().min();
            forget_if_empty(draft, service, slot.number);
        }
    }
    wake_at
}

/// Takes the next step of a slot. Returns `None` if it has changed nothing.
fn step(draft: &mut Draft<'_>, slot: &Slot, dependents: &mut Dependents) -> Option<()> {
    let (state, before) = (draft.state(), draft.len());
    let (service, slot) = (
        state.service(&slot.service)?,
        state.slot(&slot.service, slot.number)?,
    );
    let held = view::held(slot);
    let successor_state = view::successor(state, service, slot, draft.now);
    let action = decide(held, view::owner(state, service, slot), successor_state)?;
    let owner = owner_of(state, slot).cloned();
    let successor = successor_of(state, slot).map(|(task, cause)| (task.clone(), cause));
    let (service, slot) = (service.clone(), slot.clone());
    match action {
        Action::StartOwner => start_created(draft, &service, owner.as_deref()?),
        Action::RestartOwner => restart::by_policy(draft, owner.as_deref()?),
        Action::StopOwner => stop_owner(draft, &service, owner.as_deref()?, held, dependents),
        Action::SuspendOwner => suspend(draft, &service, &slot, owner.as_deref()?, dependents),
        Action::ResumeOwner => resume(draft, &service, &slot, owner.as_deref()),
        Action::StartSuccessor => start_created(draft, &service, &successor?.0),
        Action::RestartSuccessor => restart::by_policy(draft, &successor?.0),
        Action::DiscardSuccessor => discard_successor(draft, &service, slot.number),
        Action::Promote => {
            let (new, cause) = successor?;
            promote(draft, &service, owner.as_deref(), &new);
            // The slot is down already, so the container does not wait for its dependencies again.
            let is_due = cause != Cause::Create && held != Held::ByUser && is_on_node(&new);
            if is_due && slot.holds.iter().all(|hold| *hold == Hold::Successor) {
                start(draft, &new);
            }
        }
    }
    (draft.len() > before).then_some(())
}

fn proven_at(state: &State, slot: &Slot, now: Timestamp) -> Option<Timestamp> {
    let (new, _) = successor_of(state, state.slot(&slot.service, slot.number)?)?;
    let service = state.service(&slot.service).filter(|_| is_serving(new))?;
    Some(rollout::proven_at(state, service, new, now)).filter(|at| *at > now)
}

/// Makes the successor the owner. The previous owner is stopped, and then removed by [`tidy`].
fn promote(draft: &mut Draft<'_>, service: &Service, old: Option<&Task>, new: &Task) {
    rollout::record_replacement(draft, service, old, new);
    change_row(draft, &service.id, new.slot, |row| {
        row.owner = Some(new.container.clone());
        row.successor = None;
        row.holds.remove(&Hold::Successor);
    });
    let Some(old) = old else {
        return;
    };
    let request = StopRequest {
        remove_volumes: !are_passed_on(service, old),
        drain: Some(service.drain_timeout()),
        ..keeping_log(draft.state(), old, &service.dismissal_of(old))
    };
    let runs: Vec<Arc<Task>> = draft
        .state()
        .container_tasks(&old.container)
        .cloned()
        .collect();
    if !runs.iter().any(|run| is_live(run)) {
        let request = StopRequest {
            drain: None,
            ..request
        };
        return remove(draft, old, &request);
    }
    for run in runs.iter().filter(|run| !run.status.state.is_terminal()) {
        let stop = Some(request.clone());
        draft.push(Change::Desire(run.id.clone(), DesiredState::Shutdown, stop));
    }
}

/// Starts a container that was only created, once its dependencies allow that, unless an update is about to
/// replace it.
fn start_created(draft: &mut Draft<'_>, service: &Service, task: &Task) {
    let is_due = task.version == service.version || service.rollout.has_ended();
    if task.waits_for != WaitsFor::Dependencies
        || is_due && gate::may_start_created(draft.state(), service, task)
    {
        start(draft, task);
    }
}

/// Starts a container that is prepared, unless a copy or another container still needs its data. Its deadline counts from
/// now, however long ago it was created.
pub(in crate::reconcile) fn start(draft: &mut Draft<'_>, task: &Task) {
    let state = draft.state();
    let Some(service) = state
        .service_of(task)
        .filter(|_| task.desired == DesiredState::Ready)
    else {
        return;
    };
    let started = Task {
        desired: DesiredState::Running,
        ..task.clone()
    };
    let is_copied = |volume: &String| volume_copies::holds_back(state, task, volume);
    // Any other container waits for these before it is placed.
    let must_wait = is_on_node(task)
        && (volume_copies::in_progress(state).iter().any(is_copied)
            || is_owner(state, task) && gate::predecessor(state, service, &started).is_some());
    if must_wait || service.bars(task) || fencing::rival(state, task).is_some() {
        return;
    }
    if is_owner(state, task) {
        reuse::before_start(draft, task);
    }
    if task.status.state == TaskState::Ready {
        let status = TaskStatus {
            at: draft.now,
            ..task.status.clone()
        };
        observe(draft, &task.id, status);
    }
    draft.desire(task, DesiredState::Running, None);
}

/// A user's stop waits for the dependents that stop too. For a successor, the connections are drained instead.
fn stop_owner(
    draft: &mut Draft<'_>,
    service: &Service,
    owner: &Task,
    held: Held,
    dependents: &mut Dependents,
) {
    if !is_on_node(owner) {
        withdraw(draft, owner);
    } else if held != Held::ByUser {
        let request = keeping_log(draft.state(), owner, &service.dismissal_of(owner));
        draft.retire(owner, DesiredState::Shutdown, Some(&request));
    } else if owner.desired == DesiredState::Ready
        || !dependents.are_stopping(draft.state(), service)
    {
        draft.desire(owner, DesiredState::Shutdown, Some(&service.stop));
    }
}

/// Stops an owner once its dependents with a hold have stopped. It gets its next run immediately, because the hold
/// may end before it has stopped.
fn suspend(
    draft: &mut Draft<'_>,
    service: &Service,
    slot: &Slot,
    owner: &Task,
    dependents: &mut Dependents,
) {
    let state = draft.state();
    if dependents.are_suspending(state, service) {
        return;
    }
    let node = owner.node.as_ref().and_then(|node| state.nodes.get(node));
    let reason = match (slot.holds.first(), node) {
        (Some(Hold::Copy(volume)), _) => format!("volume {volume} is being copied"),
        (Some(Hold::Drain), Some(node)) => format!("node {} is drained", node.name()),
        _ => return,
    };
    draft.retire(owner, DesiredState::Shutdown, None);
    run_again(draft, owner, WaitsFor::UnfailedDependencies, &reason);
}

fn resume(draft: &mut Draft<'_>, service: &Service, slot: &Slot, owner: Option<&Task>) {
    change_row(draft, &slot.service, slot.number, |row| {
        row.holds.remove(&Hold::Successor);
    });
    // A container that has exited on its own is left to its restart policy.
    let was_stopped = |owner: &&Task| {
        has_ended_or_is_stopping(owner)
            && !matches!(owner.status.state, TaskState::Failed | TaskState::Complete)
            && !service.bars(owner)
            && !is_outdated_work(draft.state(), service, owner)
    };
    if let Some(owner) = owner.filter(was_stopped) {
        let reason = "restarting, because its replacement could not be started";
        run_again(draft, owner, WaitsFor::UnfailedDependencies, reason);
    }
}

/// Drops the row of a slot that has no container and that its service does not need. A global service needs the slot
/// again when its node returns, so the row of a stopped one stays.
fn forget_if_empty(draft: &mut Draft<'_>, service: &Service, number: u32) {
    let state = draft.state();
    let row = state.slot(&service.id, number);
    let is_empty = row.is_some_and(|row| owner_of(state, row).is_none() && row.successor.is_none());
    let stays_stopped = service.is_on_each_node() && state.is_stopped(&service.id, number);
    if is_empty && !stays_stopped && !is_wanted(state, service, number) {
        draft.push(Change::RemoveSlot(service.id.clone(), number));
    }
}

/// Removes the containers that have no role, and drops the runs that nobody needs.
pub(in crate::reconcile) fn tidy(draft: &mut Draft<'_>, service: &Service) {
    let has_ended = |task: &&Arc<Task>| {
        task.status.state.is_terminal() || task.desired >= DesiredState::Shutdown
    };
    let tasks = draft.state().service_tasks(&service.id).filter(has_ended);
    for task in tasks.cloned().collect::<Vec<_>>() {
        let state = draft.state();
        if !is_on_node(&task) {
            withdraw(draft, &task);
        } else if !task.status.state.is_terminal() {
        } else if is_surplus_run(state, &task) {
            draft.push(Change::RemoveTask(task.id.clone()));
        } else if is_latest_run(state, &task)
            && !is_owner(state, &task)
            && !is_successor(state, &task)
        {
            let request = StopRequest {
                remove_volumes: task.stop.as_ref().is_some_and(|stop| stop.remove_volumes),
                ..StopRequest::default()
            };
            if task.desired != DesiredState::Remove {
                remove_keeping_log(draft, &task, &request);
            }
        } else {
            // Otherwise a node that has lost its data would start it again.
            draft.desire(&task, DesiredState::Shutdown, None);
        }
    }
}

/// Returns whether a run is older than the kept ones. The last one that has started stays too: it shows
/// that the container may have data, and that clients know its addresses.
fn is_surplus_run(state: &State, task: &Task) -> bool {
    let later = || {
        state
            .container_tasks(&task.container)
            .filter(|run| run.id > task.id)
    };
    let has_started = |run: &Task| run.status.started_at.is_some();
    later().count() >= KEPT_RUNS && (!has_started(task) || later().any(|run| has_started(run)))
}
