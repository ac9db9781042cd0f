//! Which slots a service should have, and what kind of work their containers do.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, NodeStatus};
use wharfie_model::schedule::JobRun;
use wharfie_model::service::{DependencyCondition, RestartCondition, Service, ServiceMode};
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::roles::owner;
use crate::reconcile::{data, place};
use crate::state::State;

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

/// The names of the services whose completion others wait for, by stack.
#[derive(Default)]
struct AwaitedNames(BTreeMap<String, BTreeSet<String>>);

/// Returns whether this is a one-shot: a service that others expect to exit, such as a migration.
pub fn is_one_shot(state: &State, service: &Service) -> bool {
    let (Some(stack), name) = (&service.stack, &service.spec.name) else {
        return false;
    };
    // It would never stay completed.
    if service.spec.restart.condition == RestartCondition::Always {
        return false;
    }
    let find_awaited = || {
        let services = state.stack_services(stack);
        services
            .flat_map(|other| &other.spec.depends_on)
            .filter(|(_, found)| {
                found.condition == DependencyCondition::ServiceCompletedSuccessfully
            })
            .map(|(awaited, _)| awaited.clone())
            .collect()
    };
    state.with_memo(|AwaitedNames(known)| {
        let awaited = known.entry(stack.clone()).or_insert_with(find_awaited);
        awaited.contains(name)
    })
}

/// Returns whether the service's work is done when it exits with code 0: a job, or a
/// [one-shot](is_one_shot).
pub fn runs_once(state: &State, service: &Service) -> bool {
    service.is_job() || is_one_shot(state, service)
}

/// Returns whether this is a job or a migration of an earlier version. Once interrupted, it does not start over.
pub(super) fn is_outdated_work(state: &State, service: &Service, task: &Task) -> bool {
    task.version != service.version && runs_once(state, service)
}

/// Returns whether another run of the container may repeat its work, so that maintenance must not
/// cause one. A standalone container may be a job unless its policy restarts it after it succeeds.
pub(in crate::reconcile) fn must_not_repeat(state: &State, task: &Task) -> bool {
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

/// Returns the slots that should have a running container.
pub fn active(state: &State, service: &Service) -> BTreeSet<u32> {
    let mut slots: BTreeSet<u32> = layout(state, service).into_keys().collect();
    slots.retain(|slot| !state.is_stopped(&service.id, *slot));
    slots
}

/// Returns the stopped slots that have no container, although no user has removed one: it was never
/// created, or was lost with its node. `start` and `restart` fill them.
pub fn withdrawn(state: &State, service: &Service) -> BTreeSet<u32> {
    if service.removal.is_some() || service.is_standalone() || service.is_scheduled() {
        return BTreeSet::new();
    }
    let is_empty = |slot: &u32| owner(state, service, *slot).is_none();
    let slots = &state.held_slots(&service.id, &Hold::Stopped)
        - &state.held_slots(&service.id, &Hold::Removed);
    slots
        .into_iter()
        .filter(is_empty)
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
