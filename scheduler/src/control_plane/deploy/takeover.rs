//! Takes over the containers that Docker Compose created for a project through the node's socket.
//!
//! ```text
//! containers `shop-web-1`, `shop-web-2` ─► replicas 1 and 2 of the service `web`, which the deployment replaces like any other
//! more containers than the file asks for ─► the last ones are removed; their volumes stay
//! a replacement that an interrupted Docker Compose left behind ─► it is removed; if it was started, the deployment is rejected
//! a container with anonymous volumes that cannot become a replica ─► the deployment is rejected
//! ```
//!
//! The old container stops first if both containers would need the same resource. Its anonymous
//! volumes are kept, and a rollback restores its definition. When Docker Compose recreates a
//! container, it mounts the anonymous volumes by their generated names; the takeover makes them
//! anonymous again. The project's networks and named volumes are used unchanged. Containers created
//! by `run` are left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::container::MountSource;
use wharfie_model::service::{AnonymousVolumes, Service, ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::task::{DesiredState, StopRequest, Task};
use wharfie_model::volume::is_generated_name;

use crate::control_plane::command::DeployOptions;
use crate::control_plane::error::CommandError;
use crate::control_plane::{replacement, services};
use crate::reconcile::allocate::lease;
use crate::reconcile::{data, own_volumes, slot};
use crate::state::{Change, Draft, State};

/// # Errors
///
/// Returns [`CommandError::VolumesNotTakenOver`] for a container with anonymous volumes that cannot become a replica,
/// [`CommandError::UnfinishedReplacement`] for a replacement that was started beside its original, and
/// [`CommandError::DataOnDrainedNode`] for a container whose successor could not start.
pub(super) fn take_over(
    draft: &mut Draft<'_>,
    stack: &Stack,
    selected: &BTreeSet<String>,
    options: &DeployOptions,
) -> Result<(), CommandError> {
    remove_unfinished_replacements(draft, stack, selected)?;
    let mut all = services::of_docker_compose(draft.state(), &stack.name);
    all.sort_by_key(|container| replica_number(stack, container).unwrap_or(u32::MAX));
    for (name, spec) in (stack.services.iter()).filter(|(name, _)| selected.contains(*name)) {
        let wanted = match spec.mode {
            ServiceMode::Replicated { replicas } => replicas.max(1),
            ServiceMode::ReplicatedJob { .. }
            | ServiceMode::Global
            | ServiceMode::GlobalJob
            | ServiceMode::Standalone { .. } => 1,
        };
        if all.iter().any(|container| container.spec.name == *name) {
            forget_emptied_service(draft, stack, name);
        }
        let has_service = draft.state().service_named(&stack.name, name).is_some();
        let mut replicas: BTreeMap<u32, &Service> = BTreeMap::new();
        for container in all.iter().filter(|container| container.spec.name == *name) {
            let own = replica_number(stack, container).filter(|number| *number <= wanted);
            let mut slots = own.into_iter().chain(1..=wanted);
            let state = draft.state();
            match slots.find(|slot| !replicas.contains_key(slot)) {
                Some(slot) if !has_service && has_begun(state, container) => {
                    check_not_drained(state, container)?;
                    replicas.insert(slot, container);
                }
                Some(_)
                    if has_anonymous_data(state, stack, container)
                        && options.anonymous_volumes != AnonymousVolumes::Renew =>
                {
                    let container = container.container_name(1);
                    return Err(CommandError::VolumesNotTakenOver { container });
                }
                Some(_) | None => services::remove(draft, container, StopRequest::default()),
            }
        }
        become_service(draft, stack, &replicas);
    }
    Ok(())
}

fn remove_unfinished_replacements(
    draft: &mut Draft<'_>,
    stack: &Stack,
    selected: &BTreeSet<String>,
) -> Result<(), CommandError> {
    for container in services::of_docker_compose(draft.state(), &stack.name) {
        let state = draft.state();
        if !selected.contains(&container.spec.name)
            || !replacement::is_unfinished(state, &container)
        {
            continue;
        }
        if has_begun(state, &container) {
            let container = container.container_name(1);
            return Err(CommandError::UnfinishedReplacement { container });
        }
        services::remove(draft, &container, StopRequest::default());
    }
    Ok(())
}

/// Removes a service whose containers Docker Compose has all replaced, so that the new ones can be taken over.
fn forget_emptied_service(draft: &mut Draft<'_>, stack: &Stack, name: &str) {
    let state = draft.state();
    let service = state.service_named(&stack.name, name);
    let emptied = service.filter(|service| state.service_tasks(&service.id).next().is_none());
    if let Some(service) = emptied.cloned() {
        lease::record_service(draft, &service);
        draft.push(Change::RemoveService(service.id.clone()));
    }
}

/// Returns the number in a generated name: 2 for `shop-web-2`.
fn replica_number(stack: &Stack, container: &Service) -> Option<u32> {
    let prefix = format!("{}-{}-", stack.name, container.spec.name);
    let number = container
        .spec
        .container_name
        .as_ref()?
        .strip_prefix(&prefix)?;
    number.parse().ok().filter(|number| *number > 0)
}

/// Returns whether the container has anonymous volumes, either its own or its predecessor's.
/// `docker cp` can fill them before the container starts.
fn has_anonymous_data(state: &State, stack: &Stack, container: &Service) -> bool {
    let mut runs = state.service_tasks(&container.id);
    let mut volumes = container.spec.container.named_volumes();
    runs.any(|run| run.status.anonymous_volumes)
        || volumes.any(|name| is_inherited(state, stack, container, name))
}

/// Checks that the container's data is not on a drained node. A standalone container keeps running
/// there, but a replica would be stopped.
fn check_not_drained(state: &State, container: &Service) -> Result<(), CommandError> {
    let last = state.service_tasks(&container.id).next_back();
    let running = last.filter(|task| services::is_up(task));
    match running.and_then(|task| data::drained_node(state, task)) {
        Some(node) => Err(CommandError::DataOnDrainedNode {
            container: container.container_name(1),
            node: node.name().to_owned(),
        }),
        None => Ok(()),
    }
}

/// Returns whether the container has been started.
fn has_begun(state: &State, container: &Service) -> bool {
    let last = state.service_tasks(&container.id).next_back();
    last.is_some_and(|task| task.desired != DesiredState::Ready)
}

/// Combines containers, by slot, into one service. Its version records that they were standalone,
/// meaning that they bound their ports themselves.
fn become_service(draft: &mut Draft<'_>, stack: &Stack, containers: &BTreeMap<u32, &Service>) {
    let (Some(first), Some(&replicas)) = (containers.values().next(), containers.keys().last())
    else {
        return;
    };
    let mut before = ServiceSpec::clone(&first.spec);
    if replica_number(stack, first).is_some() {
        before.container_name = None;
    }
    for (&slot, container) in containers {
        if container.id == first.id {
            restore_anonymous_volumes(draft, stack, container, &mut before);
        } else {
            let own = &mut ServiceSpec::clone(&container.spec);
            restore_anonymous_volumes(draft, stack, container, own);
        }
        slot::transfer(draft, container, first, slot);
        if container.id != first.id {
            draft.push(Change::RemoveService(container.id.clone()));
        }
    }
    let spec = ServiceSpec {
        mode: ServiceMode::Replicated { replicas },
        ..before.clone()
    };
    services::update(draft, first, |service| {
        service.versions = BTreeMap::from([(service.version, Arc::new(before))]);
        service.spec = Arc::new(spec);
    });
}

/// Returns whether this is an anonymous volume that the container mounts only by its generated
/// name. Volumes declared in the file, and volumes that other containers also mount, are named
/// volumes.
fn is_inherited(state: &State, stack: &Stack, container: &Service, volume: &str) -> bool {
    let is_declared = stack.volumes.values().any(|spec| spec.name == volume);
    let is_other_user = |other: &Arc<Service>| {
        other.id != container.id
            && other.removal.is_none()
            && own_volumes::is_used_by(state, other, volume)
    };
    is_generated_name(volume) && !is_declared && !state.services.values().any(is_other_user)
}

/// Makes the [inherited](is_inherited) volumes of a container anonymous again.
fn restore_anonymous_volumes(
    draft: &mut Draft<'_>,
    stack: &Stack,
    container: &Service,
    spec: &mut ServiceSpec,
) {
    let state = draft.state();
    let mut restored = Vec::new();
    for mount in &mut Arc::make_mut(&mut spec.container).mounts {
        let MountSource::Volume {
            name,
            no_copy,
            subpath: None,
        } = &mount.source
        else {
            continue;
        };
        if is_inherited(state, stack, container, name) {
            restored.push(name.clone());
            mount.source = MountSource::Anonymous { no_copy: *no_copy };
        }
    }
    // The node keeps the data, and gives it to the next container.
    for name in &restored {
        draft.push(Change::RemoveVolume(name.clone()));
    }
    // From now on, this keeps the container's successor on the node.
    let runs = draft.state().service_tasks(&container.id).cloned();
    let runs: Vec<Arc<Task>> = runs.filter(|_| !restored.is_empty()).collect();
    for run in runs {
        let mut run = Task::clone(&run);
        run.status.anonymous_volumes = true;
        slot::amend(draft, run);
    }
}
