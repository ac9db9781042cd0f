//! Records when new connections have to wait for a service, because wharfie has stopped its last serving container and
//! another one is on its way.
//!
//! | it begins with | it ends when |
//! |---|---|
//! | a stop-first update or move | a container serves |
//! | a restart | no container is on its way: a user has stopped it, it has failed, or it has no node |
//! | a backup, a restore or the move of a volume | the service's `queue_timeout` has passed |
//!
//! A crash, a user's `stop` and a drain without a replacement begin none: nobody knows when they will end.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::deployment::Deployment;
use wharfie_model::interruption::{Interruption, StoppedContainer};
use wharfie_model::node::NodeStatus;
use wharfie_model::service::Service;
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_model::time::Timestamp;

use super::{rollout, slot};
use crate::state::{Change, Draft, State, history};

/// Returns the time at which the next interruption times out.
pub(super) fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let (state, now) = (draft.state(), draft.now);
    let services = state
        .unsettled_services()
        .chain(state.interrupted_services());
    let services = BTreeMap::from_iter(services.map(|service| (&service.id, service)));
    let mut changes = Vec::new();
    for service in services.into_values() {
        let interruption = next(state, service, now).map(Box::new);
        if interruption == service.interruption {
            continue;
        }
        if interruption.is_none() {
            changes.extend(history_entry(state, service, now));
        }
        changes.push(Change::SetService(Arc::new(Service {
            interruption,
            ..Service::clone(service)
        })));
    }
    changes.into_iter().for_each(|change| draft.push(change));
    (draft.state().interrupted_services())
        .filter_map(|service| Some(deadline(service, service.interruption.as_ref()?)))
        .filter(|at| *at > now)
        .min()
}

/// Returns the interruption that a service has now.
fn next(state: &State, service: &Service, now: Timestamp) -> Option<Interruption> {
    let tasks = || state.service_tasks(&service.id).map(Arc::as_ref);
    let stopping = || {
        tasks().filter(|task| {
            task.desired > DesiredState::Running
                && task.status.state == TaskState::Running
                && task.stopped_as_unhealthy.is_none()
                && !task.attachments.is_empty()
                && is_expected_back(state, task)
        })
    };
    let ignores_health = match &service.interruption {
        Some(known) => known.ignores_health,
        None => !stopping().map(slot::is_serving).max()?,
    };
    // Without a healthy container, the others get the connections.
    let takes_connections = |task: &Task| {
        task.desired == DesiredState::Running
            && (slot::is_serving(task) || ignores_health && task.status.state == TaskState::Running)
    };
    if service.is_standalone()
        || service.removal.is_some()
        || service.queue_timeout().is_zero()
        || tasks().any(takes_connections)
        || !tasks().any(|task| is_on_its_way(state, task))
        || slot::runs_once(state, service)
    {
        return None;
    }
    let begin = || Interruption {
        since: now,
        stopped: Vec::from_iter(stopping().map(|task| StoppedContainer {
            name: task.name.clone(),
            slot: task.slot,
            node: task.node.clone(),
            attachments: task.attachments.clone(),
        })),
        ports: [].into(),
        ignores_health,
    };
    let known = service.interruption.as_deref().cloned();
    let mut interruption = known.unwrap_or_else(begin);
    // Nobody takes over the addresses of a container that is lost with its node, or that has no slot left.
    interruption.stopped.retain(|stopped| {
        let node = stopped.node.as_ref().and_then(|node| state.nodes.get(node));
        node.is_some_and(|node| node.status != NodeStatus::Down)
            && slot::is_wanted(state, service, stopped.slot)
    });
    // While a container is still stopping, the interruption would only begin again. The nodes have their own timers.
    if deadline(service, &interruption) <= now && stopping().next().is_none() {
        return None;
    }
    let latest_first = state.service_tasks(&service.id).rev();
    let mut reported = latest_first.filter_map(|task| {
        let is_recent = !task.status.state.is_terminal() || task.status.at >= interruption.since;
        task.status.listened_on.as_deref().filter(|_| is_recent)
    });
    if let Some(ports) = reported.next() {
        interruption.ports.clone_from(ports);
    }
    Some(interruption)
}

fn deadline(service: &Service, interruption: &Interruption) -> Timestamp {
    interruption.since.plus(service.queue_timeout())
}

/// Returns whether a run will serve without any further command.
fn is_on_its_way(state: &State, task: &Task) -> bool {
    task.desired <= DesiredState::Running
        && !task.status.state.is_terminal()
        && !slot::is_refused(task)
        && rollout::failure(state, task).is_none()
        && is_expected_back(state, task)
}

/// Returns whether nothing but wharfie's own work keeps a task's slot from running on its node.
fn is_expected_back(state: &State, task: &Task) -> bool {
    let holds = || (state.slot(&task.service, task.slot).into_iter()).flat_map(|row| &row.holds);
    let is_only_drained = holds().any(|hold| *hold == Hold::Drain)
        && !holds().any(|hold| matches!(hold, Hold::Copy(_)));
    let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
    !holds().any(Hold::is_by_user)
        && !is_only_drained
        && node.is_none_or(|node| node.status != NodeStatus::Down)
}

/// Records the end of an interruption with the deployment whose update has caused it, if the service is a server.
fn history_entry(state: &State, service: &Service, now: Timestamp) -> Option<Change> {
    let (name, stack) = (&service.spec.name, service.stack.as_deref()?);
    let interruption = service
        .interruption
        .as_ref()
        .filter(|it| !it.ports.is_empty())?;
    if (service.rollout.ended_at).is_some_and(|end| end < interruption.since) {
        return None;
    }
    let deployments = history::deployments(state, stack);
    let deployment = deployments.filter(|it| it.changed.contains(name)).last()?;
    let waited = now.since(interruption.since).min(service.queue_timeout());
    let is_longest = (deployment.waits.get(name)).is_none_or(|known| *known < waited);
    let key = Deployment::key(stack, deployment.number);
    is_longest.then(|| Change::SetDeploymentWait(key, name.clone(), waited))
}
