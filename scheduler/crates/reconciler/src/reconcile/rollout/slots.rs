//! The state of each slot of a service, derived from its containers.
//!
//! ```text
//! slot 1:  old (version 3) ✔   new (version 4) ✔        Monitored, then Updated
//! slot 2:  old (version 3)     new (version 4) starting InProgress
//! slot 3:  old (version 3)                              NotStarted
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::node::{Availability, Node, NodeState, NodeStatus};
use wharfie_model::quantity::plural;
use wharfie_model::rollout::{MIN_RUN, RolloutPhase};
use wharfie_model::service::{Service, UpdateOrder};
use wharfie_model::slot::{Cause, Hold, Slot as SlotRow};
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_model::time::Timestamp;

use super::order;
use crate::reconcile::disruption::{self, BudgetError};
use crate::reconcile::gate::{self, Gate, wave};
use crate::reconcile::place::{Displaced, IneligibleReason};
use crate::reconcile::rollout::failed_runs::failure;
use crate::reconcile::{restart, slot};
use crate::state::State;

/// Deadline for pulling an image. Pulling a large image over a slow connection is not a fault of
/// the new version.
const FETCH_DEADLINE: Duration = Duration::from_secs(60 * 60);
/// Consecutive failures after which a container is not expected to recover.
const MAX_CONSECUTIVE_FAILURES: u32 = 5;

/// What a rollout is currently doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RolloutMode {
    Active,
    /// The update is waiting for its dependencies. Only slots without a container in service are
    /// started.
    Waiting,
    /// Slots that have not been started keep their version, and only move with their node.
    Paused,
}

/// A slot on its way to its target version.
pub(super) struct Slot {
    pub(super) number: u32,
    /// The slot's current target version.
    pub(super) version: u64,
    /// The container of the target version: the successor, or otherwise the owner.
    pub(super) new: Option<Arc<Task>>,
    /// Older containers that are running or may be.
    pub(super) old: Vec<Arc<Task>>,
    pub(super) owner: Option<Arc<Task>>,
    /// Whether the slot serves only through the successor of an earlier update, which must not be discarded yet.
    pub(super) awaits_successor: bool,
    /// Reason why a container of the right version must leave its node.
    pub(super) displaced: Option<IneligibleReason>,
    /// Whether the new container is good only once it has completed, rather than while it runs.
    pub(super) must_complete: bool,
}

impl Slot {
    /// Returns whether the new container must not replace the old one, because the update has
    /// failed.
    pub(super) fn is_held(&self, mode: RolloutMode) -> bool {
        mode == RolloutMode::Paused && self.old.iter().any(|old| old.version != self.version)
    }

    /// Returns whether an older container is serving and not being stopped.
    pub(super) fn still_serves(&self) -> bool {
        let serves =
            |task: &Arc<Task>| task.desired == DesiredState::Running && slot::is_serving(task);
        self.old.iter().any(serves)
    }

    /// Returns whether no node runs the slot, and no update is in progress. Nothing suggests that this
    /// will change, so a drain does not wait for it.
    pub(super) fn is_evicted(&self, service: &Service) -> bool {
        let is_updating =
            !service.rollout.has_ended() && service.rollout.phase != RolloutPhase::Deploying;
        !is_updating
            && self.old.is_empty()
            && self.new.as_ref().is_some_and(|new| slot::is_refused(new))
    }

    /// Returns the reason why the old container may not stop for its prepared successor.
    pub(super) fn awaited_budget(&self, state: &State, service: &Service) -> Option<BudgetError> {
        let new = self.new.as_ref()?;
        if new.desired != DesiredState::Ready || new.status.state != TaskState::Ready {
            return None;
        }
        let error = disruption::check(state, &self.old).err()?;
        (order::of_slot(state, service, self) == UpdateOrder::StopFirst).then_some(error)
    }

    /// Returns whether an older container is serving.
    pub(super) fn is_serving(&self) -> bool {
        self.old.iter().any(|task| slot::is_serving(task))
    }
}

/// Returns the active slots that have a container.
pub(super) fn of(state: &State, service: &Service, mode: RolloutMode) -> Vec<Slot> {
    let mut live: BTreeMap<u32, Vec<&Arc<Task>>> = BTreeMap::new();
    for task in state
        .service_tasks(&service.id)
        .filter(|task| slot::is_live(task))
    {
        live.entry(task.slot).or_default().push(task);
    }
    let active = slot::reachable(state, service);
    let displaced = Displaced::of(state, service);
    // Skip the search for dependents in the first version of a large stack, since it replaces
    // nothing.
    let must_complete =
        service.rollout.phase != RolloutPhase::Deploying && slot::is_one_shot(state, service);
    let rows = state.slots_of(&service.id).filter(|row| {
        active.contains(&row.number) && slot::last(state, service, row.number).is_some()
    });
    rows.map(|row| {
        let live = live.remove(&row.number).unwrap_or_default();
        Slot {
            must_complete,
            ..read(state, &displaced, service, mode, row, live)
        }
    })
    .collect()
}

fn read<'a>(
    state: &'a State,
    displaced: &Displaced<'_>,
    service: &Service,
    mode: RolloutMode,
    row: &SlotRow,
    mut old: Vec<&'a Arc<Task>>,
) -> Slot {
    let owner = slot::owner_of(state, row);
    let kept = owner.filter(|owner| match mode {
        _ if owner.version == service.version => true,
        RolloutMode::Active => false,
        RolloutMode::Waiting => is_in_service(state, owner) || row.holds.contains(&Hold::Successor),
        RolloutMode::Paused => true,
    });
    let successor = slot::successor_of(state, row).and_then(|(new, cause)| {
        (new.version == service.version || cause == Cause::Move && kept.is_some()).then_some(new)
    });
    let displaced = kept
        .filter(|owner| successor.is_none() && is_in_service(state, owner))
        .and_then(|owner| displaced.ineligible_reason(owner));
    let new = successor.or(kept.filter(|_| displaced.is_none()));
    old.extend(owner.filter(|owner| !slot::is_live(owner) && is_in_service(state, owner)));
    // A rollback does not wait for the successors that it discards.
    old.retain(|task| {
        new.is_none_or(|new| {
            task.container != new.container && (task.id < new.id || slot::is_owner(state, task))
        })
    });
    Slot {
        number: row.number,
        version: successor
            .or(kept)
            .map_or(service.version, |task| task.version),
        new: new.cloned(),
        old: old.into_iter().cloned().collect(),
        owner: owner.cloned(),
        awaits_successor: slot::serves_alone(state, service, row),
        displaced,
        must_complete: false,
    }
}

/// Returns whether an owner is running or about to run again. A container that a user or its successor has stopped
/// is not in service.
pub(super) fn is_in_service(state: &State, owner: &Task) -> bool {
    if owner.status.state.is_terminal() {
        return !restart::is_final(state, owner);
    }
    owner.desired == DesiredState::Running || owner.stopped_as_unhealthy.is_some()
}

/// Progress of a slot towards the current version.
pub(super) enum SlotState {
    NotStarted,
    InProgress {
        /// Deadline for the next progress.
        until: Option<Timestamp>,
    },
    /// The new container is serving, and is monitored until the given time.
    Monitored {
        until: Timestamp,
    },
    Updated {
        since: Timestamp,
    },
    Failed(SlotFailure),
}

pub(super) struct SlotFailure {
    /// The reason for display, with the container's number.
    pub(super) reason: String,
    pub(super) recovery: Recovery,
    pub(super) cause: FailureCause,
}

/// Whether a failed container can recover through its restart policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recovery {
    Until(Timestamp),
    None,
}

/// Cause of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureCause {
    Version,
    /// The container's node, or the nodes that may be eligible, are unavailable: the previous version
    /// would have no node either.
    Nodes,
    /// Other replicas are unavailable, and a rollback would wait for them too.
    Budget,
}

/// Returns the state of a slot. Only task failures since the start of the rollout count.
pub(super) fn slot_state(
    state: &State,
    service: &Service,
    slot: &Slot,
    now: Timestamp,
) -> SlotState {
    let Some(new) = &slot.new else {
        return SlotState::NotStarted;
    };
    if slot.version != service.version {
        return SlotState::NotStarted;
    }
    if has_ended_too_early(state, service, new) {
        return SlotState::Failed(SlotFailure {
            reason: format!(
                "container {}: it exited with code 0 too soon to replace a running container",
                slot.number
            ),
            recovery: Recovery::None,
            cause: FailureCause::Version,
        });
    }
    if has_completed(state, new) {
        return SlotState::Updated {
            since: new.status.at,
        };
    }
    if let Some(error) = slot.awaited_budget(state, service) {
        return over_budget(state, service, new, &error, now);
    }
    let is_serving = slot::is_serving(new);
    if is_serving && slot.must_complete {
        return SlotState::InProgress { until: None };
    }
    if is_serving && let Some(node) = silent_node(state, service, new) {
        return unobserved(state, service, slot, node, now);
    }
    let good_at = proven_at(state, service, new, now);
    if is_serving && good_at <= now && slot.old.iter().all(|old| old.is_draining_idle()) {
        return SlotState::Updated { since: good_at };
    }
    let until = deadline(state, service, new);
    if let Some(until) = until.filter(|until| *until <= now) {
        return overdue(state, service, slot, new, until);
    }
    let is_recent = failed_run(state, new).id.number() > service.rollout.tasks_before;
    let is_unproven = good_at > now || !is_serving;
    if is_recent
        && is_unproven
        && let Some(reason) = failure(state, new)
    {
        // A long run resets `failures`, even if the container has never become healthy.
        let failures = match service.rollout.phase {
            RolloutPhase::Updating => new.failures.max(new.restarts),
            _ => new.failures,
        };
        let is_lost = restart::is_final(state, new) || failures >= MAX_CONSECUTIVE_FAILURES;
        // The number of a global service's container means nothing to a user.
        let node = (new.node.as_ref().filter(|_| service.is_on_each_node()))
            .and_then(|node| state.nodes.get(node));
        let place = node.map_or_else(String::new, |node| format!(" on node {}", node.name()));
        return SlotState::Failed(SlotFailure {
            reason: format!("container {}{place}: {reason}", slot.number),
            recovery: match until {
                _ if is_lost => Recovery::None,
                Some(until) => Recovery::Until(until),
                None => Recovery::Until(good_at),
            },
            cause: FailureCause::Version,
        });
    }
    if is_serving && good_at > now {
        return SlotState::Monitored { until: good_at };
    }
    SlotState::InProgress { until }
}

/// Returns whether the container has exited with code 0 and will not run again.
pub(super) fn has_completed(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Complete && restart::is_final(state, task)
}

/// Returns whether a program that was meant to replace a server completed before it was considered
/// good: it printed its usage, or daemonized.
fn has_ended_too_early(state: &State, service: &Service, new: &Task) -> bool {
    if !has_completed(state, new)
        || !service.rollout.is_unfinished_update()
        || slot::is_one_shot(state, service)
    {
        return false;
    }
    let status = &new.status;
    let end = status.finished_at.unwrap_or(status.at);
    let ran = end.since(status.started_at.unwrap_or(end));
    slot::is_successor(state, new)
        || service.rollout.has_replaced && ran < service.monitor(new).max(MIN_RUN)
}

/// Returns whether a successor has done its work, or has served for its whole monitoring period. Most errors make a
/// container exit soon after it starts, and the owner must still be there then.
pub(crate) fn may_take_over(state: &State, service: &Service, new: &Task, now: Timestamp) -> bool {
    if has_completed(state, new) {
        let owner = slot::owner(state, service, new.slot);
        return slot::runs_once(state, service)
            || owner.is_some_and(|owner| owner.version == new.version);
    }
    new.desired == DesiredState::Running
        && slot::is_serving(new)
        && silent_node(state, service, new).is_none()
        && proven_at(state, service, new, now) <= now
        && !slot::is_one_shot(state, service)
}

/// Returns the end of a serving container's monitoring period. The period starts again when its node
/// returns, since nobody has watched the container in the meantime.
pub(crate) fn proven_at(state: &State, service: &Service, new: &Task, now: Timestamp) -> Timestamp {
    // A time in the future was written by another leader's clock: the period starts again.
    let reported = Some(new.status.at).filter(|at| *at <= now);
    let returned = monitoring_node(state, service, new).map(|node| node.status_since);
    let since = (reported.max(returned.filter(|at| *at <= now)))
        .unwrap_or_default()
        .max(state.steady_since.min(now));
    // The first version is not monitored, since there is no other to return to.
    if service.rollout.phase == RolloutPhase::Deploying {
        return since;
    }
    let until = since.plus(service.monitor(new));
    if until > now && is_version_proven(state, service, new, now) {
        since
    } else {
        until
    }
}

/// Returns whether a healthy container need not outlive its first second, because another one of its
/// version has.
fn is_version_proven(state: &State, service: &Service, new: &Task, now: Timestamp) -> bool {
    let has_outlived = |task: &Arc<Task>| {
        task.version == new.version
            && task.id < new.id
            && slot::takes_requests(state, task)
            && task.status.at.plus(service.monitor(task)) <= now
    };
    service.has_default_monitor()
        && new.status.health.is_some()
        && state.service_tasks(&service.id).any(has_outlived)
}

/// Returns a container's node, if its reports decide the outcome of an update or a rollback.
fn monitoring_node<'a>(state: &'a State, service: &Service, new: &Task) -> Option<&'a Node> {
    let rollout = &service.rollout;
    let is_open = rollout.phase != RolloutPhase::Deploying
        && !rollout.is_finished()
        && !rollout.proven_runs.contains(&new.id);
    let node = new.node.as_ref().filter(|_| is_open)?;
    state.nodes.get(node).map(AsRef::as_ref)
}

/// Returns the [`monitoring_node`] if it is not responding. The container may have exited since its
/// last report.
fn silent_node<'a>(state: &'a State, service: &Service, new: &Task) -> Option<&'a Node> {
    monitoring_node(state, service, new).filter(|node| node.state() != NodeState::Ready)
}

/// Returns the state of a slot whose new container was serving when its node stopped responding.
fn unobserved(
    state: &State,
    service: &Service,
    slot: &Slot,
    node: &Node,
    now: Timestamp,
) -> SlotState {
    // A time in the future was written by another leader's clock.
    let silent_since = Some(node.status_since).filter(|at| *at <= now);
    let since = (silent_since.unwrap_or_default())
        .max(service.rollout.started_at)
        .max(state.steady_since);
    let until = since.plus(service.progress_deadline());
    if until > now {
        return SlotState::InProgress { until: Some(until) };
    }
    SlotState::Failed(SlotFailure {
        reason: format!(
            "container {}: its node {} is not responding",
            slot.number,
            node.name()
        ),
        recovery: Recovery::None,
        cause: FailureCause::Nodes,
    })
}

/// Returns the state of a slot that waits for other replicas.
fn over_budget(
    state: &State,
    service: &Service,
    new: &Task,
    error: &BudgetError,
    now: Timestamp,
) -> SlotState {
    let since = (new.status.at)
        .max(service.rollout.started_at)
        .max(state.steady_since);
    let until = since.plus(service.progress_deadline());
    if until > now {
        return SlotState::InProgress { until: Some(until) };
    }
    SlotState::Failed(SlotFailure {
        reason: format!("container {} timed out {error}", new.slot),
        recovery: Recovery::None,
        cause: FailureCause::Budget,
    })
}

/// Returns the run that a failure refers to. A container that was restarted has a newer run by now.
fn failed_run<'a>(state: &'a State, new: &'a Task) -> &'a Task {
    if new.failures == 0 || new.status.state.is_terminal() {
        return new;
    }
    let mut runs = state.container_tasks(&new.container).rev();
    let ended = runs.find(|run| run.status.state.is_terminal());
    ended.map_or(new, AsRef::as_ref)
}

/// Returns the deadline for a container's next progress, which each state change resets. Returns
/// `None` while the container is waiting for others.
pub(crate) fn deadline(state: &State, service: &Service, new: &Task) -> Option<Timestamp> {
    let status = &new.status;
    let limit = match status.state {
        // The container is waiting for the old one to exit, for a dependency, or for a user to start it.
        TaskState::Ready if new.desired == DesiredState::Ready => return None,
        TaskState::Running if slot::is_serving(new) => return None,
        TaskState::New | TaskState::Pending if is_held_back(state, service, new) => return None,
        TaskState::Preparing => FETCH_DEADLINE,
        TaskState::Running => service.start_timeout(),
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Ready
        | TaskState::Starting
        | TaskState::Complete
        | TaskState::Shutdown
        | TaskState::Failed
        | TaskState::Rejected
        | TaskState::Orphaned => service.progress_deadline(),
    };
    let released_at =
        (status.state < TaskState::Assigned).then(|| wave::released_at(state, service));
    let since = status
        .at
        .max(released_at.unwrap_or_default())
        .max(new.start_after)
        .max(service.rollout.started_at)
        .max(state.steady_since);
    Some(since.plus(limit))
}

/// Returns whether the container is waiting for a dependency, which has its own deadline.
fn is_held_back(state: &State, service: &Service, new: &Task) -> bool {
    gate::gate_of_task(state, service, new) != Gate::Open
}

/// Returns the failure of a container that has missed its deadline.
fn overdue(
    state: &State,
    service: &Service,
    slot: &Slot,
    new: &Task,
    until: Timestamp,
) -> SlotState {
    let since = new
        .status
        .at
        .max(service.rollout.started_at)
        .max(state.steady_since);
    let seconds = until.since(since).as_secs();
    let waited = match seconds {
        0..120 => plural(seconds, "second"),
        _ => plural(seconds / 60, "minute"),
    };
    let is_unavailable = |node: &Arc<Node>| {
        node.status != NodeStatus::Ready || node.availability != Availability::Active
    };
    let was_stopped = matches!(
        new.status.state,
        TaskState::Shutdown | TaskState::Orphaned | TaskState::Complete
    );
    let has_no_node = new.status.state < TaskState::Assigned;
    let is_node_failure = was_stopped || has_no_node && state.nodes.values().any(is_unavailable);
    let status = match &new.status.health {
        Some(health) if new.status.state == TaskState::Running => health
            .failures()
            .unwrap_or_else(|| "its health is unknown".to_owned()),
        _ => new.status.reason.clone(),
    };
    SlotState::Failed(SlotFailure {
        reason: format!(
            "container {} is not up after {waited}: {status}",
            slot.number
        ),
        recovery: Recovery::None,
        cause: if is_node_failure {
            FailureCause::Nodes
        } else {
            FailureCause::Version
        },
    })
}
