//! Decides when and where the volumes of a lost node are restored.
//!
//! ```text
//! node is fenced ─► another node downloads the snapshots ─► set aside ─► lost ─► restored
//! ```
//!
//! If the node returns during the download, nothing has changed. Once its data is set aside, that data
//! is another volume, which no service mounts. A leader that finds a lost volume goes on from there.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::backup::BackupStep;
use wharfie_model::copies::CopyKind;
use wharfie_model::data::Data;
use wharfie_model::fencing::{Fence, NodeLossPolicy};
use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, Node, NodeState};
use wharfie_model::task::{DesiredState, Task};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::{Volume, VolumeCopy, VolumeSpec};
use wharfie_syntax::value::format_duration;

use super::retention::utc;
use crate::assignment::spec_of;
use crate::control_plane::CommandError;
use crate::operations;
pub use crate::reconcile::data::set_aside::SET_ASIDE_LABEL;
use crate::reconcile::data::set_aside::is_being_set_aside;
use crate::reconcile::data::{self, awaited, loss};
use crate::reconcile::{fencing, nodes, own_volumes, place, slot, volume_copies};
use crate::state::{Change, Draft, State};

/// Returns the groups of volumes that `on_node_loss: restore` asks for now.
pub fn due(state: &State) -> BTreeSet<Vec<String>> {
    let is_due = |volume: &&Arc<Volume>| {
        let wants_restore = |task: &Arc<Task>| {
            let is_stopped = state
                .service_of(task)
                .is_none_or(|it| it.removal.is_some() || state.is_stopped(&it.id, task.slot));
            !is_stopped
                && !task.status.state.is_terminal()
                && fencing::policy(state, task) == Some(NodeLossPolicy::Restore)
        };
        let is_fenced = |node: &Arc<Node>| fencing::allows(state, node, NodeLossPolicy::Restore);
        // A copy that a node still has may be newer than any snapshot.
        let is_gone = home(state, volume).map_or(
            volume.copies.is_lost() && !volume.copies.any(CopyKind::is_unused),
            is_fenced,
        );
        is_gone
            && volume.copy.is_none()
            && operations::claiming(state, std::slice::from_ref(&volume.spec.name)).is_empty()
            && volume_copies::users(state, &volume.spec.name)
                .iter()
                .any(wants_restore)
    };
    let volumes = state
        .volumes
        .values()
        .filter(|it| it.spec.backup.is_some() && awaited::node(state).is_none());
    volumes
        .filter(is_due)
        .map(|it| group(state, &it.spec.name))
        .collect()
}

/// Checks that a snapshot of this time is recent enough to replace unavailable data without an operator.
///
/// # Errors
///
/// Fails if its successor was already [late](super::is_late) when the data became unavailable.
pub fn check_age(state: &State, name: &str, snapshot: Timestamp) -> Result<(), CommandError> {
    let volume = state
        .volumes
        .get(name)
        .filter(|it| is_unavailable(state, it));
    let Some((volume, policy)) = volume.and_then(|it| Some((it, it.spec.backup.as_ref()?))) else {
        return Ok(());
    };
    let status = volume.backup_status();
    // With `cluster restore`, an operator has asked for it.
    if status.inherited.is_some() && status.latest.is_none() {
        return Ok(());
    }
    let lost_at = home(state, volume).map_or(state.at, |node| node.status_since);
    // An earlier restore has given up the changes until then.
    let missing = lost_at.since(status.restored_at.map_or(snapshot, |at| at.max(snapshot)));
    let limit = super::max_age(policy);
    if missing <= limit {
        return Ok(());
    }
    Err(CommandError::DataProtection {
        problem: format!(
            "the latest snapshot of volume {name} lacks the changes of {}, and an automatic restore gives up at most {}",
            super::whole_seconds(missing),
            format_duration(limit)
        ),
        remedy: format!(
            "Wait for the node, or run `wharfie volume restore --at latest {}`.",
            group(state, name).join(" ")
        ),
    })
}

/// Returns an unavailable volume, and the unavailable volumes that its containers tie to it.
pub fn group(state: &State, volume: &str) -> Vec<String> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![volume.to_owned()]);
    while let Some(name) = pending.pop() {
        if !found.insert(name.clone()) {
            continue;
        }
        let users = volume_copies::users(state, &name);
        let is_tied = |other: &&Arc<Volume>| {
            is_unavailable(state, other)
                && users.iter().any(|it| {
                    it.desired != DesiredState::Remove
                        && volume_copies::mounts(state, it, &other.spec.name)
                })
        };
        pending.extend(
            state
                .volumes
                .values()
                .filter(is_tied)
                .map(|it| it.spec.name.clone()),
        );
    }
    Vec::from_iter(found)
}

/// Returns whether a volume's data is lost, or on a node that does not respond.
pub fn is_unavailable(state: &State, volume: &Volume) -> bool {
    volume.copies.is_lost() || volume_copies::is_unreachable(state, volume)
}

/// Returns the node on which to restore volumes that have no usable node. Ties go to `preferred`.
///
/// # Errors
///
/// Fails if no node can run their containers.
pub fn target(
    state: &State,
    volumes: &[String],
    preferred: Option<&NodeId>,
) -> Result<NodeId, CommandError> {
    let users = Vec::from_iter(
        volumes
            .iter()
            .flat_map(|name| volume_copies::users(state, name)),
    );
    let is_sibling = |task: &&Arc<Task>| {
        slot::is_live(task) && users.iter().any(|it| it.service == task.service)
    };
    let mut nodes = Vec::from_iter(
        state
            .nodes
            .values()
            .filter(|it| it.state() == NodeState::Ready),
    );
    nodes.sort_by_cached_key(|node| {
        let tasks = || state.node_tasks(&node.id);
        (
            node.availability != Availability::Active,
            tasks().filter(is_sibling).count(),
            super::repository_node(state) == Some(&node.id),
            Some(&node.id) != preferred,
            tasks().count(),
        )
    });
    let mut reasons = Vec::new();
    for node in nodes {
        match refusal(state, volumes, node) {
            None => return Ok(node.id.clone()),
            Some(reason) => reasons.push(format!("{}: {reason}", node.name())),
        }
    }
    Err(CommandError::DataProtection {
        problem: format!(
            "no other node can take {} ({})",
            volumes.join(" and "),
            reasons.join("; ")
        ),
        remedy: "Add a suitable node, or change the service and run `wharfie up`. To give up data that has no snapshot, remove its node with `wharfie node rm --force`.".into(),
    })
}

fn refusal(state: &State, volumes: &[String], node: &Arc<Node>) -> Option<String> {
    let has_copy = |name: &&String| {
        is_being_set_aside(state, name, &node.id)
            || state
                .volumes
                .get(*name)
                .is_some_and(|it| it.copies.is_unused_on(&node.id))
    };
    if let Some(name) = volumes.iter().find(has_copy) {
        return Some(format!(
            "it has other data named {name}, which `wharfie volume adopt` can use"
        ));
    }
    if node.health.host.disk.is_some() {
        return Some("it has disk pressure".into());
    }
    if let Some((container, data)) = volume_copies::left_behind(state, volumes, &node.id) {
        return Some(format!("it lacks {data}, which {container} needs"));
    }
    let mut replicas = volume_copies::moving_replicas(state, volumes, &node.id);
    replicas.retain(|it| !it.status.state.is_terminal() && it.node.as_ref() != Some(&node.id));
    place::refusal_of_group(state, &replicas, node)
}

/// Checks that no container can still write to those of the volumes that are on a node.
///
/// # Errors
///
/// Fails if the node is not fenced for all of their writers.
pub fn check_fenced(state: &State, volumes: &[String]) -> Result<(), CommandError> {
    for volume in volumes.iter().filter_map(|name| state.volumes.get(name)) {
        let (Some(node), name) = (home(state, volume), &volume.spec.name) else {
            continue;
        };
        let may_write = |task: &Arc<Task>| {
            let only_reads =
                spec_of(state, task).is_some_and(|it| own_volumes::only_reads(&it.container, name));
            fencing::may_be_running(task)
                && !only_reads
                && !fencing::is_fenced(state, task, NodeLossPolicy::Restore)
        };
        if !fencing::allows(state, node, NodeLossPolicy::Restore)
            || volume_copies::users(state, name).iter().any(may_write)
        {
            if node.state() == NodeState::Ready {
                return Err(CommandError::DataProtection {
                    problem: format!(
                        "volume {name} has become available on node {} in the meantime",
                        node.name()
                    ),
                    remedy: "Its node has returned, or another restore was faster: see `wharfie rollout history`. Nothing else is needed.".into(),
                });
            }
            let node = node.name();
            return Err(CommandError::DataProtection {
                problem: format!(
                    "node {node} is not fenced, so its containers may still be writing to volume {name}"
                ),
                remedy: format!("If the host is off, run `wharfie node fence {node}`."),
            });
        }
    }
    Ok(())
}

/// Gives the data on a fenced node new names, marks the volumes as lost, and abandons their containers.
pub(crate) fn set_aside(draft: &mut Draft<'_>, volumes: &[String]) -> Result<(), CommandError> {
    check_fenced(draft.state(), volumes)?;
    for name in volumes {
        let state = draft.state().clone();
        let Some((volume, node)) = state
            .volumes
            .get(name)
            .and_then(|it| Some((it, home(&state, it)?)))
        else {
            continue;
        };
        let mut aside = format!(
            "{name:.200}-{}",
            utc(node.status_since).strftime("%Y%m%dT%H%M%SZ")
        );
        while state.volumes.contains_key(&aside) {
            aside.push('_');
        }
        let spec = VolumeSpec {
            name: aside,
            driver: volume.spec.driver.clone(),
            labels: [(SET_ASIDE_LABEL.to_owned(), name.clone())].into(),
            set_aside_from: Some(name.clone()),
            ..VolumeSpec::default()
        };
        let mut aside = Volume::new(spec, None, draft.now);
        aside.copies.place(&node.id, draft.now);
        draft.push(Change::SetVolume(Arc::new(aside)));
        loss::lose_volume(draft, volume, node);
        for task in volume_copies::users(&state, name) {
            if task.node.as_ref() == Some(&node.id) && !task.status.state.is_terminal() {
                nodes::abandon(draft, node, &task);
            }
        }
    }
    Ok(())
}

/// Completes the sentence "waiting …" for a container on a node that is down, unless it only waits for that node.
pub(crate) fn awaited(state: &State, task: &Task) -> Option<String> {
    let held = data::held_by(state, task);
    if held.is_empty() {
        return fencing::awaited(state, task);
    }
    let own = state
        .volumes
        .keys()
        .filter(|name| data::bind_backups::writes(state, task, name));
    if let Some(steps) = manual_steps(state, own) {
        let node = state.nodes.get(task.node.as_ref()?)?.name();
        return Some(format!(
            "for node {node} to return: it is down, and has its data. {steps}"
        ));
    }
    let volume = held.iter().find_map(|data| match data {
        Data::Volume { name } => state
            .volumes
            .get(name)
            .filter(|it| it.spec.backup.is_some()),
        Data::HostPath { .. } | Data::AnonymousVolumes { .. } => None,
    })?;
    let (name, node) = (&volume.spec.name, home(state, volume)?);
    if fencing::policy(state, task) != Some(NodeLossPolicy::Restore) {
        let (flag, node) = (
            if node.health.fence == Some(Fence::Confirmed) {
                ""
            } else {
                " --fence"
            },
            node.name(),
        );
        let volumes = group(state, name).join(" ");
        return Some(format!(
            "for node {node} to return: it is down, and has volume {name}. If the host is lost, run `wharfie volume restore --at latest{flag} {volumes}`"
        ));
    }
    fencing::awaited(state, task).or_else(|| {
        Some(
            match volume.backup_status().errors.get(&BackupStep::Restore) {
                Some(error) => {
                    format!("for volume {name} to be restored: the last attempt failed: {error}. To choose a snapshot yourself, run `wharfie volume restore --at latest {}`, or use `--at ID`", group(state, name).join(" "))
                }
                None => format!("for volume {name} to be restored from its latest snapshot"),
            },
        )
    })
}

/// Explains how to replace a lost host, if one of its volumes stands for a bind mount. Only the user may overwrite a host directory.
pub fn manual_steps<'a>(
    state: &State,
    mut volumes: impl Iterator<Item = &'a String>,
) -> Option<String> {
    volumes.find_map(|name| {
        let volume = state.volumes.get(name)?;
        let (path, node) = (volume.spec.bind_source()?, home(state, volume)?.name());
        Some(format!(
            "If the host is lost, run `wharfie volume restore --at latest --into copy {name}`, and copy the files to {path} on another node. \
             Then run `wharfie node fence {node}`, `wharfie node rm --force {node}` and `wharfie volume adopt {path} NODE`, and restore any named volumes"
        ))
    })
}

/// Carries out the due restores in a plan. Returns a warning for each of the stack's volumes.
pub(crate) fn preview(draft: &mut Draft<'_>, stack: &str) -> Vec<String> {
    let before = draft.state().clone();
    let is_own = |volume: &Volume| {
        let mut services = before.stack_services(stack);
        volume.stack.as_deref() == Some(stack)
            || services.any(|it| own_volumes::is_used_by(&before, it, &volume.spec.name))
    };
    let has_backups = before
        .volumes
        .values()
        .any(|it| it.spec.backup.is_some() && is_own(it));
    let mut warnings =
        Vec::from_iter(super::missing_repository(draft.state()).filter(|_| has_backups));
    for names in due(draft.state()) {
        let volumes = Vec::from_iter(
            names
                .iter()
                .filter_map(|name| draft.state().volumes.get(name).cloned()),
        );
        let restored = match volumes
            .iter()
            .find_map(|it| missing_snapshot(draft.state(), it))
        {
            None => restore_at_once(draft, &names).map_err(|error| error.to_string()),
            Some(reason) => Err(reason.to_owned()),
        };
        for volume in volumes.iter().filter(|it| is_own(it)) {
            let (name, age) = (
                &volume.spec.name,
                super::age(volume, draft.now).unwrap_or_default(),
            );
            warnings.push(match &restored {
                Ok(()) => format!("volume {name} would be restored from its latest snapshot: the changes of the last {age} would be lost"),
                Err(error) => format!("volume {name} could not be restored: {error}"),
            });
        }
    }
    warnings
}

/// Returns the reason why a volume has no snapshot to fail over with.
fn missing_snapshot(state: &State, volume: &Volume) -> Option<&'static str> {
    let status = volume.backup_status();
    match status.latest {
        _ if super::is_with_repository(state, volume) => {
            Some("the backup repository is on the same node")
        }
        None => Some("there is no snapshot yet"),
        Some(it) if Some(it.at) < status.restored_at && status.restored_from.is_none() => {
            Some("all snapshots are of earlier data, which was since replaced")
        }
        Some(_) => None,
    }
}

fn restore_at_once(draft: &mut Draft<'_>, names: &[String]) -> Result<(), CommandError> {
    let state = draft.state();
    for name in names {
        if let Some(latest) = state
            .volumes
            .get(name)
            .and_then(|it| it.backup_status().latest)
        {
            check_age(state, name, latest.at)?;
        }
    }
    let to = Some(target(state, names, None)?);
    set_aside(draft, names)?;
    let copy = VolumeCopy {
        to,
        ..VolumeCopy::default()
    };
    for name in names {
        if let Some(mut volume) = draft.state().volumes.get(name).cloned() {
            Arc::make_mut(&mut volume).copy = Some(copy.clone());
            volume_copies::finish(draft, &volume, None);
        }
    }
    Ok(())
}

fn home<'a>(state: &'a State, volume: &Volume) -> Option<&'a Arc<Node>> {
    state.nodes.get(volume.node()?)
}
