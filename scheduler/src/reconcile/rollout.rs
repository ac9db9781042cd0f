//! Updates a service to its current version, a few slots at a time.
//!
//! ```text
//! stop-first:   new is prepared ─► old is stopped ─► new is started
//! start-first:  new is started  ─► new has served for `monitor` ─► old is stopped
//! next slot:    when all slots in progress have served for `monitor`, and `delay` after that
//! ```
//!
//! The old container keeps running until the new one has its image and its files. An error in the
//! file therefore costs nothing, and the downtime is only a stop and a start. Progress is derived
//! from the tasks (see [`slots`]). Only the outcome, such as a paused update, is stored (see
//! [`outcome`]).

mod cycles;
mod dependents;
pub mod exited;
mod order;
mod outcome;
mod progress;
mod sidecars;
mod slots;
mod stalled;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::rollout::{RolloutPhase, RolloutReason};
use wharfie_model::service::{AnonymousVolumes, Service, UpdateOrder};
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState, WaitsFor};
use wharfie_model::time::Timestamp;

pub use self::order::of_service as update_order;
pub(crate) use self::order::reason_to_stop_before_move;
use self::outcome::RolloutOutcome;
pub(crate) use self::progress::awaited_budget;
pub use self::progress::{RolloutProgress, progress};
use self::slots::{RolloutMode, Slot, SlotState};
pub(crate) use self::slots::{deadline, failure, is_proven};
pub(crate) use self::stalled::pause_if_stalled;
use super::allocate::reuse;
use super::fencing;
use super::gate::{self, Gate};
use super::place::{self, AvoidedNodes, Displaced, IneligibleReason};
use super::{data, disruption, nodes, owners, slot, volume_copies};
use crate::control_plane::steps;
use crate::reconcile::cache::ReconcileCache;
use crate::state::{Change, Draft, State, is_on_node};

/// Advances every service with an update in progress. Returns the time of the next step, if a step
/// is waiting on a timer.
pub(super) fn pass(draft: &mut Draft<'_>, cache: &mut ReconcileCache) -> Option<Timestamp> {
    let services = updating(draft.state(), cache, draft.now);
    services
        .iter()
        .filter_map(|service| step(draft, service))
        .min()
}

/// Returns the services with an update in progress. Caches the others, to skip them next time.
fn updating(state: &State, cache: &mut ReconcileCache, now: Timestamp) -> Vec<Arc<Service>> {
    cache.invalidate_if_changed(state, now);
    let mut ids = place::maybe_displaced(state, cache);
    ids.extend(state.unsettled_services().map(|service| &service.id));
    let services = ids
        .into_iter()
        .filter_map(|id| state.services.get(id))
        .filter(|service| service.removal.is_none());
    let mut updating = Vec::new();
    for service in services {
        if is_updating(state, service) {
            updating.push(service.clone());
        } else if !service.spec.placement.constraints.is_empty() {
            cache.set_suited(state, service);
        }
    }
    updating
}

/// Stores the outcome of finished updates. This pass runs after every pass that may still help a
/// container, so a task that has no node now cannot get one. Returns the time at which an outcome
/// may change on its own.
pub(super) fn evaluate(draft: &mut Draft<'_>, cache: &mut ReconcileCache) -> Option<Timestamp> {
    cache.invalidate_if_changed(draft.state(), draft.now);
    let services: Vec<Arc<Service>> = draft
        .state()
        .unfinished_services()
        .filter(|service| service.removal.is_none())
        .filter(|service| !service.is_standalone() && !service.is_job())
        .cloned()
        .collect();
    let mut wake = None;
    for service in services {
        // A user may have paused it, and a dependency may have marked it in this loop.
        dependents::restart_due(draft, &service.id);
        let Some(service) = draft.state().services.get(&service.id).cloned() else {
            continue;
        };
        if let Some(reason) = reason_to_pause(draft.state(), &service) {
            pause(draft, &service, RolloutReason::Failure(reason));
            continue;
        }
        if stalled::pause_if_down(draft, &service) {
            continue;
        }
        let state = draft.state();
        let again_at = match cache.pending_until(state, &service, draft.now) {
            Some(until) => Some(until),
            None => {
                let slots = slots::of(state, &service, RolloutMode::Active);
                match outcome::of(state, &service, &slots, draft.now) {
                    RolloutOutcome::Pending { again_at } => {
                        // Without a timer, a deadline in the past may have been the reason to wait.
                        if let Some(until) = again_at.filter(|_| state.is_settled(&service.id)) {
                            cache.set_pending(state, &service, until);
                        }
                        again_at
                    }
                    outcome @ (RolloutOutcome::Succeeded { .. }
                    | RolloutOutcome::Failed { .. }
                    | RolloutOutcome::CanariesServe
                    | RolloutOutcome::Promoted) => {
                        if let Some(mut changed) =
                            outcome::write(state, &service, outcome, draft.phase_start())
                        {
                            if changed.rollout.is_finished() {
                                changed.rollout.skipped_slots = skipped_slots(state, &service);
                            }
                            restore_lost_slots(draft, &changed);
                            let goes_back = changed.version != service.version;
                            let has_failed = goes_back || changed.rollout.is_paused();
                            store(draft, changed);
                            if has_failed {
                                sidecars::roll_back(draft, &service);
                            }
                            if goes_back
                                && let Some(back) = draft.state().service(&service.id).cloned()
                            {
                                exited::hold(draft, &back);
                                steps::roll_back(draft, &back);
                            }
                        }
                        None
                    }
                }
            }
        };
        wake = [wake, again_at].into_iter().flatten().min();
    }
    wake
}

/// Returns the slots that a finished rollout has to [catch up](catch_up) on: those whose node is down, and
/// those whose old container a user has stopped during an update.
fn skipped_slots(state: &State, service: &Service) -> BTreeSet<u32> {
    let is_left_behind = |task: &&Arc<Task>| {
        service.rollout.phase == RolloutPhase::Updating
            && service.stopped_slots.contains(&task.slot)
            && task.version != service.version
            && task.desired != DesiredState::Remove
    };
    let stopped = slot::last_tasks(state, service).filter(is_left_behind);
    (stopped
        .map(|task| task.slot)
        .chain(slot::unreachable(state, service)))
    .collect()
}

/// Empties the slots in which a paused update has no old container to keep, because it was lost
/// with its node. Those slots get a container of the previous version.
fn restore_lost_slots(draft: &mut Draft<'_>, service: &Service) {
    if service.rollout.phase == RolloutPhase::Paused && service.rollout.previous.is_some() {
        for slot in &service.rollout.lost_slots {
            slot::make_way(draft, service, *slot);
        }
    }
}

/// Pauses an update because a user stops the service. Otherwise the new containers would replace the stopped ones untested.
pub(crate) fn pause_before_stop(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let is_old = |task: &Arc<Task>| {
        // A stop-first update starts the successor only when this one has stopped.
        let has_waiting_successor = || {
            let last = slot::last(state, service, task.slot);
            last.is_some_and(|last| last.desired == DesiredState::Ready)
        };
        let counts = match task.desired {
            DesiredState::Running => true,
            DesiredState::Shutdown => has_waiting_successor(),
            DesiredState::Ready | DesiredState::Remove => false,
        };
        counts && !task.status.state.is_terminal() && task.version != service.version
    };
    if service.rollout.phase != RolloutPhase::Updating
        || !state.service_tasks(&service.id).any(is_old)
    {
        return;
    }
    let reason = "it was stopped before its update had completed";
    pause(draft, service, RolloutReason::Failure(reason.to_owned()));
}

/// Returns a dependency's failure, if the update has old containers to keep and new ones left to
/// start.
fn reason_to_pause(state: &State, service: &Service) -> Option<String> {
    let is_old = |task: &Arc<Task>| task.version != service.version;
    // A surplus container gets no successor, and one that is only created waits for no dependency.
    let is_open = |task: &Arc<Task>| {
        let waits = slot::is_held_back(task) && !service.stopped_slots.contains(&task.slot);
        (is_old(task) || waits) && slot::is_wanted(state, service, task.slot)
    };
    let can_pause = service.rollout.phase == RolloutPhase::Updating
        && state.service_tasks(&service.id).any(is_old)
        && slot::last_tasks(state, service).any(is_open);
    can_pause.then(|| gate::lasting_failure(state, service))?
}

/// Pauses an update, and drops its containers that have no node yet. The old containers represent
/// the service again.
pub(crate) fn pause(draft: &mut Draft<'_>, service: &Service, reason: RolloutReason) {
    let state = draft.state();
    let tasks = || state.service_tasks(&service.id);
    let is_held = |task: &&Arc<Task>| task.version == service.version && slot::is_held_back(task);
    // An empty slot would get another container immediately.
    let has_predecessor = |task: &&Arc<Task>| {
        tasks().any(|old| old.slot == task.slot && old.container != task.container)
    };
    let dropped = tasks().filter(is_held).filter(has_predecessor);
    for task in dropped.cloned().collect::<Vec<_>>() {
        draft.push(Change::RemoveTask(task.id.clone()));
    }
    let mut paused = service.clone();
    paused.rollout.end(RolloutPhase::Paused, reason, draft.now);
    store(draft, paused);
}

/// Returns whether the service has containers that must be replaced, started or removed.
fn is_updating(state: &State, service: &Service) -> bool {
    let displaced = Displaced::of(state, service);
    let mut slots: BTreeMap<u32, &ContainerId> = BTreeMap::new();
    state.service_tasks(&service.id).any(|task| {
        let stays = task.desired <= DesiredState::Running;
        stays && displaced.ineligible_reason(task).is_some()
            || task.version != service.version && task.desired != DesiredState::Remove
            || task.desired == DesiredState::Ready && !service.stopped_slots.contains(&task.slot)
            // Two containers in a slot: the reason to replace the old one may not exist any more.
            || stays
                && slot::is_live(task)
                && *slots.entry(task.slot).or_insert(&task.container) != &task.container
    })
}

fn step(draft: &mut Draft<'_>, service: &Arc<Service>) -> Option<Timestamp> {
    let service = &catch_up(draft, service);
    let service = &replace_canaries(draft, service);
    remember_serving_version(draft, service);
    if has_suspended_server(draft.state(), service) {
        record_replacement(draft, service);
    }
    drop_superseded(draft, service);
    make_way_for_displaced(draft, service);
    let mut slots = slots::of(draft.state(), service, RolloutMode::Active);
    let outcome = outcome::of(draft.state(), service, &slots, draft.now);
    let is_paused = service.rollout.has_ended() || matches!(outcome, RolloutOutcome::Failed { .. });
    let mode = if is_paused {
        RolloutMode::Paused
    } else if gate::of_update(draft.state(), service) == Gate::Open {
        RolloutMode::Active
    } else {
        RolloutMode::Waiting
    };
    if mode == RolloutMode::Waiting {
        drop_early_successors(draft, service, &slots);
    }
    if mode != RolloutMode::Active {
        slots = slots::of(draft.state(), service, mode);
    }
    let mut free = free_parallelism(draft.state(), service, &slots, draft.now);
    for slot in &slots {
        advance(draft, service, slot, mode, &mut free);
    }
    let wake = start_slots(draft, service, &slots, mode);
    remember_proven_runs(draft, service, &slots);
    let sidecars_due_at = owners::move_sidecars(draft, service);
    [wake, sidecars_due_at].into_iter().flatten().min()
}

/// Records the updated containers that are bound to their nodes. If such a node fails later, it must
/// not hold up the other slots. Any other container is then replaced on another node.
fn remember_proven_runs(draft: &mut Draft<'_>, service: &Service, slots: &[Slot]) {
    let state = draft.state();
    // This step may have changed the row.
    let Some(service) = state.services.get(&service.id) else {
        return;
    };
    if service.rollout.phase == RolloutPhase::Deploying || service.rollout.has_ended() {
        return;
    }
    let proven_run = |slot: &Slot| {
        let new = (slot.new.as_ref()).filter(|new| slot::is_serving(new))?;
        let is_updated = || {
            let slot_state = slots::slot_state(state, service, slot, draft.now);
            matches!(slot_state, SlotState::Updated { .. })
        };
        (nodes::is_bound(state, service, new) && is_updated()).then(|| new.id.clone())
    };
    let proven_runs: BTreeSet<TaskId> = slots.iter().filter_map(proven_run).collect();
    if !proven_runs.is_subset(&service.rollout.proven_runs) {
        let mut changed = Service::clone(service);
        changed.rollout.proven_runs = proven_runs;
        draft.push(Change::SetService(Arc::new(changed)));
    }
}

/// Resumes a finished rollout when a slot that it skipped may run again. Returns the service's current
/// row.
fn catch_up(draft: &mut Draft<'_>, service: &Arc<Service>) -> Arc<Service> {
    let skipped = &service.rollout.skipped_slots;
    if skipped.is_empty() || skipped.is_disjoint(&slot::reachable(draft.state(), service)) {
        return service.clone();
    }
    let mut changed = Service::clone(service);
    changed.rollout.catch_up(draft.phase_start());
    let changed = Arc::new(changed);
    draft.push(Change::SetService(changed.clone()));
    changed
}

/// Resumes an update whose canaries were removed or scaled away. Returns the service's current row.
fn replace_canaries(draft: &mut Draft<'_>, service: &Arc<Service>) -> Arc<Service> {
    if !lacks_canaries(draft.state(), service) {
        return service.clone();
    }
    let mut changed = Service::clone(service);
    changed.rollout.phase = RolloutPhase::Updating;
    let changed = Arc::new(changed);
    draft.push(Change::SetService(changed.clone()));
    changed
}

/// Returns whether an update that awaits promotion has too few canaries. A canary that a user has
/// removed is missed only once its slot may run again.
fn lacks_canaries(state: &State, service: &Service) -> bool {
    let waits = service.rollout.phase == RolloutPhase::Canary && service.stopped_slots.is_empty();
    (service.open_canary().filter(|_| waits)).is_some_and(|canary| {
        let is_canary = |task: &&Arc<Task>| {
            task.version == service.version && task.desired != DesiredState::Remove
        };
        let count = slot::last_tasks(state, service).filter(is_canary).count();
        u32::try_from(count).is_ok_and(|count| count < canary.replicas)
    })
}

/// Drops the containers that were still waiting when the next version arrived: their conditions are
/// no longer known.
fn drop_superseded(draft: &mut Draft<'_>, service: &Service) {
    let is_superseded = |task: &&Arc<Task>| {
        task.version != service.version
            && Some(task.version) != service.rollout.previous
            && slot::is_held_back(task)
            && !data::anonymous::is_last_record(draft.state(), service, task)
    };
    let tasks = draft.state().service_tasks(&service.id);
    for task in tasks.filter(is_superseded).cloned().collect::<Vec<_>>() {
        draft.push(Change::RemoveTask(task.id.clone()));
    }
}

/// Drops the successors that were created before the update had to wait. They would keep the running
/// containers from being restarted.
fn drop_early_successors(draft: &mut Draft<'_>, service: &Service, slots: &[Slot]) {
    let keeps_running =
        |old: &Arc<Task>| old.version != service.version && old.desired == DesiredState::Running;
    for slot in slots
        .iter()
        .filter(|slot| slot.old.iter().any(keeps_running))
    {
        if let Some(new) = slot.new.as_ref().filter(|new| slot::is_held_back(new)) {
            draft.push(Change::RemoveTask(new.id.clone()));
        }
    }
}

/// Removes a failed container if it must leave its node, or the container kept beside it must. Moving
/// the failed one would retry its update.
fn make_way_for_displaced(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let displaced = Displaced::of(state, service);
    let must_leave = |task: &Arc<Task>| displaced.ineligible_reason(task).is_some();
    let leaving: Vec<Arc<Task>> = (state.service_tasks(&service.id))
        .filter(|task| task.desired == DesiredState::Running && slot::is_kept(state, service, task))
        .filter(|kept| {
            must_leave(kept) || slot::last(state, service, kept.slot).is_some_and(must_leave)
        })
        .cloned()
        .collect();
    for kept in leaving {
        slot::make_way(draft, service, kept.slot);
    }
}

/// Gives an update a rollback target if it began before any version had completed: an older version
/// that is serving by now.
fn remember_serving_version(draft: &mut Draft<'_>, service: &Service) {
    if service.rollout.previous.is_some() || !service.rollout.is_unfinished_update() {
        return;
    }
    let serving = (draft.state().service_tasks(&service.id))
        .filter(|task| task.version < service.version && task.desired == DesiredState::Running)
        .filter(|task| slot::is_serving(task));
    if let Some(version) = serving.map(|task| task.version).min() {
        let mut changed = service.clone();
        changed.rollout.previous = Some(version);
        draft.push(Change::SetService(Arc::new(changed)));
    }
}

/// Returns the number of slots that may be left without a serving container. [`start_slots`] never
/// starts more than that, but the configured limit may have been lowered since.
fn free_parallelism(state: &State, service: &Service, slots: &[Slot], now: Timestamp) -> usize {
    let is_interrupted = |slot: &&Slot| {
        let in_progress = matches!(
            slots::slot_state(state, service, slot, now),
            SlotState::InProgress { .. } | SlotState::Monitored { .. }
        );
        in_progress && !slot.still_serves() && !slot.is_evicted(service)
    };
    let interrupted = slots.iter().filter(is_interrupted).count();
    let parallelism = service.parallelism(slot::active(state, service).len());
    parallelism.saturating_sub(interrupted)
}

/// Advances a slot that has been started by one step.
fn advance(
    draft: &mut Draft<'_>,
    service: &Service,
    slot: &Slot,
    mode: RolloutMode,
    free: &mut usize,
) {
    let Some(new) = &slot.new else {
        return remove_duplicates(draft, service, slot);
    };
    if is_away_from_its_data(draft.state(), service, slot, new) {
        // The next successor stays with the volumes.
        return slot::dismiss(draft, service, new, DesiredState::Remove);
    }
    if waits_for_node_in_vain(draft.state(), service, new) {
        return draft.set_task(Task {
            node: None,
            ..Task::clone(new)
        });
    }
    // After a rollback the newer containers are removed, once the old version serves again or has completed.
    let is_back = slot::is_serving(new) || slots::has_completed(draft.state(), new);
    for task in &slot.newer {
        if is_back || !slot::is_serving(task) {
            slot::dismiss(draft, service, task, DesiredState::Remove);
        }
    }
    // Successive updates may have left several old containers: one is enough.
    if let Some(best) = longest_serving(draft.state(), &slot.old) {
        let others = slot.old.iter().filter(|task| task.id != best.id);
        // The dependents still have the best one, so they do not restart yet.
        stop_containers(draft, service, &others.cloned().collect::<Vec<_>>());
    }
    // A drained container is stopped even if its successor has no node yet, which amounts to
    // stop-first. This does not apply while the successor is waiting for a dependency.
    let is_pending = new.status.state == TaskState::Pending
        && gate::gate_of_task(draft.state(), service, new) == Gate::Open;
    let order = order::of_slot(draft.state(), service, slot);
    if is_pending && new.node.is_none() && order == UpdateOrder::StopFirst {
        let displaced = Displaced::of(draft.state(), service);
        let is_drained = |task: &&Arc<Task>| {
            displaced.ineligible_reason(task) == Some(IneligibleReason::Drained)
        };
        let leaving: Vec<Arc<Task>> = slot.old.iter().filter(is_drained).cloned().collect();
        stop(draft, service, slot, &disruption::admitted(draft, leaving));
    }
    // The successor of a container with data has to wait for the same node.
    if is_pending {
        let is_drained = |task: &&Arc<Task>| data::drained_node(draft.state(), task).is_some();
        let staying: Vec<Arc<Task>> = slot.old.iter().filter(is_drained).cloned().collect();
        stop(draft, service, slot, &disruption::admitted(draft, staying));
    }
    if gate::is_unmigrated(service, new) {
        return;
    }
    if new.desired == DesiredState::Ready {
        if slot.old.is_empty() {
            // A replacement does not wait for dependencies: its slot is down already.
            let is_first = slot.predecessor.is_none() && new.waits_for == WaitsFor::Dependencies;
            if is_first && !gate::may_start_created(draft.state(), service, new) {
                return;
            }
            if waits_for_copy(draft.state(), new) || fencing::rival(draft.state(), new).is_some() {
                return;
            }
            withdraw_unplaced(draft, new);
            reuse::before_start(draft, new);
            start(draft, new);
        } else if new.status.state == TaskState::Ready && !slot.is_held(mode) {
            match order {
                UpdateOrder::StopFirst if !slot.still_serves() => {
                    stop(draft, service, slot, &slot.old)
                }
                UpdateOrder::StopFirst
                    if *free > 0 && disruption::admit(draft, &slot.old).is_ok() =>
                {
                    *free -= 1;
                    stop(draft, service, slot, &slot.old);
                }
                UpdateOrder::StopFirst => {}
                // The old container serves until then, so that there is time to start in order.
                UpdateOrder::StartFirst
                    if gate::gate_of_task(draft.state(), service, new) == Gate::Open =>
                {
                    start(draft, new);
                }
                // A dependency has failed since the container was created. It must not take the slot of the old one.
                UpdateOrder::StartFirst
                    if mode == RolloutMode::Waiting && slot.version == service.version =>
                {
                    draft.desire(new, DesiredState::Remove, None);
                }
                UpdateOrder::StartFirst => {}
            }
        }
        return;
    }
    if new.desired == DesiredState::Running {
        withdraw_unplaced(draft, new);
    }
    // Most errors make a container exit soon after it starts, and the old one must still be there
    // then.
    let may_take_over = order == UpdateOrder::StopFirst && order::of_service(service) == order
        || is_proven(draft.state(), service, new, draft.now)
        || !slot.is_serving();
    let has_done_its_work = slots::has_completed(draft.state(), new)
        && !slots::has_ended_too_early(draft.state(), service, slot);
    if slot::is_serving(new) && may_take_over || has_done_its_work {
        stop(draft, service, slot, &slot.old);
    }
}

/// Starts a container. Its deadline counts from now, however long ago it was created.
fn start(draft: &mut Draft<'_>, new: &Task) {
    if is_on_node(new) && fencing::rival(draft.state(), new).is_some() {
        return;
    }
    if new.status.state == TaskState::Ready {
        let mut status = Box::new(new.status.clone());
        status.at = draft.now;
        draft.push(Change::Observe(new.id.clone(), status));
    }
    draft.desire(new, DesiredState::Running, None);
}

/// Withdraws the earlier containers of a slot that have lost their node along with their data. Once
/// the data is back, they would start beside this one.
fn withdraw_unplaced(draft: &mut Draft<'_>, new: &Task) {
    let state = draft.state();
    if is_on_node(new) || state.slots(&new.service).len() == state.tasks_of(&new.service).len() {
        return;
    }
    let is_unplaced = |old: &&Arc<Task>| {
        old.slot == new.slot
            && old.container != new.container
            && old.id < new.id
            && !is_on_node(old)
            && old.desired == DesiredState::Running
    };
    let unplaced = state.service_tasks(&new.service).filter(is_unplaced);
    for old in unplaced.cloned().collect::<Vec<_>>() {
        draft.desire(&old, DesiredState::Shutdown, None);
    }
}

/// Returns whether a container that its node already has must wait for the copy of a volume. Other
/// containers wait before they are placed.
fn waits_for_copy(state: &State, new: &Task) -> bool {
    is_on_node(new)
        && (volume_copies::in_progress(state).iter())
            .any(|volume| volume_copies::holds_back(state, new, volume))
}

/// Returns whether a successor was created before the old container's node reported its anonymous
/// volumes, and lacks them.
fn is_away_from_its_data(state: &State, service: &Service, slot: &Slot, new: &Task) -> bool {
    let waits = new.desired == DesiredState::Ready || !is_on_node(new);
    waits && data::anonymous::are_missed_by(state, service, new)
        || slot.old.iter().any(|old| {
            new.replaces.as_ref() == Some(&old.container)
                && data::keeps_anonymous_volumes(service, old)
                && (new.node.is_some() && new.node != old.node)
                && (new.desired == DesiredState::Ready || old.desired == DesiredState::Running)
        })
}

/// Returns whether a successor was tied to a node for a container that shared a namespace with it,
/// and that has changed since.
fn waits_for_node_in_vain(state: &State, service: &Service, new: &Task) -> bool {
    let has_own_reason = service.is_standalone()
        || service.is_on_each_node()
        || new.status.anonymous_volumes
        || data::is_named_after_node(&service.spec);
    new.node.is_some()
        && slot::is_held_back(new)
        && state.container_tasks(&new.container).count() == 1
        && !has_own_reason
        && !data::stays_for_joiner(state, service, new)
}

/// Removes all but one of the old containers of a slot that has not been started: a deployment has
/// replaced the update that created the others.
fn remove_duplicates(draft: &mut Draft<'_>, service: &Service, slot: &Slot) {
    let Some(best) = longest_serving(draft.state(), &slot.old) else {
        return;
    };
    // A container that is stopping for a prepared one stays until a successor has taken its address.
    let is_handing_over = |task: &Task| task.desired == DesiredState::Shutdown && task.id < best.id;
    let others = slot.old.iter().filter(|it| it.container != best.container);
    for task in others.filter(|task| !is_handing_over(task)) {
        // A stopped container would be restarted, as the last one of its slot.
        slot::dismiss(draft, service, task, DesiredState::Remove);
    }
}

/// Returns the container to keep: the oldest serving one, or otherwise the oldest that has run and may
/// have written data.
fn longest_serving<'a>(state: &State, old: &'a [Arc<Task>]) -> Option<&'a Arc<Task>> {
    old.iter().max_by_key(|task| {
        let stays = task.desired <= DesiredState::Running;
        (
            stays,
            task.desired != DesiredState::Remove,
            slot::is_serving(task),
            slot::has_container_run(state, task),
            Reverse(&task.id),
        )
    })
}

fn stop(draft: &mut Draft<'_>, service: &Service, slot: &Slot, old: &[Arc<Task>]) {
    // A container of an older version may only be moving to another node.
    if slot.version == service.version && old.iter().any(|task| task.version != service.version) {
        dependents::mark(draft, service);
    }
    stop_containers(draft, service, old);
}

fn stop_containers(draft: &mut Draft<'_>, service: &Service, old: &[Arc<Task>]) {
    if old.iter().any(|task| task.version != service.version)
        && old.iter().any(|task| slot::is_serving(task))
    {
        record_replacement(draft, service);
    }
    for task in old {
        slot::dismiss(draft, service, task, DesiredState::Shutdown);
    }
}

/// Returns whether an old server is down only for a moment: for a restart, a backup or a new network.
/// The update then replaces a working version, although it finds nothing to stop.
fn has_suspended_server(state: &State, service: &Service) -> bool {
    let is_suspended = |task: &Arc<Task>| {
        task.version != service.version
            && match task.desired {
                DesiredState::Running => {
                    task.status.state < TaskState::Running
                        && task.restarts == 0
                        && slot::has_container_run(state, task)
                }
                // It gets no next run if its successor already exists.
                DesiredState::Shutdown => {
                    slot::is_serving(task) && !service.stopped_slots.contains(&task.slot)
                }
                DesiredState::Ready | DesiredState::Remove => false,
            }
    };
    state.service_tasks(&service.id).any(is_suspended) && !slot::runs_once(state, service)
}

/// Records that the new version has replaced a version that was serving.
fn record_replacement(draft: &mut Draft<'_>, service: &Service) {
    let known = draft.state().services.get(&service.id).cloned();
    let is_new = |known: &Arc<Service>| {
        known.rollout.phase == RolloutPhase::Updating && !known.rollout.has_replaced
    };
    if let Some(known) = known.filter(is_new) {
        let mut changed = (*known).clone();
        changed.rollout.has_replaced = true;
        draft.push(Change::SetService(Arc::new(changed)));
    }
}

/// Cancels `--renew-anon-volumes` when its update fails. New containers alongside old ones with
/// data are removed. Otherwise a new container that recovered later would take the slot, and the
/// data would be deleted even though the command had failed.
fn cancel_renewal(draft: &mut Draft<'_>, service: &mut Service) {
    if service.anonymous_volumes != AnonymousVolumes::Renew {
        return;
    }
    service.anonymous_volumes = AnonymousVolumes::TakeOver;
    let has_data = |task: &Arc<Task>| {
        task.desired == DesiredState::Running && data::keeps_anonymous_volumes(service, task)
    };
    let slots = slots::of(draft.state(), service, RolloutMode::Active).into_iter();
    let beside_data = slots.filter(|slot| slot.old.iter().any(has_data));
    for new in beside_data.filter_map(|slot| slot.new) {
        let request = StopRequest {
            remove_volumes: new.replaces.is_none(),
            ..StopRequest::default()
        };
        let request = slot::keeping_log(draft.state(), &new, &request);
        draft.retire(&new, DesiredState::Remove, Some(&request));
    }
}

/// Stores a service, and restarts the containers that have waited for the end of its rollout.
fn store(draft: &mut Draft<'_>, mut service: Service) {
    if service.rollout.phase == RolloutPhase::Paused
        && service.rollout.reason != RolloutReason::PausedByUser
    {
        cancel_renewal(draft, &mut service);
    }
    let id = service.id.clone();
    draft.push(Change::SetService(Arc::new(service)));
    dependents::restart_due(draft, &id);
}

/// Starts as many slots as the parallelism allows, beginning with slots that have no serving
/// container. Slots that cannot leave an unhealthy node come last, since a failure there pauses the
/// update.
fn start_slots(
    draft: &mut Draft<'_>,
    service: &Service,
    slots: &[Slot],
    mode: RolloutMode,
) -> Option<Timestamp> {
    let delay = service.update_config().delay;
    let parallelism = service.parallelism(slot::active(draft.state(), service).len());
    let mut in_progress = 0;
    let mut delayed = None;
    let mut proven: Option<Timestamp> = None;
    let mut is_budget_exhausted = false;
    for slot in slots {
        if slot.awaited_budget(draft.state(), service).is_some() {
            is_budget_exhausted = true;
            continue;
        }
        match slots::slot_state(draft.state(), service, slot, draft.now) {
            // A container of an older version that moves to another node is monitored too.
            SlotState::NotStarted => {
                let moved = slot.new.as_ref().filter(|new| slot::is_serving(new));
                let until =
                    moved.map(|new| slots::proven_at(draft.state(), service, new, draft.now));
                let until = until.filter(|until| *until > draft.now);
                proven = [proven, until].into_iter().flatten().min();
            }
            SlotState::Failed(_) => {}
            SlotState::InProgress { .. } if slot.is_evicted(service) => {}
            SlotState::InProgress { .. } => in_progress += 1,
            SlotState::Monitored { until } => {
                in_progress += 1;
                proven = [proven, Some(until)].into_iter().flatten().min();
            }
            SlotState::Updated { .. } if was_never_replaced(service, slot) => {}
            SlotState::Updated { since } => delayed = delayed.max(Some(since.plus(delay))),
        }
    }
    let mut waiting: Vec<&Slot> = slots
        .iter()
        .filter(|slot| slot.new.is_none())
        .filter(|slot| mode != RolloutMode::Paused || slot.displaced.is_some())
        // An unavailable replica overtakes the slots that wait for it: the update may repair it.
        .filter(|slot| !is_budget_exhausted || !slot.still_serves())
        .collect();
    if waiting.is_empty() {
        return proven;
    }
    if parallelism < usize::MAX
        && let Some(at) = delayed.filter(|at| *at > draft.now)
    {
        return Some(proven.map_or(at, |proven| proven.min(at)));
    }
    let free = parallelism.saturating_sub(in_progress);
    let mut canaries = canaries_to_start(service, slots);
    let (state, unhealthy) = (draft.state(), AvoidedNodes::unhealthy(draft.state()));
    let is_likely_to_fail = |slot: &Slot| {
        slot.predecessor.as_ref().is_some_and(|task| {
            let avoidance = task.node.as_ref().and_then(|node| unhealthy.get(node));
            avoidance.is_some() && nodes::is_bound(state, service, task)
        })
    };
    waiting.sort_by_cached_key(|slot| (is_likely_to_fail(slot), slot.is_serving(), slot.number));
    waiting.retain(|slot| {
        let may_start = canaries > 0 || slot.displaced.is_some();
        canaries = canaries.saturating_sub(1);
        may_start
    });
    for slot in waiting.into_iter().take(free) {
        replace(draft, service, slot);
    }
    proven
}

/// Returns whether a rollback has found the slot's container already in place.
fn was_never_replaced(service: &Service, slot: &Slot) -> bool {
    let is_earlier = |new: &Arc<Task>| new.id.number() <= service.rollout.tasks_before;
    service.rollout.goes_back() && slot.new.as_ref().is_some_and(is_earlier)
}

/// Returns the number of slots that may still be started before the update is promoted.
fn canaries_to_start(service: &Service, slots: &[Slot]) -> usize {
    let Some(canary) = service.open_canary() else {
        return usize::MAX;
    };
    let is_started = |slot: &&Slot| slot.new.is_some() && slot.version == service.version;
    let started = slots.iter().filter(is_started).count();
    usize::try_from(canary.replicas)
        .unwrap_or(usize::MAX)
        .saturating_sub(started)
}

/// Creates the next container of a slot.
fn replace(draft: &mut Draft<'_>, service: &Service, slot: &Slot) {
    let Some(predecessor) = &slot.predecessor else {
        // The `services` pass fills empty slots.
        return;
    };
    if !is_on_node(predecessor) {
        draft.push(Change::RemoveTask(predecessor.id.clone()));
    }
    let starts_now = slot.old.is_empty()
        || !service.has_automatic_update() && order::of_service(service) == UpdateOrder::StartFirst;
    let desired = if starts_now {
        DesiredState::Running
    } else {
        DesiredState::Ready
    };
    // After a failed update with `--renew-anon-volumes`, the data is still with the container that serves.
    let with_data = longest_serving(draft.state(), &slot.old)
        .filter(|old| predecessor.replaces.is_none() && slot::is_serving(old))
        .unwrap_or(predecessor);
    let replaces = slot.displaced.is_none().then_some(&**with_data);
    let node = predecessor
        .node
        .as_ref()
        .filter(|_| service.is_on_each_node());
    let mut made = slot::make(draft, service, slot.number, desired, replaces, node);
    if slot.displaced.is_some() {
        // It replaces a running container, and keeps its version.
        made.waits_for = WaitsFor::Nothing;
        made.version = slot.version;
        draft.set_task(made);
    } else if slot.old.is_empty() && !has_live_old_container(draft.state(), service) {
        // No container will be stopped, which is when the dependents are usually marked.
        dependents::mark(draft, service);
    }
}

fn has_live_old_container(state: &State, service: &Service) -> bool {
    (state.service_tasks(&service.id))
        .any(|task| task.version != service.version && slot::is_live(task))
}
