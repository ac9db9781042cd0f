//! Removes containers that were replaced or have exited permanently, and unused resources.
//!
//! An exited container of the current version is kept, as in `docker ps -a`; a replaced one is
//! removed as soon as its successor no longer needs it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::copies::Copies;
use wharfie_model::dependency;
use wharfie_model::deployment::Deployment;
use wharfie_model::id::{NetworkId, ServiceId};
use wharfie_model::network::Network;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::{
    AnonymousVolumes, RestartCondition, Service, ServiceMode, UpdateOrder,
};
use wharfie_model::stack::{StackRecord, StackRemoval};
use wharfie_model::task::{DesiredState, Fault, StopRequest, Task, TaskState};

use super::allocate::lease;
use super::data::{self, anonymous, host_paths};
use super::{network_users, own_volumes, restart, rollout, slot, stop};
use crate::control_plane::history;
use crate::state::{Change, Draft, State, is_on_node};

/// Number of tasks kept per container: the last one and the one before.
const KEPT_RUNS: usize = 2;

pub(super) fn pass(draft: &mut Draft<'_>) {
    runs(draft);
    services(draft);
    stacks(draft);
    networks(draft);
    volumes(draft);
    anonymous_volumes(draft);
}

/// Fast check of the usual case: one live container in each slot.
fn is_clean(state: &State, service: &ServiceId) -> bool {
    let mut last = 0;
    state.service_tasks(service).all(|task| {
        let next = task.slot > last;
        last = task.slot;
        next && task.desired <= DesiredState::Running && !task.status.state.is_terminal()
    })
}

/// Marks ended tasks, drops old ones, and removes replaced containers.
fn runs(draft: &mut Draft<'_>) {
    let state = draft.state();
    let mut by_slot: BTreeMap<(ServiceId, u32), Vec<Arc<Task>>> = BTreeMap::new();
    let unsettled = state.unsettled_services().map(|service| &service.id);
    for service in unsettled.filter(|id| !is_clean(state, id)) {
        for task in state.service_tasks(service) {
            let slot = (service.clone(), task.slot);
            by_slot.entry(slot).or_default().push(task.clone());
        }
    }
    for tasks in by_slot.values() {
        let Some((last, before)) = tasks.split_last() else {
            continue;
        };
        settle(draft, last);
        if before.is_empty() {
            continue;
        }
        for task in before {
            settle(draft, task);
            if task.container != last.container {
                // The task was prepared for an update that has been superseded, so it will never
                // run.
                if task.desired == DesiredState::Ready {
                    draft.desire(task, DesiredState::Shutdown, None);
                }
                // An earlier run says nothing about its container, which may outlive the update.
                let latest = draft.state().container(&task.container);
                if latest.is_some_and(|latest| latest.id == task.id) {
                    remove_replaced(draft, task, last);
                }
            }
        }
        drop_old_runs(draft, tasks);
    }
}

/// Clears the desire to run from an ended task. Otherwise a node that lost its data would start it
/// again.
fn settle(draft: &mut Draft<'_>, task: &Task) {
    if task.status.state.is_terminal() && task.desired < DesiredState::Shutdown {
        draft.desire(task, DesiredState::Shutdown, None);
    }
    if task.desired >= DesiredState::Shutdown && !is_on_node(task) {
        slot::withdraw(draft, task);
    }
}

/// Removes a container when its successor has taken over what it needs, or if it never started.
fn remove_replaced(draft: &mut Draft<'_>, task: &Task, successor: &Task) {
    let is_prepared =
        successor.status.state >= TaskState::Ready && successor.status.state != TaskState::Rejected;
    let was_rejected = task.status.state == TaskState::Rejected && !task.status.anonymous_volumes;
    if !task.status.state.is_terminal() || !(is_prepared || was_rejected) {
        return;
    }
    let service = draft.state().service_of(task);
    // Its successor is being removed.
    let last = service.and_then(|service| slot::last(draft.state(), service, task.slot));
    let was_retired = (task.stop.as_ref()).is_some_and(|stop| stop.drain.is_some());
    if !was_retired && !was_rejected && last.is_some_and(|last| last.id == task.id) {
        return;
    }
    if service.is_some_and(|service| has_data_to_pass_on(draft.state(), service, task)) {
        return;
    }
    // After a failed update, the old container is the one to start again.
    let is_kept = service.is_some_and(|service| {
        let current = slot::current(draft.state(), service, task.slot);
        service.rollout.has_ended() && current.is_some_and(|kept| kept.container == task.container)
    });
    // A one-shot runs once per version: if its successor fails, a rollback must find it completed.
    let is_way_back = task.status.state == TaskState::Complete
        && service.is_some_and(|service| {
            let is_target = task.version == service.version && successor.version != task.version
                || Some(task.version) == service.rollout.previous
                    && successor.status.state != TaskState::Complete;
            is_target && slot::is_one_shot(draft.state(), service)
        });
    // The container crashed alongside a successor that may still fail, in which case its restart
    // policy applies.
    let may_be_kept = task.status.state == TaskState::Failed
        && !task.status.anonymous_volumes
        && service.is_some_and(|service| {
            service.rollout.phase == RolloutPhase::Updating
                && !rollout::is_proven(draft.state(), service, successor, draft.now)
                && task.version != service.version
                && task.status.at >= service.rollout.started_at
                && service.spec.restart.condition != RestartCondition::Never
                && rollout::update_order(service) == UpdateOrder::StartFirst
        });
    if is_kept || is_way_back || may_be_kept {
        return;
    }
    let renewed = task.version != successor.version
        && service.is_some_and(|service| service.anonymous_volumes == AnonymousVolumes::Renew);
    let request = StopRequest {
        remove_volumes: renewed,
        ..StopRequest::default()
    };
    let request = slot::keeping_log(draft.state(), task, &request);
    draft.desire(task, DesiredState::Remove, Some(&request));
}

/// Returns whether the container has anonymous volumes that no remaining successor has taken over.
fn has_data_to_pass_on(state: &State, service: &Service, old: &Task) -> bool {
    data::keeps_anonymous_volumes(service, old)
        && anonymous::are_passed_on(service, old)
        && !service.removed_slots.contains(&old.slot)
        && slot::last(state, service, old.slot)
            .is_some_and(|last| last.id == old.id || anonymous::are_missed_by(state, service, last))
}

/// Drops all but the latest runs of each container. The last one that has started stays too: it shows
/// that the container may have data, and that clients know its addresses.
fn drop_old_runs(draft: &mut Draft<'_>, tasks: &[Arc<Task>]) {
    let mut later: BTreeMap<&str, usize> = BTreeMap::new();
    let mut started = BTreeSet::new();
    for task in tasks.iter().rev() {
        let count = later.entry(task.container.as_str()).or_default();
        *count += 1;
        let is_last_start = task.status.started_at.is_some() && started.insert(&task.container);
        if *count > KEPT_RUNS && !is_last_start && task.status.state.is_terminal() {
            draft.push(Change::RemoveTask(task.id.clone()));
        }
    }
}

fn services(draft: &mut Draft<'_>) {
    let leaving: Vec<Arc<Service>> = draft
        .state()
        .unsettled_services()
        .filter(|service| service.removal.is_some() || service.is_standalone())
        .cloned()
        .collect();
    let mut dependents = stop::Dependents::default();
    for service in leaving {
        let left = draft.state().service_tasks(&service.id).next().is_some();
        if service.removal.is_some() {
            // Its dependencies find their indirect dependents through this service.
            let mut is_link = || {
                !dependency::stopped_after(&service.spec).is_empty()
                    && dependents.are_stopping(draft.state(), &service)
            };
            if !left && !is_link() {
                lease::record_service(draft, &service);
                draft.push(Change::RemoveService(service.id.clone()));
            }
        } else if is_done(draft.state(), &service) {
            let mut service = (*service).clone();
            service.removal = Some(StopRequest {
                remove_volumes: true,
                ..StopRequest::default()
            });
            draft.push(Change::SetService(Arc::new(service)));
        } else if service.is_standalone() && !left {
            // Its only container was removed.
            draft.push(Change::RemoveService(service.id.clone()));
        }
    }
}

/// Returns whether this is an exited `--rm` container that its policy does not restart.
fn is_done(state: &State, service: &Service) -> bool {
    let ServiceMode::Standalone { auto_remove: true } = service.spec.mode else {
        return false;
    };
    let last = state.service_tasks(&service.id).next_back();
    // After a power loss, the node does not know when the run started.
    let has_run = |task: &Task| slot::has_run(task) || task.status.fault == Some(Fault::Unknown);
    last.is_some_and(|task| restart::is_final(state, task) && has_run(task))
}

/// Removes a stack after its last container, with its networks, volumes, secrets and configs.
fn stacks(draft: &mut Draft<'_>) {
    let state = draft.state();
    let removal = |stack: &StackRecord| {
        let abandoned = || is_abandoned(state, &stack.name).then_some(StackRemoval::KeepVolumes);
        stack.removal.or_else(abandoned)
    };
    let leaving: Vec<(Arc<StackRecord>, StackRemoval)> = (state.stacks.values())
        .filter_map(|stack| Some((stack.clone(), removal(stack)?)))
        .collect();
    for (stack, removal) in leaving {
        let state = draft.state();
        let of_stack = |owner: &Option<String>| owner.as_deref() == Some(stack.name.as_str());
        if state
            .services
            .values()
            .any(|service| of_stack(&service.stack))
        {
            continue;
        }
        let mut changes = Vec::new();
        for secret in state.secrets.values().filter(|row| of_stack(&row.stack)) {
            changes.push(Change::RemoveSecret(secret.spec.name.clone()));
        }
        for config in state.configs.values().filter(|row| of_stack(&row.stack)) {
            changes.push(Change::RemoveConfig(config.spec.name.clone()));
        }
        for deployment in history::deployments(state, &stack.name) {
            let key = Deployment::key(&stack.name, deployment.number);
            changes.push(Change::RemoveDeployment(key));
        }
        changes.push(Change::RemoveStack(stack.name.clone()));
        remove_networks(draft, &stack.name);
        host_paths::forget(draft, &stack.name);
        if removal == StackRemoval::DeleteVolumes {
            remove_volumes(draft, &stack.name);
        }
        changes.into_iter().for_each(|change| draft.push(change));
    }
}

/// Returns whether the stack's resources were removed one by one, as `docker stack rm` does.
fn is_abandoned(state: &State, stack: &str) -> bool {
    let of_stack = |owner: &Option<String>| owner.as_deref() == Some(stack);
    !state.has_stack_services(stack)
        && !(state.services.values()).any(|service| of_stack(&service.stack))
        && !(state.networks.values()).any(|network| of_stack(&network.stack))
        && !(state.secrets.values().chain(state.configs.values()))
            .any(|content| of_stack(&content.stack))
}

/// Marks the networks of a stack; each is removed with its last container. A network that others use stays, and
/// their containers can still start on it, as in Docker.
pub(crate) fn remove_networks(draft: &mut Draft<'_>, stack: &str) {
    let state = draft.state();
    let networks: Vec<_> = (state.networks.values())
        .filter(|network| network.stack.as_deref() == Some(stack))
        .filter(|network| !network.removing || network.successor.is_some())
        .filter(|network| {
            network_users::outside(state, stack, network)
                .next()
                .is_none()
        })
        .cloned()
        .collect();
    for network in networks {
        let mut network = (*network).clone();
        network.removing = true;
        network.successor = None;
        draft.push(Change::SetNetwork(Arc::new(network)));
    }
}

/// Marks the volumes of a stack. A volume that others use stays, even after they are gone, as in Docker Compose.
pub(crate) fn remove_volumes(draft: &mut Draft<'_>, stack: &str) {
    let state = draft.state();
    let volumes: Vec<_> = (state.volumes.values())
        .filter(|volume| volume.stack.as_deref() == Some(stack) && !volume.removing)
        .filter(|volume| {
            own_volumes::outside_users(state, stack, &volume.spec.name)
                .next()
                .is_none()
        })
        .cloned()
        .collect();
    for mut volume in volumes {
        Arc::make_mut(&mut volume).removing = true;
        draft.push(Change::SetVolume(volume));
    }
}

fn networks(draft: &mut Draft<'_>) {
    let state = draft.state();
    if !state.networks.values().any(|network| network.removing) {
        return;
    }
    let used = used_networks(state);
    let free: Vec<NetworkId> = state
        .networks
        .values()
        .filter(|network| network.removing && network.successor.is_none())
        .filter(|network| !used.contains(&network.id))
        .map(|network| network.id.clone())
        .collect();
    let replaced: Vec<Arc<Network>> = state
        .networks
        .values()
        .filter(|network| network.successor.is_some())
        .cloned()
        .collect();
    for id in free {
        draft.push(Change::RemoveNetwork(id));
    }
    for network in replaced {
        switch_to_successor(draft, &network);
    }
}

/// Replaces a network with its successor once no task runs on it. Other tasks get their new
/// addresses on their next run, and keep their addresses on other networks.
fn switch_to_successor(draft: &mut Draft<'_>, network: &Network) {
    let Some(successor) = &network.successor else {
        return;
    };
    let is_attached = |task: &&Arc<Task>| {
        let mut attachments = task.attachments.iter();
        attachments.any(|attachment| attachment.network == network.id)
    };
    let tasks = draft.state().tasks.values();
    let attached: Vec<Arc<Task>> = tasks.filter(is_attached).cloned().collect();
    if attached.iter().any(|task| slot::is_live(task)) {
        return;
    }
    for task in attached {
        let mut task = (*task).clone();
        task.attachments.retain(|it| it.network != network.id);
        draft.set_task(task);
    }
    let services: Vec<Arc<Service>> = draft
        .state()
        .services
        .values()
        .filter(|service| service.virtual_addresses.contains_key(&network.id))
        .cloned()
        .collect();
    for service in services {
        let mut service = (*service).clone();
        service.virtual_addresses.remove(&network.id);
        service.virtual_addresses_ipv6.remove(&network.id);
        draft.push(Change::SetService(Arc::new(service)));
    }
    draft.push(Change::RemoveNetwork(network.id.clone()));
    draft.push(Change::SetNetwork(Arc::new((**successor).clone())));
}

/// Returns the networks on which a container has an address.
fn used_networks(state: &State) -> BTreeSet<NetworkId> {
    state
        .tasks
        .values()
        .filter(|task| slot::holds_addresses(state, task))
        .flat_map(|task| &task.attachments)
        .map(|attachment| attachment.network.clone())
        .collect()
}

/// Removes volumes that were never placed on a node: there is no data to delete. The former copies of a removed volume are
/// deleted too: the next volume with its name would find them.
fn volumes(draft: &mut Draft<'_>) {
    let rows = draft.state().volumes.values();
    for volume in Vec::from_iter(rows.filter(|volume| volume.removing).cloned()) {
        super::data::records::change_volume(draft, &volume, Copies::delete_former);
    }
    let free: Vec<String> = draft
        .state()
        .volumes
        .values()
        .filter(|volume| volume.removing && volume.copies.managed().next().is_none())
        .map(|volume| volume.spec.name.clone())
        .collect();
    for name in free {
        draft.push(Change::RemoveVolume(name));
    }
}

/// Drops the rows of anonymous volumes that no container mounts by name any more. Their nodes keep them for their owners.
fn anonymous_volumes(draft: &mut Draft<'_>) {
    let state = draft.state();
    let is_mounted = |name: &String| {
        let mut services = state.services.values();
        services.any(|service| own_volumes::is_used_by(state, service, name))
    };
    let unused: Vec<String> = (state.volumes.values())
        .filter(|volume| volume.is_anonymous && volume.stack.is_none())
        .filter(|volume| !volume.removing && volume.copy.is_none())
        .map(|volume| volume.spec.name.clone())
        .filter(|name| !is_mounted(name))
        .collect();
    for name in unused {
        draft.push(Change::RemoveVolume(name));
    }
}
