//! The steps of copying a volume's data. [`volume_copies`] keeps the containers stopped during the
//! copy.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, NodeStatus};
use wharfie_model::task::{DesiredState, Task};
use wharfie_model::volume::{Volume, VolumeCopy, VolumeSpec};

use super::command::{CopyStep, Reply};
use super::error::CommandError;
use super::resource;
use crate::reconcile::data::{directories, movable, set_aside};
use crate::reconcile::disruption::Turn;
use crate::reconcile::{data, disruption, volume_copies};
use crate::state::{Change, Draft, State};

/// Takes a step of a copy that has a lease.
pub(super) fn execute(
    draft: &mut Draft<'_>,
    name: &str,
    id: &str,
    step: CopyStep,
) -> Result<Reply, CommandError> {
    let members = volume_copies::members(draft.state(), id);
    let has_begun = members.iter().any(|member| member.spec.name == name);
    let expires = Some(draft.now.plus(volume_copies::COPY_LEASE));
    let leased = |to| VolumeCopy {
        id: id.to_owned(),
        to,
        expires,
        ..VolumeCopy::default()
    };
    match (step, has_begun) {
        (CopyStep::Begin { to }, false) => begin(draft, name, leased(to))?,
        (CopyStep::BeginBackup { others, is_overdue }, false) => {
            let volumes = [vec![name.to_owned()], others].concat();
            match disruption::turn_of_backup(draft.state(), &volumes) {
                Turn::Now => {}
                Turn::AfterStart(_) if is_overdue => {}
                Turn::AfterCopy(error) | Turn::AfterStart(error) => return Err(error.into()),
            }
            for volume in &volumes {
                begin(draft, volume, leased(None))?;
            }
        }
        (CopyStep::Begin { .. } | CopyStep::BeginBackup { .. } | CopyStep::Renew, true) => {
            for mut member in members {
                if let Some(copy) = &mut Arc::make_mut(&mut member).copy {
                    copy.expires = expires;
                }
                draft.push(Change::SetVolume(member));
            }
        }
        (CopyStep::Finish, true) => finish(draft, id, BTreeMap::new())?,
        (CopyStep::Abort, true) => volume_copies::abort(draft, id),
        // The copy has already expired.
        (CopyStep::Abort, false) => {}
        (CopyStep::Renew | CopyStep::Finish, false) => {
            let volume = name.to_owned();
            return Err(CommandError::CopyExpired { volume });
        }
    }
    Ok(Reply::Done)
}

/// Adds a volume to a copy. A volume that gets data is created if it does not exist.
pub(super) fn begin(
    draft: &mut Draft<'_>,
    name: &str,
    mut copy: VolumeCopy,
) -> Result<(), CommandError> {
    copy.makes_volume = copy.to.is_some() && !draft.state().volumes.contains_key(name);
    if copy.makes_volume {
        let spec = VolumeSpec {
            name: name.to_owned(),
            driver: "local".to_owned(),
            ..VolumeSpec::default()
        };
        resource::create_volume(draft, spec)?;
    }
    let Some(mut volume) = draft.state().volumes.get(name).cloned() else {
        let volume = name.to_owned();
        return Err(CommandError::UnknownVolume { volume });
    };
    check_copy(draft.state(), &volume, copy.to.as_ref())?;
    if let Some(to) = copy.to.as_ref().filter(|to| moves(&volume, to)) {
        disruption::admit(draft, &volume_copies::moving(draft.state(), name, to))?;
    }
    Arc::make_mut(&mut volume).copy = Some(copy);
    draft.push(Change::SetVolume(volume));
    Ok(())
}

/// Ends a copy whose data is in place. `snapshots` has the ID of the snapshot for each volume that was restored from
/// one of its own.
pub(super) fn finish(
    draft: &mut Draft<'_>,
    id: &str,
    snapshots: BTreeMap<String, String>,
) -> Result<(), CommandError> {
    check_finish(draft.state(), id)?;
    hand_over(draft, id, snapshots);
    Ok(())
}

/// Checks that no container has used the data of a copy, and that none would leave data behind.
pub(super) fn check_finish(state: &State, id: &str) -> Result<(), CommandError> {
    let members = volume_copies::members(state, id);
    let names = Vec::from_iter(members.iter().map(|member| member.spec.name.clone()));
    for volume in &members {
        check_unused(state, &volume.spec.name)?;
        check_anonymous_volumes(state, volume, &names)?;
    }
    Ok(())
}

/// The rest of [`finish`], after [`check_finish`].
pub(super) fn hand_over(draft: &mut Draft<'_>, id: &str, mut snapshots: BTreeMap<String, String>) {
    for member in volume_copies::members(draft.state(), id) {
        // Moving a container records its addresses in each of its volumes.
        let current = draft.state().volumes.get(&member.spec.name).cloned();
        let snapshot = snapshots.remove(&member.spec.name);
        volume_copies::finish(draft, &current.unwrap_or(member), snapshot);
    }
}

/// Checks that a copy can begin, apart from the [`disruption`] budget. `to` is the node that gets the data.
///
/// # Errors
///
/// Returns [`CommandError::VolumeNotCopied`] with the reason.
pub fn check_copy(state: &State, volume: &Volume, to: Option<&NodeId>) -> Result<(), CommandError> {
    let name = &volume.spec.name;
    let reason = obstacle(state, volume, to).map(Cow::Borrowed).or_else(|| {
        let to = to.filter(|to| moves(volume, to))?;
        let reason = directories::obstacle(state, name, to);
        (reason.or_else(|| volume_copies::move_obstacle(state, name, to))).map(Cow::Owned)
    });
    reason.map_or(Ok(()), |reason| {
        let volume = name.clone();
        Err(CommandError::VolumeNotCopied { volume, reason })
    })
}

fn moves(volume: &Volume, to: &NodeId) -> bool {
    volume.node().is_some_and(|home| home != to)
}

fn check_unused(state: &State, volume: &str) -> Result<(), CommandError> {
    let running = volume_copies::blockers(state, volume);
    let users: Vec<String> = running.map(|task| task.name.clone()).collect();
    if users.is_empty() {
        return Ok(());
    }
    let volume = volume.to_owned();
    Err(CommandError::VolumeInUse { volume, users })
}

/// Fails if a container that would move has anonymous volumes that are not among the `copied` ones. Its node may have
/// reported them only after the copy began.
fn check_anonymous_volumes(
    state: &State,
    volume: &Volume,
    copied: &[String],
) -> Result<(), CommandError> {
    let Some(to) = volume.copy_target().filter(|to| moves(volume, to)) else {
        return Ok(());
    };
    let would_leave_data = |run: &&Arc<Task>| {
        run.node.as_ref().is_some_and(|node| node != to)
            && (state.service_of(run)).is_some_and(|it| data::keeps_anonymous_volumes(it, run))
            && !movable::includes(state, copied, &data::anonymous_volumes(run))
    };
    let users = volume_copies::moving(state, &volume.spec.name, to);
    let mut runs = (users
        .iter()
        .filter(|task| task.desired != DesiredState::Remove))
    .flat_map(|task| state.container_tasks(&task.container));
    runs.find(would_leave_data).map_or(Ok(()), |run| {
        Err(CommandError::VolumeNotCopied {
            volume: volume.spec.name.clone(),
            reason: Cow::Owned(format!(
                "container {} has anonymous volumes, which would stay behind",
                run.name
            )),
        })
    })
}

/// Returns the reason why the data cannot be copied now, or cannot be copied to this node.
fn obstacle(state: &State, volume: &Volume, to: Option<&NodeId>) -> Option<&'static str> {
    if volume.removing {
        return Some("it is being removed");
    }
    if volume.copy.is_some() {
        return Some("another copy is in progress");
    }
    if volume_copies::is_unreachable(state, volume) {
        return Some("its node is down");
    }
    if volume.spec.set_aside_from.is_some() {
        return Some("its node has not renamed it yet");
    }
    if volume_copies::would_interrupt_job(state, &volume.spec.name) {
        return Some(
            "a job or a one-off container shares a namespace with a container that uses it; wait for it to exit, or stop it",
        );
    }
    let to = to?;
    let users = volume_copies::users(state, &volume.spec.name);
    if users
        .iter()
        .any(|task| volume_copies::must_finish(state, task))
    {
        return Some(
            "a job or a one-off container is using it; wait for it to exit, or stop it. This includes standalone containers whose restart policy is `no` or `on-failure`",
        );
    }
    if volume.spec.is_shared() {
        return Some("it is shared; copy or unpack the files on its storage");
    }
    if set_aside::is_being_set_aside(state, &volume.spec.name, to) {
        return Some("the node is still setting its former data aside");
    }
    if volume.spec.plugin().is_some() {
        return Some(
            "its plugin stores its files; if that storage is available on all nodes, set `x-wharfie: {shared: true}`",
        );
    }
    if !volume.spec.is_plain() {
        return Some(
            "its files belong on the device in its driver options. Copy or unpack them there, and run `wharfie volume adopt VOLUME NODE` if that is another node",
        );
    }
    if volume.copies.has_several() {
        return Some(
            "several nodes have their own data under this name; once no global service mounts it, select one with `wharfie volume adopt VOLUME NODE`",
        );
    }
    if volume.copies.is_obsolete_on(to) {
        return Some("the node is still deleting an earlier copy");
    }
    let Some(node) = state.nodes.get(to) else {
        return Some("the node was removed");
    };
    if node.status == NodeStatus::Down {
        return Some("the node is down");
    }
    if !moves(volume, to) {
        return None;
    }
    if node.availability != Availability::Active {
        return Some("the node does not accept new containers");
    }
    if node.health.host.disk.is_some() {
        return Some("the node has disk pressure; free some space there first");
    }
    None
}
