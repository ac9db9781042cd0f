//! Removes services, stacks, networks and volumes that are no longer used.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::copies::Copies;
use wharfie_model::dependency;
use wharfie_model::deployment::Deployment;
use wharfie_model::id::NetworkId;
use wharfie_model::network::Network;
use wharfie_model::service::{Service, ServiceMode};
use wharfie_model::stack::{StackRecord, StackRemoval};
use wharfie_model::task::{Fault, StopRequest, Task};
use wharfie_model::volume::Volume;

use super::allocate::lease;
use super::data::{host_paths, movable};
use super::{network_users, own_volumes, restart, slot, stop};
use crate::state::history::deployments;
use crate::state::{Change, Draft, State};

pub(super) fn pass(draft: &mut Draft<'_>) {
    runs(draft);
    services(draft);
    stacks(draft);
    networks(draft);
    volumes(draft);
    anonymous_volumes(draft);
    movable::forget_finished(draft);
}

/// Tidies up after the passes that follow [`slot::pass`].
fn runs(draft: &mut Draft<'_>) {
    for service in draft
        .state()
        .unsettled_services()
        .cloned()
        .collect::<Vec<_>>()
    {
        slot::tidy(draft, &service);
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
        for deployment in deployments(state, &stack.name) {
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
pub fn remove_networks(draft: &mut Draft<'_>, stack: &str) {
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
pub fn remove_volumes(draft: &mut Draft<'_>, stack: &str) {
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
        slot::amend(draft, task);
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
        service.keep_addresses_on(|id| *id != network.id);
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

/// Removes volumes that were never placed on a node, or whose nodes were removed: there is no data to delete. The former
/// copies of a removed volume are deleted too: the next volume with its name would find them.
fn volumes(draft: &mut Draft<'_>) {
    let rows = draft.state().volumes.values();
    for volume in Vec::from_iter(rows.filter(|volume| volume.removing).cloned()) {
        super::data::records::change_volume(draft, &volume, Copies::delete_former);
    }
    let rows = draft.state().volumes.values();
    let free = rows.filter(|volume| volume.removing && volume.copies.managed().next().is_none());
    for volume in Vec::from_iter(free.cloned()) {
        finish_removal(draft, Arc::unwrap_or_clone(volume));
    }
}

/// Drops a removed volume that no node has anymore. If it was deployed again in the meantime, it starts empty.
pub(super) fn finish_removal(draft: &mut Draft<'_>, mut volume: Volume) {
    let state = draft.state();
    let is_wanted = state.services.values().any(|service| {
        service.removal.is_none()
            && own_volumes::is_used_by(state, service, &volume.spec.name)
            && slot::has_containers(state, service)
    });
    if !is_wanted {
        return draft.push(Change::RemoveVolume(volume.spec.name));
    }
    volume.removing = false;
    draft.push(Change::SetVolume(Arc::new(volume)));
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
