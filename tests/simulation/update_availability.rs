//! Checks that a rolling update stops no more serving containers than allowed. It may stop one:
//!
//! - with `start-first`, only if another container in the same slot is serving;
//! - with `stop-first`, only if fewer than `parallelism` other slots are empty because of the
//!   update, and fewer than `max_unavailable` for any reason. That limit does not apply to a one-shot,
//!   whose slots are empty once it has completed.
//!
//! Containers that are unhealthy, restarted, on a node that is down or drained, or surplus stop for
//! other reasons. So do the users of a volume that is being copied, or of a network that is replaced,
//! and a sidecar whose restart has become a move, because the container that it joins is on another node now.
//! A sidecar whose namespace has ended with a crash of that container serves nobody.

use std::collections::BTreeSet;
use std::sync::Arc;

use scheduler::reconcile::allocate::virtual_ip;
use scheduler::reconcile::{rollout, slot};
use scheduler::state::State;
use wharfie_model::container::Resources;
use wharfie_model::node::{Availability, NodeStatus};
use wharfie_model::service::{Service, UpdateOrder};
use wharfie_model::task::{DesiredState, Task, TaskState};

/// Checks the step from one version of the state to the next.
pub(crate) fn check(before: &State, after: &State) -> Result<(), String> {
    let stopped = before.tasks.values().filter_map(|task| {
        let now = after.tasks.get(&task.id)?;
        let is_stopped =
            task.desired == DesiredState::Running && now.desired > DesiredState::Running;
        // A task that is not serving now has failed, and is stopped for that reason.
        (is_stopped && slot::is_serving(now)).then_some(now)
    });
    for task in stopped {
        let Some(service) = after.service_of(task) else {
            continue;
        };
        // The new spec of a deployment may have fewer replicas.
        let is_unchanged = before
            .services
            .get(&service.id)
            .is_some_and(|before| before.spec == service.spec);
        // A user restarts the new container in the step in which it takes over.
        let is_restarted = after.service_tasks(&service.id).any(|run| {
            run.slot == task.slot
                && run.restarts == 0
                && !before.tasks.contains_key(&run.id)
                && before
                    .container(&run.container)
                    .is_some_and(|it| is_serving(it))
        });
        if !is_unchanged || is_restarted || !stops_for_update(after, service, task) {
            continue;
        }
        let order = promised_order(after, service);
        let empty = slots_empty_for_update(after, service);
        let is_violated = match order {
            UpdateOrder::StartFirst => !has_replacement(after, task),
            UpdateOrder::StopFirst => {
                let max_empty = service.parallelism(slot::active(after, service).len());
                empty.contains(&task.slot) && empty.len() > max_empty
            }
        };
        if is_violated || exceeds_max_unavailable(before, after, service, task) {
            let describe = |state: &State| -> Vec<String> {
                state
                    .service_tasks(&task.service)
                    .filter(|other| other.slot == task.slot || empty.contains(&other.slot))
                    .map(|other| describe_task(other))
                    .collect()
            };
            return Err(format!(
                "the update stops {} ({:?}), and too few containers serve: {:?} v{}, {:#?} before, {:#?} now",
                task.name,
                order,
                service.rollout.phase,
                service.version,
                describe(before),
                describe(after)
            ));
        }
    }
    Ok(())
}

/// Returns whether the task's slot was emptied although too many others were empty already.
fn exceeds_max_unavailable(before: &State, after: &State, service: &Service, task: &Task) -> bool {
    let is_empty = |state: &State, slot: u32| {
        !(state.service_tasks(&service.id)).any(|it| it.slot == slot && is_serving(it))
    };
    let slots = slot::layout(after, service).into_keys();
    let empty = slots.filter(|slot| is_empty(before, *slot) && is_empty(after, *slot));
    !has_replacement(after, task)
        && !slot::is_one_shot(after, service)
        && !is_empty(before, task.slot)
        && !after.is_status_stale(task)
        && service
            .max_unavailable()
            .is_some_and(|limit| empty.count() >= limit)
}

/// Returns the order that users can rely on. Without `update_config`, it also depends on the
/// containers and on the capacity of their nodes.
fn promised_order(state: &State, service: &Service) -> UpdateOrder {
    let mut specs = service.versions.values();
    let may_stop_first = slot::is_one_shot(state, service)
        || virtual_ip::lacking(state, service).is_some()
        || (state.service_tasks(&service.id)).any(|task| task.status.anonymous_volumes)
        || specs.any(|spec| {
            spec.container.resources != Resources::default() || !spec.container.ports.is_empty()
        });
    if service.spec.shared_resource().is_some() || service.has_automatic_update() && may_stop_first
    {
        return UpdateOrder::StopFirst;
    }
    rollout::update_order(service)
}

fn describe_task(task: &Task) -> String {
    let (state, reason) = (task.status.state, &task.status.reason);
    format!(
        "{}: {} v{} {:?} {state:?} {reason:?}",
        task.slot, task.id, task.version, task.desired
    )
}

fn stops_for_update(state: &State, service: &Service, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.nodes.get(id));
    let loses_network = (task.attachments.iter())
        .filter_map(|attachment| state.networks.get(&attachment.network))
        .any(|network| network.successor.is_some());
    let is_moving = slot::last(state, service, task.slot)
        .is_some_and(|last| last.container != task.container && last.version == task.version);
    let spec = service.versions.get(&task.version);
    let follows_another = is_moving && spec.is_some_and(|spec| spec.container.shares_with_others());
    task.version != service.version
        && !follows_another
        && node.is_some_and(|node| node.status == NodeStatus::Ready)
        && node.is_some_and(|node| node.availability != Availability::Drain)
        && (state.container(&task.container)).is_some_and(|latest| latest.id == task.id)
        && state.volumes.values().all(|volume| volume.copy.is_none())
        && !loses_network
        && task.stopped_as_unhealthy.is_none()
        && !task.status.stale_namespace
        && service.removal.is_none()
        && !service.is_job()
        && !service.is_standalone()
        && slot::active(state, service).contains(&task.slot)
}

/// Returns whether another container in the same slot is serving, or has done its work.
fn has_replacement(state: &State, task: &Task) -> bool {
    state.service_tasks(&task.service).any(|other| {
        other.slot == task.slot
            && other.container != task.container
            && (is_serving(other)
                || other.id > task.id && other.status.state == TaskState::Complete)
    })
}

fn is_serving(task: &Task) -> bool {
    task.desired == DesiredState::Running && slot::is_serving(task)
}

/// Returns the slots whose old container was stopped for a new one that is not running yet.
fn slots_empty_for_update(state: &State, service: &Service) -> BTreeSet<u32> {
    let tasks = || state.service_tasks(&service.id);
    let is_starting = |task: &Arc<Task>| {
        // After a rollback, a task that an earlier update has dismissed has the current version again.
        task.desired <= DesiredState::Running
            && task.failures == 0
            && task.restarts == 0
            && task.status.state < TaskState::Running
    };
    let has_first_new_task = |slot: u32| {
        let mut new = tasks().filter(|task| task.slot == slot && task.version == service.version);
        let first = new.next();
        first.is_some_and(is_starting) && new.next().is_none()
    };
    let is_served = |slot: u32| tasks().any(|task| task.slot == slot && is_serving(task));
    tasks()
        .filter(|task| {
            task.desired > DesiredState::Running && stops_for_update(state, service, task)
        })
        .map(|task| task.slot)
        .filter(|slot| has_first_new_task(*slot) && !is_served(*slot))
        .collect()
}
