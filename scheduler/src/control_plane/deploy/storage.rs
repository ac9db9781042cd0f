//! Applies `shared`, `backup` and `snapshot` to existing volumes, and refuses settings that would turn out to have
//! no effect only when a host is lost.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::container::MountSource;
use wharfie_model::fencing::NodeLossPolicy;
use wharfie_model::service::{DependencyCondition, ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::volume::{Volume, VolumeSpec};

use crate::control_plane::error::CommandError;
use crate::reconcile::data::host_paths::bind_mounts;
use crate::reconcile::data::outside_snapshots;
use crate::reconcile::own_volumes;
use crate::scope::resources::{deployed_backup, sets_backup};
use crate::state::{Change, Draft, State};

pub(super) fn check(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
) -> Result<(), CommandError> {
    for spec in selected.iter().filter_map(|name| stack.services.get(name)) {
        let (name, local) = (&spec.name, local_volumes(state, stack, spec));
        let is_written_on_each_node = |it: &&VolumeSpec| {
            spec.mode.is_on_each_node()
                && (it.backup.is_some() || it.snapshot_before_update)
                && !own_volumes::only_reads(&spec.container, &it.name)
        };
        if let Some(volume) = local.iter().find(is_written_on_each_node) {
            let problem = format!(
                "volume {} needs snapshots, but global service {name} has separate data in it on each node",
                volume.name
            );
            return refuse(
                problem,
                "Give each node its own volume, such as `name: \"data-{{.Node.Hostname}}\"`.",
            );
        }
        check_bind_backups(state, stack, spec)?;
        match spec.container.on_node_loss {
            Some(NodeLossPolicy::Replace) => {
                let volume = local.first().map(|it| format!("volume {}", it.name));
                if let Some(data) = volume.or_else(|| other_local_data(spec)) {
                    let problem = format!(
                        "service {name} has `on_node_loss: replace`, but {data} is on one node"
                    );
                    return refuse(
                        problem,
                        "Put the data on shared storage, or use `restore` with backups.",
                    );
                }
            }
            Some(NodeLossPolicy::Restore) => check_restorable(state, stack, spec)?,
            Some(NodeLossPolicy::Wait) | None => {}
        }
    }
    Ok(())
}

/// Checks the deployed services with their images, which may declare volumes that the file does not show.
pub(super) fn check_image_volumes(
    state: &State,
    stack: &str,
    selected: &BTreeSet<String>,
) -> Result<(), CommandError> {
    let moves = |spec: &ServiceSpec| match spec.container.on_node_loss? {
        NodeLossPolicy::Replace => Some("replace"),
        NodeLossPolicy::Restore => Some("restore"),
        NodeLossPolicy::Wait => None,
    };
    let deployed = || {
        state
            .stack_services(stack)
            .filter(|it| it.removal.is_none())
    };
    for (owner, policy) in deployed().filter_map(|it| Some((&it.spec, moves(&it.spec)?))) {
        // A restore moves all containers with its volumes. Each run of a job has new anonymous ones.
        let is_tied = |other: &ServiceSpec| {
            let mut names = other.container.named_volumes();
            other.name == owner.name
                || owner.container.on_node_loss == Some(NodeLossPolicy::Restore)
                    && names.any(|name| {
                        owner.container.named_volumes().any(|it| it == name)
                            && state
                                .volumes
                                .get(name)
                                .is_none_or(|it| !it.spec.is_shared())
                    })
        };
        let is_deployed_now =
            |name: &String| selected.contains(name) || selected.contains(&owner.name);
        for user in deployed()
            .filter(|it| !it.is_job() && is_tied(&it.spec) && is_deployed_now(&it.spec.name))
        {
            // `volumes_from` may supply that path, which only the node can tell.
            let container = &user.spec.container;
            if let Some(path) = outside_snapshots::image_volumes(container)
                .find(|_| container.volumes_from.is_empty())
            {
                let (path, name) = (path.display(), &user.spec.name);
                return refuse(
                    format!(
                        "service {} has `on_node_loss: {policy}`, but the image of service {name} has `VOLUME {path}`, whose data stays in an anonymous volume on one node",
                        owner.name
                    ),
                    &format!(
                        "Mount a volume at exactly {path}, and copy any existing data there. If that data does not matter, mount a tmpfs."
                    ),
                );
            }
        }
    }
    Ok(())
}

fn check_bind_backups(
    state: &State,
    stack: &Stack,
    spec: &ServiceSpec,
) -> Result<(), CommandError> {
    for (path, policy) in &spec.policy.bind_backups {
        let mut others = stack
            .services
            .values()
            .filter_map(|it| it.policy.bind_backups.get(path));
        let (fact, remedy) = if state.repository.is_none() {
            (
                "there is no backup repository",
                "Set one with `wharfie repository set LOCATION`.",
            )
        } else if !bind_mounts(&spec.container).any(|it| it.path == *path) {
            (
                "it is a system directory, which every node has",
                "Mount a directory that holds only the service's data.",
            )
        } else if others.any(|it| it != policy) {
            (
                "another service gives it other settings",
                "Set `backup` in only one of them.",
            )
        } else {
            continue;
        };
        return refuse(
            format!(
                "bind mount {path} of service {} has `backup`, but {fact}",
                spec.name
            ),
            remedy,
        );
    }
    Ok(())
}

/// Checks a service with `on_node_loss: restore`, and the services that would move with its volumes.
fn check_restorable(state: &State, stack: &Stack, spec: &ServiceSpec) -> Result<(), CommandError> {
    let but = |fact: String| {
        format!(
            "service {} has `on_node_loss: restore`, but {fact}",
            spec.name
        )
    };
    let own = local_volumes(state, stack, spec);
    if own.is_empty() {
        return refuse(
            but("mounts no local named volume".into()),
            "Put its data in a volume with `backup`, or use `replace`.",
        );
    }
    for user in stack.services.values() {
        let (name, volumes) = (&user.name, local_volumes(state, stack, user));
        let Some(common) = volumes
            .iter()
            .find(|it| own.contains(it))
            .map(|it| &it.name)
        else {
            continue;
        };
        let unprotected = volumes
            .iter()
            .find(|it| it.backup.is_none() || !it.is_plain());
        if let Some(data) = unprotected
            .map(|it| format!("volume {}", it.name))
            .or_else(|| other_local_data(user))
        {
            let remedy = "Use named volumes without `driver_opts`, each with `x-wharfie: {backup: {every: 5m}}`. Mount other paths read-only.";
            return refuse(
                but(format!(
                    "{data} of service {name} cannot be restored on another node"
                )),
                remedy,
            );
        }
        let writes = volumes
            .iter()
            .any(|it| !own_volumes::only_reads(&user.container, &it.name));
        if user.mode.is_on_each_node() {
            return refuse(
                but(format!("global service {name} also mounts volume {common}")),
                "Remove that mount.",
            );
        }
        if writes
            && user.container.on_node_loss != Some(NodeLossPolicy::Restore)
            && !runs_once(stack, user)
        {
            let problem = but(format!(
                "service {name}, which also mounts volume {common}, would go on writing"
            ));
            return refuse(
                problem,
                "Give both services this setting, or mount the volume read-only.",
            );
        }
    }
    Ok(())
}

fn runs_once(stack: &Stack, spec: &ServiceSpec) -> bool {
    let mut dependencies = stack
        .services
        .values()
        .filter_map(|it| it.depends_on.get(&spec.name));
    matches!(spec.mode, ServiceMode::ReplicatedJob { .. }) && spec.schedule.is_none()
        || dependencies.any(|it| it.condition == DependencyCondition::ServiceCompletedSuccessfully)
}

/// Returns the service's volumes that are on one node, as they are after the deployment.
fn local_volumes(state: &State, stack: &Stack, spec: &ServiceSpec) -> Vec<VolumeSpec> {
    let find = |name: &str| {
        let mut declared = stack.volumes.values().chain(spec.volume_templates.values());
        let declared = declared.find(|it| it.name == name);
        if let Some(own) = declared.filter(|it| !it.external) {
            return Some(own.clone());
        }
        let mut known = state.volumes.get(name)?.spec.clone();
        if let Some(external) = declared.filter(|it| sets_backup(state, &stack.name, it)) {
            known.backup.clone_from(&external.backup);
        }
        Some(known)
    };
    let volumes = spec.container.named_volumes().filter_map(find);
    volumes
        .filter(|it| !(it.is_shared() || spec.mode.is_on_each_node() && it.name.contains(".Node.")))
        .collect()
}

fn other_local_data(spec: &ServiceSpec) -> Option<String> {
    let bind = bind_mounts(&spec.container).find(|it| it.is_writable);
    let mut mounts = spec.container.mounts.iter();
    let anonymous = mounts.find(|it| matches!(it.source, MountSource::Anonymous { .. }));
    (bind.map(|it| format!("bind mount {}", it.path)))
        .or_else(|| anonymous.map(|it| format!("the anonymous volume at {}", it.target)))
        .or_else(|| {
            let directory = outside_snapshots::unmounted_database(&spec.container)?;
            Some(format!("the database in {}", directory.display()))
        })
}

/// Applies the settings of the `used` volumes, and of the volumes that were made from such a template.
pub(super) fn apply_settings(
    draft: &mut Draft<'_>,
    stack: &Stack,
    used: &BTreeSet<String>,
) -> Result<(), CommandError> {
    let is_due = |spec: &&VolumeSpec| !spec.external && used.contains(&spec.name);
    for spec in stack.volumes.values().filter(is_due) {
        check_repository(draft.state(), spec)?;
        apply(draft, &stack.name, &spec.name, spec)?;
    }
    for spec in stack.volumes.values().filter(|it| it.external) {
        apply_external(draft, &stack.name, spec)?;
    }
    for service in stack.services.values() {
        for template in service.volume_templates.values().filter(is_due) {
            check_repository(draft.state(), template)?;
            let deployed = draft.state().service_named(&stack.name, &service.name);
            let names =
                deployed.map(|it| own_volumes::instances(draft.state(), it, &template.name));
            for name in names.iter().flatten() {
                apply(draft, &stack.name, name, template)?;
            }
        }
    }
    Ok(())
}

/// Applies the `backup` of an external volume, which remains without an owner.
fn apply_external(
    draft: &mut Draft<'_>,
    stack: &str,
    wanted: &VolumeSpec,
) -> Result<(), CommandError> {
    let (state, name) = (draft.state(), &wanted.name);
    let is_due =
        |it: &&Arc<Volume>| it.spec.backup != wanted.backup && sets_backup(state, stack, wanted);
    let Some(mut volume) = state.volumes.get(name).filter(is_due).cloned() else {
        return Ok(());
    };
    let other = (state.stacks.keys().filter(|it| *it != stack))
        .find(|it| volume.stack.as_ref() == Some(it) || deployed_backup(state, it, name).is_some());
    match other {
        Some(_) if wanted.backup.is_none() => return Ok(()),
        Some(other) => return refuse_for_owner(name, other),
        None => check_repository(state, wanted)?,
    }
    if wanted.backup.is_some() && (volume.spec.is_shared() || volume.spec.is_in_memory()) {
        let problem = format!("volume {name} has `backup`, but it is shared or in memory");
        return refuse(
            problem,
            "Remove `backup`. For a shared volume, use the snapshots of the storage system.",
        );
    }
    Arc::make_mut(&mut volume)
        .spec
        .backup
        .clone_from(&wanted.backup);
    draft.push(Change::SetVolume(volume));
    Ok(())
}

/// Gives an earlier definition the current settings of its volumes: a rollback must not end their backups.
pub(in crate::control_plane) fn with_current_settings(state: &State, mut stack: Stack) -> Stack {
    let keep = |spec: &mut VolumeSpec, current: Option<&VolumeSpec>| {
        if let Some(current) = current {
            spec.shared = current.shared;
            spec.snapshot_before_update |= current.snapshot_before_update;
            spec.backup = current.backup.clone().or(spec.backup.take());
        }
    };
    for spec in stack.volumes.values_mut().filter(|it| !it.external) {
        keep(spec, state.volumes.get(&spec.name).map(|it| &it.spec));
    }
    for spec in stack.volumes.values_mut().filter(|it| it.external) {
        if let Some(policy) = deployed_backup(state, &stack.name, &spec.name) {
            spec.backup = Some(Box::new(*policy));
        }
    }
    for service in stack.services.values_mut() {
        let deployed = state.service_named(&stack.name, &service.name);
        for mount in bind_mounts(&service.container).filter(|it| it.is_writable) {
            if let Some(policy) =
                deployed.and_then(|it| it.spec.policy.bind_backups.get(&mount.path))
            {
                service.policy.bind_backups.insert(mount.path, *policy);
            }
        }
        for (name, spec) in &mut service.volume_templates {
            keep(
                spec,
                deployed.and_then(|it| it.spec.volume_templates.get(name)),
            );
        }
    }
    stack
}

fn check_repository(state: &State, spec: &VolumeSpec) -> Result<(), CommandError> {
    if spec.backup.is_none() || state.repository.is_some() {
        return Ok(());
    }
    let problem = format!(
        "volume {} has `backup`, but there is no backup repository",
        spec.name
    );
    refuse(problem, "Set one with `wharfie repository set LOCATION`.")
}

fn apply(
    draft: &mut Draft<'_>,
    stack: &str,
    name: &str,
    wanted: &VolumeSpec,
) -> Result<(), CommandError> {
    let settings = |it: &VolumeSpec| (it.shared, it.backup.clone(), it.snapshot_before_update);
    let Some(mut volume) = draft.state().volumes.get(name).cloned() else {
        return Ok(());
    };
    let is_same = settings(&volume.spec) == settings(wanted);
    match volume.stack.as_ref().filter(|owner| *owner != stack) {
        None if is_same => return Ok(()),
        None => {}
        Some(_) if settings(wanted) == (false, None, false) => return Ok(()),
        // Snapshots belong to the updates of the volume's owner.
        Some(owner) if draft.state().stacks.contains_key(owner) => {
            return if is_same && !wanted.snapshot_before_update {
                Ok(())
            } else {
                refuse_for_owner(name, owner)
            };
        }
        // The owner is down, as after a project is renamed.
        Some(_) => Arc::make_mut(&mut volume).stack = Some(stack.to_owned()),
    }
    if volume.spec.is_shared() && !wanted.is_shared() || volume.spec.is_plain() && wanted.shared {
        let remedy = "Restore the setting, or give the volume another name.";
        return refuse(
            format!("`shared` cannot be changed for the existing volume {name}"),
            remedy,
        );
    }
    let spec = &mut Arc::make_mut(&mut volume).spec;
    (spec.shared, spec.backup, spec.snapshot_before_update) = settings(wanted);
    draft.push(Change::SetVolume(volume));
    Ok(())
}

fn refuse_for_owner(volume: &str, owner: &str) -> Result<(), CommandError> {
    refuse(
        format!("the `x-wharfie` settings of volume {volume} belong to stack {owner}"),
        &format!(
            "Change them there. If this project replaces that one, run `wharfie -p {owner} down` first."
        ),
    )
}

fn refuse(problem: String, remedy: &str) -> Result<(), CommandError> {
    Err(CommandError::DataProtection {
        problem,
        remedy: remedy.to_owned(),
    })
}
