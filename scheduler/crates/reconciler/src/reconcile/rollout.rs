//! Updates a service to its current version, a few slots at a time.
//!
//! ```text
//! stop-first:   new is prepared ─► old is stopped ─► new is started
//! start-first:  new is started  ─► new has served for `monitor` ─► old is stopped
//! next slot:    when all slots in progress have served for `monitor`, and `delay` after that
//! ```
//!
//! The old container keeps running until the new one has its image and its files. An error in the
//! file therefore costs nothing, and the downtime is only a stop and a start. This module requests
//! successors and gives them their turn, and [`slot`] hands each slot over. Progress is derived from the slots (see
//! [`slots`]). Only the outcome, such as a paused update, is stored (see [`outcome`]).

mod cycles;
mod dependents;
pub mod exited;
mod failed_runs;
mod order;
mod outcome;
mod progress;
mod sidecars;
mod slots;

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::TaskId;
use wharfie_model::rollout::{RolloutPhase, RolloutReason};
use wharfie_model::service::{AnonymousVolumes, Service, UpdateOrder};
use wharfie_model::slot::{Cause, Hold};
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState, WaitsFor};
use wharfie_model::time::Timestamp;

pub use self::failed_runs::failure;
pub use self::order::of_service as update_order;
pub(crate) use self::order::reason_to_stop_before_move;
use self::outcome::RolloutOutcome;
pub use self::progress::awaited_budget;
pub use self::progress::{RolloutProgress, progress};
use self::slots::{RolloutMode, Slot, SlotState};
pub(crate) use self::slots::{deadline, may_take_over, proven_at};
use super::gate::{self, Gate};
use super::place::{self, Displaced, IneligibleReason};
use super::{data, disruption, nodes, owners, pre_start_steps, slot};
use crate::state::{Change, Draft, State, is_on_node};

/// Advances every service with an update in progress. Returns the time of the next step, if a step
/// is waiting on a timer.
pub(super) fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let services = updating(draft.state());
    services
        .iter()
        .filter_map(|service| step(draft, service))
        .min()
}

/// Returns the services with an update in progress.
fn updating(state: &State) -> Vec<Arc<Service>> {
    let mut ids = place::maybe_displaced(state);
    ids.extend(state.unsettled_services().map(|service| &service.id));
    ids.into_iter()
        .filter_map(|id| state.services.get(id))
        .filter(|service| service.removal.is_none() && is_updating(state, service))
        .cloned()
        .collect()
}

/// Stores the outcome of finished updates. This pass runs after every pass that may still help a
/// container, so a task that has no node now cannot get one. Returns the time at which an outcome
/// may change on its own.
pub(super) fn evaluate(draft: &mut Draft<'_>) -> Option<Timestamp> {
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
        let slots = slots::of(draft.state(), &service, RolloutMode::Active);
        match outcome::of(draft.state(), &service, &slots, draft.now) {
            RolloutOutcome::Pending { again_at } => {
                wake = [wake, again_at].into_iter().flatten().min()
            }
            outcome => conclude(draft, &service, outcome, !slots.is_empty()),
        }
    }
    wake
}

/// Stores the outcome of a rollout, and begins its rollback if that is the outcome.
fn conclude(
    draft: &mut Draft<'_>,
    service: &Service,
    outcome: RolloutOutcome,
    has_containers: bool,
) {
    let state = draft.state();
    let Some(mut changed) = outcome::write(state, service, outcome, draft.phase_start()) else {
        return;
    };
    if changed.rollout.is_finished() {
        changed.rollout.skipped_slots = skipped_slots(state, service);
        changed.rollout.deployed_version = has_containers.then_some(changed.version);
    }
    let goes_back = changed.version != service.version;
    let has_failed = goes_back || changed.rollout.is_paused();
    store(draft, changed);
    if has_failed {
        sidecars::roll_back(draft, service);
    }
    if goes_back && let Some(back) = draft.state().service(&service.id).cloned() {
        exited::hold(draft, &back);
        pre_start_steps::roll_back(draft, &back);
    }
}

/// Returns the slots that a finished rollout has to [catch up](catch_up) on: those whose node is down, and
/// those whose old container a user has stopped during an update.
fn skipped_slots(state: &State, service: &Service) -> BTreeSet<u32> {
    let is_left_behind = |task: &&Arc<Task>| {
        service.rollout.phase == RolloutPhase::Updating
            && state.is_stopped(&service.id, task.slot)
            && task.version != service.version
            && task.desired != DesiredState::Remove
    };
    let stopped = slot::last_tasks(state, service).filter(is_left_behind);
    (stopped
        .map(|task| task.slot)
        .chain(slot::unreachable(state, service)))
    .collect()
}

/// Pauses an update because a user stops the service. Otherwise the new containers would replace the stopped ones untested.
pub fn pause_before_stop(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let has_old_container = state.slots_of(&service.id).any(|row| {
        slot::owner_of(state, row).is_some_and(|owner| {
            let is_up = owner.desired == DesiredState::Running && !owner.status.state.is_terminal();
            owner.version != service.version && (is_up || row.holds.contains(&Hold::Successor))
        })
    });
    if service.rollout.phase == RolloutPhase::Updating && has_old_container {
        pause(draft, service, RolloutReason::StoppedByUser);
    }
}

/// Returns why an update cannot wait any longer: no node accepts a successor whose owner has to move, or a dependency
/// has failed while there are old containers to keep and new ones left to start.
fn reason_to_pause(state: &State, service: &Service) -> Option<String> {
    if service.rollout.phase != RolloutPhase::Updating {
        return None;
    }
    let mut blocking = blocking_successors(state, service).into_iter();
    if let Some(new) = blocking.find(|new| slot::is_refused(new)) {
        return Some(format!("container {}: {}", new.slot, new.status.reason));
    }
    let is_old = |task: &Arc<Task>| task.version != service.version;
    // A surplus container gets no successor, and one that is only created waits for no dependency.
    let is_open = |task: &Arc<Task>| {
        let waits = slot::is_held_back(task) && !state.is_stopped(&service.id, task.slot);
        (is_old(task) || waits) && slot::is_wanted(state, service, task.slot)
    };
    let can_pause = state.service_tasks(&service.id).any(is_old)
        && slot::last_tasks(state, service).any(is_open);
    can_pause.then(|| gate::lasting_failure(state, service))?
}

/// Pauses an update, and drops its containers that have no node yet. The old containers represent
/// the service again.
pub fn pause(draft: &mut Draft<'_>, service: &Service, reason: RolloutReason) {
    let state = draft.state();
    let waiting = state.slots_of(&service.id).filter_map(|row| {
        let (new, _) = slot::successor_of(state, row)?;
        (new.version == service.version && slot::is_held_back(new)).then_some(row.number)
    });
    for number in waiting.collect::<Vec<_>>() {
        slot::discard_successor(draft, service, number);
    }
    let mut paused = service.clone();
    paused.rollout.end(RolloutPhase::Paused, reason, draft.now);
    store(draft, paused);
}

/// Returns whether the service has a successor, or an owner that needs one.
fn is_updating(state: &State, service: &Service) -> bool {
    let displaced = Displaced::of(state, service);
    state.slots_of(&service.id).any(|row| {
        row.successor.is_some()
            || slot::owner_of(state, row).is_some_and(|owner| {
                let stays = owner.desired <= DesiredState::Running;
                owner.version != service.version
                    || stays && displaced.ineligible_reason(owner).is_some()
            })
    })
}

fn step(draft: &mut Draft<'_>, service: &Arc<Service>) -> Option<Timestamp> {
    let service = &catch_up(draft, service);
    let service = &replace_canaries(draft, service);
    remember_serving_version(draft, service);
    drop_superseded(draft, service);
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
    if mode == RolloutMode::Waiting || service.rollout.has_ended() {
        for successor in blocking_successors(draft.state(), service) {
            slot::discard_successor(draft, service, successor.slot);
        }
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
        (is_updated() && nodes::is_bound(state, service, new)).then(|| new.id.clone())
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
    let waits =
        service.rollout.phase == RolloutPhase::Canary && !state.has_stopped_slots(&service.id);
    (service.open_canary().filter(|_| waits)).is_some_and(|canary| {
        let is_canary = |task: &&Arc<Task>| {
            task.version == service.version && task.desired != DesiredState::Remove
        };
        let count = slot::last_tasks(state, service).filter(is_canary).count();
        u32::try_from(count).is_ok_and(|count| count < canary.replicas)
    })
}

/// Empties the slots whose first container was still waiting when the next version arrived: its conditions are no longer
/// known.
fn drop_superseded(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let owners = state
        .slots_of(&service.id)
        .filter_map(|row| slot::owner_of(state, row));
    let superseded = owners.filter(|owner| {
        owner.version != service.version
            && Some(owner.version) != service.rollout.previous
            && slot::is_held_back(owner)
            && !data::keeps_anonymous_volumes(service, owner)
    });
    for owner in superseded.cloned().collect::<Vec<_>>() {
        slot::dismiss(draft, service, &owner);
    }
}

/// Returns the successors of an update that do not serve, where the owner must leave its node. It cannot, because a
/// slot has only one successor.
fn blocking_successors(state: &State, service: &Service) -> Vec<Arc<Task>> {
    let displaced = Displaced::of(state, service);
    let blocking = state.slots_of(&service.id).filter_map(|row| {
        let (owner, (new, cause)) = (slot::owner_of(state, row)?, slot::successor_of(state, row)?);
        let must_leave =
            owner.desired == DesiredState::Running && displaced.ineligible_reason(owner).is_some();
        (must_leave && cause == Cause::Update && !slot::takes_requests(state, new)).then_some(new)
    });
    blocking.cloned().collect()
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

/// Gives a slot's successor its turn: starts it beside the owner, or holds the owner for it.
fn advance(
    draft: &mut Draft<'_>,
    service: &Service,
    slot: &Slot,
    mode: RolloutMode,
    free: &mut usize,
) {
    let state = draft.state();
    let Some(new) = &slot.new else {
        return;
    };
    if waits_for_node_in_vain(state, service, new) {
        return slot::amend(
            draft,
            Task {
                node: None,
                ..Task::clone(new)
            },
        );
    }
    let owner = slot
        .owner
        .as_ref()
        .filter(|owner| owner.container != new.container);
    let Some(owner) = owner.filter(|owner| slots::is_in_service(state, owner)) else {
        return;
    };
    let is_open = || gate::gate_of_task(state, service, new) == Gate::Open;
    let is_prepared = new.desired == DesiredState::Ready && new.status.state == TaskState::Ready;
    let may_stop = || disruption::admit(draft, &slot.old).is_ok();
    let stops = match order::of_slot(state, service, slot) {
        _ if slot.is_held(mode) => false,
        UpdateOrder::StartFirst => {
            // The owner serves until then, so that there is time to start in order.
            if is_prepared && is_open() {
                slot::start(draft, new);
            }
            return;
        }
        UpdateOrder::StopFirst if is_prepared => !slot.still_serves() || *free > 0 && may_stop(),
        // A drained node is left even if no other node has room.
        UpdateOrder::StopFirst => {
            let reason = Displaced::of(state, service).ineligible_reason(owner);
            new.status.state == TaskState::Pending
                && new.node.is_none()
                && new.version == owner.version
                && reason == Some(IneligibleReason::Drained)
                && is_open()
                && may_stop()
        }
    };
    if stops {
        *free = free.saturating_sub(usize::from(slot.still_serves()));
        record_replacement(draft, service, Some(owner), new);
        slot::hold(draft, owner, Hold::Successor);
    }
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

/// Records that a new container takes the place of an old one, unless that is only moving to another node.
pub(super) fn record_replacement(
    draft: &mut Draft<'_>,
    service: &Service,
    old: Option<&Task>,
    new: &Task,
) {
    if new.version != service.version || old.is_some_and(|old| old.version == new.version) {
        return;
    }
    let state = draft.state();
    // A server may be down only for a moment: for a restart, a backup or a new network.
    let is_working = |old: &Task| {
        let is_suspended = old.status.state < TaskState::Running
            && old.restarts == 0
            && slot::has_container_run(state, old)
            && !slot::runs_once(state, service);
        old.desired == DesiredState::Running && (slot::is_serving(old) || is_suspended)
    };
    let known = state.service(&service.id).filter(|known| {
        known.rollout.phase == RolloutPhase::Updating && !known.rollout.has_replaced
    });
    if let Some(known) = known.filter(|_| old.is_some_and(is_working)) {
        let mut changed = Service::clone(known);
        changed.rollout.has_replaced = true;
        draft.push(Change::SetService(Arc::new(changed)));
    }
    dependents::mark(draft, service);
}

/// Cancels `--renew-anon-volumes` when its update fails. New containers alongside old ones with
/// data are removed. Otherwise a new container that recovered later would take the slot, and the
/// data would be deleted even though the command had failed.
fn cancel_renewal(draft: &mut Draft<'_>, service: &mut Service) {
    if service.anonymous_volumes != AnonymousVolumes::Renew {
        return;
    }
    service.anonymous_volumes = AnonymousVolumes::TakeOver;
    let state = draft.state();
    let beside_data = state.slots_of(&service.id).filter_map(|row| {
        let (owner, (new, _)) = (slot::owner_of(state, row)?, slot::successor_of(state, row)?);
        data::keeps_anonymous_volumes(service, owner).then(|| new.clone())
    });
    for new in beside_data.collect::<Vec<_>>() {
        let request = StopRequest {
            remove_volumes: new.replaces.is_none(),
            drain: Some(service.drain_timeout()),
            ..StopRequest::default()
        };
        slot::remove_keeping_log(draft, &new, &request);
    }
}

/// Empties the slots that a failed update has added, if no node accepts their containers. They get the previous
/// version, like any slot that is added from now on.
fn drop_refused(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let refused = slot::last_tasks(state, service).filter(|task| {
        service.rollout.previous.is_some()
            && task.version == service.version
            && slot::is_owner(state, task)
            && slot::is_refused(task)
            && !slot::has_something_to_keep(state, service, task.slot)
            && task.replaces.is_none()
    });
    for task in refused.cloned().collect::<Vec<_>>() {
        slot::dismiss(draft, service, &task);
    }
}

/// Stores a service, and restarts the containers that have waited for the end of its rollout.
fn store(draft: &mut Draft<'_>, mut service: Service) {
    if service.rollout.phase == RolloutPhase::Paused
        && service.rollout.reason != RolloutReason::PausedByUser
    {
        cancel_renewal(draft, &mut service);
        drop_refused(draft, &service);
    }
    let id = service.id.clone();
    draft.push(Change::SetService(Arc::new(service)));
    dependents::restart_due(draft, &id);
}

/// Starts as many slots as the parallelism allows, beginning with slots that have no serving
/// container.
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
            SlotState::NotStarted | SlotState::Failed(_) => {}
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
        .filter(|slot| slot.new.is_none() && !slot.awaits_successor)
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
    waiting.sort_by_key(|slot| (slot.is_serving(), slot.number));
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

/// Requests the next container of a slot.
fn replace(draft: &mut Draft<'_>, service: &Service, slot: &Slot) {
    let Some(owner) = &slot.owner else {
        return;
    };
    let state = draft.state();
    let cause = if slot.displaced.is_some() {
        Cause::Move
    } else {
        Cause::Update
    };
    let is_alone = !slot::has_something_to_keep(state, service, slot.number);
    let is_start_first =
        !service.has_automatic_update() && order::of_service(service) == UpdateOrder::StartFirst;
    let starts_now = is_alone
        || is_start_first && slot.still_serves() && !slot::runs_once(state, service)
        || slot::is_superseded_migration(state, service, owner);
    // An owner that cannot start now need not start later, only to be replaced.
    let loses_network = owner.attachments.iter().any(|attachment| {
        let network = state.networks.get(&attachment.network);
        network.is_some_and(|network| network.successor.is_some())
    });
    let is_between_runs = owner.desired == DesiredState::Running
        && !is_on_node(owner)
        && (cause == Cause::Move || slot::is_refused(owner) || loses_network);
    let replaces = (cause == Cause::Update).then_some(&**owner);
    let node = owner.node.as_ref().filter(|_| service.is_on_each_node());
    let mut new = slot::new_container(draft, service, slot.number, replaces, node);
    if !starts_now {
        new.desired = DesiredState::Ready;
    }
    if cause == Cause::Move {
        new.waits_for = WaitsFor::Nothing;
        new.version = owner.version;
    }
    if is_alone || is_between_runs {
        record_replacement(draft, service, Some(owner), &new);
    }
    slot::request_successor(draft, service, new, cause);
    if is_between_runs {
        slot::hold(draft, owner, Hold::Successor);
    }
}
