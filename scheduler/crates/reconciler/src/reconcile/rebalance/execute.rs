//! Executes the stored moves, one at a time for each service.
//!
//! A move only requests a successor for its [`slot`], which takes over once it has passed its monitoring period.
//! Until then the move can be given up.
//!
//! This pass runs before those that would restart the new container, or replace it elsewhere.

use std::sync::Arc;
use std::time::Duration;

use wharfie_model::id::{ContainerId, ServiceId};
use wharfie_model::node::Node;
use wharfie_model::rebalance::{Move, MoveStage};
use wharfie_model::service::Service;
use wharfie_model::slot::Cause;
use wharfie_model::task::{DesiredState, Task, TaskState, WaitsFor};
use wharfie_model::time::Timestamp;

use super::status::node_name;
use super::{in_progress, obstacles, update};
use crate::reconcile::colocation::Ties;
use crate::reconcile::place::spread::{Occupancy, Spread};
use crate::reconcile::place::{AvoidedNodes, Displaced};
use crate::reconcile::slot::runs;
use crate::reconcile::{rollout, slot};
use crate::state::resource_usage::Claim;
use crate::state::{Draft, State};

/// The time after which a decision that has run out of rounds is continued.
const CONTINUATION: Duration = Duration::from_secs(1);

const SERVICE_CHANGED: &str = "its service has changed";

enum Step {
    /// The move has reached its next stage.
    Advanced,
    /// The move waits for a report, or until this time.
    Waits(Option<Timestamp>),
}

pub(super) fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let before = draft.len();
    let services = in_progress(draft.state());
    let timers = services.iter().filter_map(|it| advance(draft, &it.id));
    let next = timers.min();
    // Each move that placement refuses takes a round.
    let soon = (draft.len() > before).then(|| draft.now.plus(CONTINUATION));
    [next, soon].into_iter().flatten().min()
}

/// Advances the moves of a service until one has to wait.
fn advance(draft: &mut Draft<'_>, id: &ServiceId) -> Option<Timestamp> {
    loop {
        let service = draft.state().service(id)?.clone();
        let next = service.moves().iter().find(|it| it.is_open())?;
        let step = match &next.stage {
            MoveStage::Starting { old, new } => watch(draft, &service, next, old, new),
            MoveStage::Stopping { old } => {
                let state = draft.state();
                if (state.container_tasks(old)).any(|run| is_stopping(state, run)) {
                    return None;
                }
                let done = MoveStage::Done { at: draft.now };
                enter(draft, &service, next, done)
            }
            MoveStage::Planned => start(draft, &service, next),
            MoveStage::Done { .. } | MoveStage::Failed { .. } | MoveStage::Canceled { .. } => {
                return None;
            }
        };
        if let Step::Waits(until) = step {
            return until;
        }
    }
}

/// Creates the new container, if it is the move's turn and the move is still possible.
fn start(draft: &mut Draft<'_>, service: &Service, next: &Move) -> Step {
    let state = draft.state();
    let is_current = (service.rebalance.as_ref())
        .is_some_and(|it| (it.version, it.revision) == (service.version, service.revision));
    let obstacle = if is_current && obstacles::is_candidate(state, service) {
        obstacles::of_service(state, service)
    } else {
        Some(SERVICE_CHANGED.to_owned())
    };
    if let Some(reason) = obstacle {
        update(draft, &service.id, |rebalance| {
            rebalance.is_due |= rebalance.is_automatic;
            for open in rebalance.moves.iter_mut().filter(|it| it.is_open()) {
                open.stage = canceled(&reason);
            }
        });
        return Step::Advanced;
    }
    if (state.service_tasks(&service.id)).any(|it| is_stopping(state, it))
        || awaits_resources(state, service, next)
    {
        return Step::Waits(None);
    }
    if let Some(at) = end_of_delay(service, draft.now) {
        return Step::Waits(Some(at));
    }
    let old = match container_to_move(draft, service, next) {
        Ok(old) => old,
        Err(reason) => return enter(draft, service, next, canceled(reason)),
    };
    // The node then waits for the container's ports and watches for its exit, as in an update.
    let replaces = Some(&*old);
    let mut new = slot::new_container(draft, service, next.slot, replaces, Some(&next.to));
    // It replaces a running container.
    new.waits_for = WaitsFor::Nothing;
    let stage = MoveStage::Starting {
        old: old.container.clone(),
        new: new.container.clone(),
    };
    slot::request_successor(draft, service, new, Cause::Move);
    enter(draft, service, next, stage)
}

/// Returns whether an earlier move has yet to take or free resources that the plan has counted on.
fn awaits_resources(state: &State, service: &Service, next: &Move) -> bool {
    let reserves = |service: &Service| !Claim::of(&service.spec.container).is_empty();
    let is_earlier = |it: &Move| it.is_open() && it.number < next.number;
    reserves(service)
        && (state.unsettled_services())
            .any(|other| other.moves().iter().any(is_earlier) && reserves(other))
}

/// Returns the end of the update's `delay` after the last move, unless it has passed.
fn end_of_delay(service: &Service, now: Timestamp) -> Option<Timestamp> {
    let last = service.moves().iter().rev().find_map(|it| match it.stage {
        // A time in the future was written by another leader's clock.
        MoveStage::Done { at } if at <= now => Some(at),
        _ => None,
    })?;
    Some(last.plus(service.update_config().delay)).filter(|end| *end > now)
}

/// Returns the container that a move replaces, or the reason why it can no longer move.
fn container_to_move(
    draft: &Draft<'_>,
    service: &Service,
    next: &Move,
) -> Result<Arc<Task>, String> {
    let state = draft.state();
    let old = slot::last(state, service, next.slot)
        .filter(|task| task.node.as_ref() == Some(&next.from))
        .ok_or_else(|| format!("it is not on node {}", node_name(state, &next.from)))?;
    if let Some(reason) = obstacles::of_container(state, &Ties::of(state), service, old) {
        return Err(reason);
    }
    let (occupancy, unhealthy) = (Occupancy::of(state), AvoidedNodes::unhealthy(state));
    let avoid = |node: &Node| unhealthy.get(&node.id).map(|it| it.reason.clone());
    let spread = Spread::of(state, &occupancy, service, draft.suspects(), avoid)
        .map_err(|error| error.to_string())?;
    let refusal = match occupancy.number(&next.to) {
        Some(to) => spread.refusal(&occupancy, to),
        None => Some("removed".to_owned()),
    };
    let target = node_name(state, &next.to);
    match refusal {
        Some(reason) => Err(format!("node {target} cannot take it: {reason}")),
        None => Ok(Arc::clone(old)),
    }
}

/// Follows a move whose new container has not taken over yet.
fn watch(
    draft: &mut Draft<'_>,
    service: &Service,
    open: &Move,
    old: &ContainerId,
    new: &ContainerId,
) -> Step {
    let state = draft.state();
    if !slot::is_wanted(state, service, open.slot) {
        return give_up(draft, service, open, new, canceled(SERVICE_CHANGED));
    }
    if service.removal.is_some() || state.is_stopped(&service.id, open.slot) {
        return give_up(draft, service, open, new, canceled("it was stopped"));
    }
    let Some(new_run) = state
        .container(new)
        .filter(|it| it.desired != DesiredState::Remove)
    else {
        let reason = format!(
            "the new container is gone from node {}",
            node_name(state, &open.to)
        );
        return give_up(draft, service, open, new, MoveStage::Failed { reason });
    };
    if slot::is_owner(state, new_run) {
        return enter(
            draft,
            service,
            open,
            MoveStage::Stopping { old: old.clone() },
        );
    }
    let serves = |run: &Arc<Task>| slot::takes_requests(state, run);
    if !state.container(old).is_some_and(serves) && !serves(new_run) {
        let stage = canceled("the old container has stopped serving");
        return give_up(draft, service, open, new, stage);
    }
    if let Some(reason) = interruption(state, service, new_run) {
        return give_up(draft, service, open, new, canceled(reason));
    }
    match failure(draft, service, open, new_run) {
        Some(reason) => give_up(draft, service, open, new, MoveStage::Failed { reason }),
        None => Step::Waits(rollout::deadline(state, service, new_run)),
    }
}

/// Returns what ends a move through no fault of its target node.
fn interruption(state: &State, service: &Service, new: &Task) -> Option<String> {
    if new.version != service.version {
        return Some(SERVICE_CHANGED.to_owned());
    }
    if service.restart.is_some() {
        return Some("its service is being restarted".to_owned());
    }
    if is_superseded(new) {
        return Some("the new container was stopped".to_owned());
    }
    let reason = Displaced::of(state, service).ineligible_reason(new)?;
    let target = node_name(state, new.node.as_ref()?);
    Some(format!(
        "node {target} cannot take it: {}",
        reason.explain()
    ))
}

/// Returns the reason why the new container will not take over. It gets no second attempt.
fn failure(draft: &Draft<'_>, service: &Service, open: &Move, new: &Task) -> Option<String> {
    let state = draft.state();
    // The container may have exited since the node's last report.
    if state.is_status_stale(new) || draft.suspects().contains(&open.to) {
        return Some(format!(
            "node {} is not responding",
            node_name(state, &open.to)
        ));
    }
    let is_first_run = state.container_tasks(&new.container).count() == 1;
    if is_first_run && new.status.state == TaskState::Pending {
        return Some(new.status.reason.clone());
    }
    if let Some(reason) = rollout::failure(state, new) {
        return Some(reason);
    }
    if new.status.state.is_terminal() {
        return Some("the new container has exited".to_owned());
    }
    let is_overdue = rollout::deadline(state, service, new).is_some_and(|at| at <= draft.now);
    is_overdue.then(|| "the new container did not begin to serve in time".to_owned())
}

/// Removes the new container, unless it has taken over.
fn give_up(
    draft: &mut Draft<'_>,
    service: &Service,
    open: &Move,
    new: &ContainerId,
    stage: MoveStage,
) -> Step {
    let successor = slot::successor(draft.state(), service, open.slot);
    if service.removal.is_none() && successor.is_some_and(|task| task.container == *new) {
        slot::discard_successor(draft, service, open.slot);
    }
    enter(draft, service, open, stage)
}

/// Stores the next stage of a move. A failure also ends the other moves to the same node.
fn enter(draft: &mut Draft<'_>, service: &Service, open: &Move, stage: MoveStage) -> Step {
    let name = service.container_name(open.slot);
    update(draft, &service.id, |rebalance| {
        let mut has_failed = false;
        if let MoveStage::Failed { reason } = &stage {
            rebalance
                .failed_nodes
                .insert(open.to.clone(), reason.clone());
            has_failed = true;
        }
        for other in &mut rebalance.moves {
            if other.number == open.number {
                other.stage = stage.clone();
            } else if has_failed && other.to == open.to && other.is_open() {
                other.stage = canceled(format!("{name} has failed there"));
            }
        }
    });
    Step::Advanced
}

fn canceled(reason: impl Into<String>) -> MoveStage {
    MoveStage::Canceled {
        reason: reason.into(),
    }
}

fn is_stopping(state: &State, task: &Task) -> bool {
    task.desired > DesiredState::Running && runs::is_live_on_ready_node(state, task)
}

/// Returns whether the scheduler has stopped this latest run of a container, so that no restart
/// policy applies.
fn is_superseded(task: &Task) -> bool {
    task.desired == DesiredState::Shutdown
        && (task.status.state == TaskState::Shutdown || !task.status.state.is_terminal())
}
