//! `volume discard` and `volume adopt`: the user decides what happens to data that the cluster
//! cannot find.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use wharfie_model::backup::BackupStatus;
use wharfie_model::copies::CopyKind;
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeStatus;
use wharfie_model::stack_directory;
use wharfie_model::task::Task;
use wharfie_model::volume::Volume;

use super::command::Reply;
use super::error::CommandError;
use crate::backups::take_back;
use crate::reconcile::data::survey::Survey;
use crate::reconcile::data::{
    self, abandoned, devices, host_paths, inventory, loss, records, set_aside,
};
use crate::reconcile::{slot, volume_copies};
use crate::state::{Change, Draft, State};

/// Abandons lost data, or forgets the node of a host path that no container mounts. Containers then
/// start without the data.
pub(super) fn discard(
    draft: &mut Draft<'_>,
    name: &str,
    survey: Option<&Survey>,
) -> Result<Reply, CommandError> {
    let mut lost = loss::lost(draft.state());
    let known: Vec<String> = lost.iter().map(|data| data.name().to_owned()).collect();
    // A stack directory is one piece of data.
    let is_meant = |other: &str| match stack_directory::split(name) {
        Some((stack, "")) => stack_directory::contains(stack, other),
        Some(_) | None => other == name,
    };
    lost.retain(|data| is_meant(data.name()));
    if lost.is_empty() {
        let recorded = draft.state().data.values().map(|record| &record.data);
        let is_unused = |data: &&Data| match data {
            Data::HostPath { stack, path } => {
                is_meant(path) && host_paths::project_users(draft.state(), stack, name).is_empty()
            }
            // Such a record is removed once a container has taken over the volumes.
            Data::AnonymousVolumes { container, .. } => container == name,
            Data::Volume { .. } => false,
        };
        lost.extend(recorded.filter(is_unused).cloned());
    }
    if lost.is_empty() && data::means_anonymous_volumes(draft.state(), name) {
        return Err(CommandError::DataProtection {
            problem: format!(
                "`{name}` is not lost: anonymous volumes that a node still has go with their container"
            ),
            remedy: data::ANONYMOUS_VOLUMES_HINT.to_owned(),
        });
    }
    if lost.is_empty() {
        let name = name.to_owned();
        return Err(CommandError::DataNotLost { name, lost: known });
    }
    for data in &lost {
        check_no_former_files(draft.state(), data, survey)?;
    }
    for data in lost {
        match draft.state().volumes.get(name) {
            Some(volume) if matches!(data, Data::Volume { .. }) => {
                let mut volume = Volume::clone(volume);
                volume.copies.discard();
                // Snapshots of the empty volume must not displace those of the lost data.
                if volume.backups.is_some() || volume.spec.backup.is_some() {
                    volume.backups = Some(BackupStatus::new(draft.now));
                }
                if let Some(survey) = survey {
                    let state = draft.state();
                    let services = state.services.values().map(|service| &*service.spec);
                    let candidates = devices::candidates(state, services, &volume.spec, survey);
                    volume.copies.limit_to(candidates);
                }
                draft.push(Change::SetVolume(Arc::new(volume)));
            }
            Some(_) | None => records::set(draft, data, None),
        }
    }
    Ok(Reply::Done)
}

/// Fails if a node still has files that a move has left at a path. Containers would start on them, as if nothing had
/// been written since.
fn check_no_former_files(
    state: &State,
    data: &Data,
    survey: Option<&Survey>,
) -> Result<(), CommandError> {
    let (Data::HostPath { stack, path }, Some(survey)) = (data, survey) else {
        return Ok(());
    };
    let copies = host_paths::copies(state, stack, path);
    let former = copies
        .into_iter()
        .flat_map(|copies| copies.nodes(CopyKind::is_unused));
    let holders = former.filter(|node| survey.may_have_files(node, path));
    let names = Vec::from_iter(holders.filter_map(|node| Some(state.nodes.get(node)?.name())));
    if names.is_empty() {
        return Ok(());
    }
    Err(CommandError::DataProtection {
        problem: format!(
            "an earlier copy of {path} is still on {}, and containers could start on it",
            names.join(", ")
        ),
        remedy: format!(
            "Use a copy with `wharfie volume adopt {path} NODE`. To start without data, delete the files there first."
        ),
    })
}

/// Adopts the files on a node as the data of a volume or of a host path.
pub(super) fn adopt(
    draft: &mut Draft<'_>,
    name: &str,
    node: &NodeId,
) -> Result<Reply, CommandError> {
    if !draft.state().nodes.contains_key(node) {
        let node = node.to_string();
        return Err(CommandError::UnknownNode { node });
    }
    if name.starts_with('/') {
        adopt_path(draft, name, node)?;
    } else if let Some(task) = with_anonymous_volumes(draft.state(), name) {
        if slot::is_live(task) && abandoned::is_on_live_node(draft.state(), task) {
            return Err(not_adopted(name, "the container is running; stop it first"));
        }
        if data::anonymous::are_moving(draft.state(), task, node) {
            let reason = "a move is copying its volumes, or deleting them on that node";
            return Err(not_adopted(name, reason));
        }
        abandoned::adopt(draft, name, node);
    } else if !draft.state().volumes.contains_key(name) && is_lost(draft.state(), name) {
        let reason = "only the containers of `wharfie up` can adopt anonymous volumes; copy the files from the `volumes` directory in that host's data root";
        return Err(not_adopted(name, reason));
    } else if draft
        .state()
        .volumes
        .get(name)
        .is_some_and(|it| it.spec.is_for_bind)
    {
        return Err(not_adopted(
            name,
            "it stands for a bind mount; adopt the path instead",
        ));
    } else {
        adopt_volume(draft, name, node)?;
    }
    Ok(Reply::Done)
}

fn is_lost(state: &State, name: &str) -> bool {
    loss::lost(state).iter().any(|data| data.name() == name)
}

/// Returns the replica with this name, unless a volume has the name.
fn with_anonymous_volumes<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Task>> {
    let task = slot::named(state, name).filter(|_| !state.volumes.contains_key(name))?;
    let service = state.service_of(task)?;
    (!service.is_standalone() && !service.is_on_each_node()).then_some(task)
}

fn adopt_volume(draft: &mut Draft<'_>, name: &str, node: &NodeId) -> Result<(), CommandError> {
    let state = draft.state();
    let aside = data_set_aside(state, name, node)?;
    let name = aside
        .as_deref()
        .and_then(set_aside::origin)
        .map_or(name, String::as_str);
    let Some(volume) = state.volumes.get(name).cloned() else {
        let volume = name.to_owned();
        return Err(CommandError::UnknownVolume { volume });
    };
    if volume.spec.is_shared() {
        return Err(not_adopted(name, "it is shared, so it is on no node"));
    }
    if let Some(reason) = aside
        .as_ref()
        .and_then(|aside| take_back::obstacle(state, aside, &volume, node))
    {
        return Err(not_adopted(name, reason));
    }
    let has_leftovers = volume.copies.any(CopyKind::is_own) && !loss::is_per_node(state, name);
    if volume.node() == Some(node) && !has_leftovers {
        return Ok(());
    }
    if volume.removing || volume.copy.is_some() || volume.spec.set_aside_from.is_some() {
        return Err(not_adopted(name, "it is being removed, copied or renamed"));
    }
    // Any node can mount the device in the driver options.
    let has_copy = volume.copies.is_in_use_on(node) || volume.copies.is_unused_on(node);
    if !has_copy && aside.is_none() && volume.spec.is_plain() {
        return Err(not_adopted(name, "the node has no unused copy of it"));
    }
    let is_running = |task: &Arc<Task>| {
        let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
        slot::is_live(task) && node.is_some_and(|node| node.status != NodeStatus::Down)
    };
    let keeps_its_data = |task: &Arc<Task>| {
        task.node.as_ref() == Some(node)
            || (state.service_of(task)).is_some_and(|service| service.is_on_each_node())
    };
    let users = volume_copies::users(state, name);
    if (users.iter()).any(|task| is_running(task) && !keeps_its_data(task)) {
        return Err(not_adopted(
            name,
            "containers still use it; stop them first",
        ));
    }
    let renamed = aside
        .as_ref()
        .map(|aside| take_back::begin(draft, aside, &volume));
    inventory::adopt(draft, renamed.as_ref().unwrap_or(&volume), node);
    Ok(())
}

/// Returns the data that a failover has set aside on the node, unless the node has a copy with this very name.
fn data_set_aside(
    state: &State,
    name: &str,
    node: &NodeId,
) -> Result<Option<Arc<Volume>>, CommandError> {
    let has_copy = state.volumes.get(name).is_some_and(|volume| {
        set_aside::origin(volume).is_none()
            && (volume.copies.is_in_use_on(node) || volume.copies.is_unused_on(node))
    });
    let mut found = take_back::find(state, name, node);
    found.retain(|_| !has_copy);
    if found.len() > 1 {
        let reason = "its data was set aside several times on that node; adopt one of those volumes by its name in `wharfie volume ls`";
        return Err(not_adopted(name, reason));
    }
    Ok(found.pop())
}

/// Adopts a directory and the mounted paths below it, in all stacks.
fn adopt_path(draft: &mut Draft<'_>, path: &str, node: &NodeId) -> Result<(), CommandError> {
    let state = draft.state();
    let mut adopted = Vec::new();
    for record in state.data.values() {
        let Data::HostPath { stack, path: own } = &record.data else {
            continue;
        };
        if !Path::new(own).starts_with(path) {
            continue;
        }
        let users = host_paths::project_users(state, stack, own);
        if users.iter().any(|task| task.node.as_ref() != Some(node)) {
            let reason =
                "containers on another node still mount it; remove them first with `wharfie down`";
            return Err(not_adopted(path, reason));
        }
        adopted.push(record.data.clone());
    }
    if adopted.is_empty() {
        return Err(not_adopted(path, "no stack has data at this path"));
    }
    for data in adopted {
        records::change(draft, data, |copies| {
            copies.adopt(node);
            copies.retire_own();
        });
    }
    Ok(())
}

fn not_adopted(name: &str, reason: &'static str) -> CommandError {
    CommandError::DataNotAdopted {
        name: name.to_owned(),
        reason: Cow::Borrowed(reason),
    }
}
