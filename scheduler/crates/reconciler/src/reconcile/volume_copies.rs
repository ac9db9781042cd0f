//! Stops a volume's containers while its data is copied, and discards copies that are no longer
//! needed.
//!
//! ```text
//! Begin ─► its containers stop, and wait ─► Finish ─► they start where the data is now
//!                     └──── Abort, or not renewed in time ─► they start where they were
//! ```
//!
//! The data in use never changes before it has a complete successor: a volume that moves keeps its
//! old copy until its containers are placed on the new node. All other copies are obsolete, and
//! their nodes delete them.
//!
//! A move also stops and moves the containers that must share a node with the volume's containers.
//! It is aborted if the volume or its destination is removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::backup::BackupStep;
use wharfie_model::copies::{Copies, CopyKind};
use wharfie_model::data::{Data, is_path};
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::{Node, NodeState};
use wharfie_model::service::Service;
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::{Volume, VolumeCopy, is_generated_name};

use super::colocation::Ties;
use super::data::{self, anonymous, directories, host_paths, movable, set_aside, sharing};
use super::{own_volumes, place, slot};
use crate::reconcile::joined::joined_containers;
use crate::state::specs::spec_of;
use crate::state::{Change, Draft, State, history};

/// Lease duration of a copy. The manager that makes the copy renews it several times in this
/// period.
pub const COPY_LEASE: Duration = Duration::from_secs(60);

/// Returns the time at which the next copy expires.
pub(super) fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let volumes = draft.state().volumes.values();
    let changing: Vec<Arc<Volume>> = volumes
        .filter(|volume| {
            volume.copy.is_some() || volume.copies.any(|kind| kind == CopyKind::Predecessor)
        })
        .cloned()
        .collect();
    let mut next_expiry: Option<Timestamp> = None;
    for volume in changing {
        // Its copy may have been aborted along with an earlier volume.
        let volume = (draft.state().volumes.get(&volume.spec.name).cloned()).unwrap_or(volume);
        match &volume.copy {
            None => release_former_node(draft, &volume),
            Some(copy) if volume.removing || has_expired(copy, draft.now) => abort(draft, &copy.id),
            Some(copy) => {
                stop_users(draft, &volume.spec.name);
                next_expiry = next_expiry.into_iter().chain(copy.expires).min();
            }
        }
    }
    slot::release_holds(draft, |state, hold, owner| {
        let Hold::Copy(name) = hold else {
            return false;
        };
        let is_copied = state
            .volumes
            .get(name)
            .is_some_and(|volume| volume.copy.is_some());
        !(is_copied && owner.is_some_and(|owner| holds_back(state, owner, name)))
    });
    next_expiry
}

/// Returns whether a copy's lease has expired. An expiry further away than the lease duration was
/// written with another clock, and is meaningless.
fn has_expired(copy: &VolumeCopy, now: Timestamp) -> bool {
    let left = copy.expires.map(|at| at.since(now));
    left.is_some_and(|left| left.is_zero() || left > COPY_LEASE)
}

/// Holds the volume's containers until the end of the copy.
fn stop_users(draft: &mut Draft<'_>, volume: &str) {
    for task in affected(draft.state(), volume) {
        let state = draft.state();
        if !task.status.state.is_terminal()
            && !must_finish(state, &task)
            && slot::is_latest_run(state, &task)
        {
            slot::hold(draft, &task, Hold::Copy(volume.to_owned()));
        }
    }
}

/// Returns whether this is a job, migration or one-off command that its node is running or
/// starting. A copy never stops such a task, since its next run would redo the work. Its program
/// may have started, or even exited, before the node reports it.
pub fn must_finish(state: &State, task: &Task) -> bool {
    slot::is_live(task)
        && task.desired == DesiredState::Running
        && slot::must_not_repeat(state, task)
}

/// Returns whether a copy must wait for this user of its volume: until it has stopped or, if it
/// [must finish](must_finish), until it is running and can be paused. The creation of a container
/// must finish too, since it may fill the volume.
pub fn delays_copy(state: &State, task: &Task) -> bool {
    let can_be_paused = task.status.state == TaskState::Running && must_finish(state, task);
    let is_idle = task.status.state == TaskState::Ready && task.desired == DesiredState::Ready;
    slot::is_live(task) && !can_be_paused && !is_idle
}

/// Returns the tasks that keep the data of a copy from being replaced or handed over.
pub fn blockers(state: &State, volume: &str) -> impl Iterator<Item = Arc<Task>> {
    let tasks = affected(state, volume).into_iter();
    tasks.filter(|task| delays_copy(state, task) || must_finish(state, task))
}

/// Returns whether stopping the volume's containers would take a namespace away from a task that
/// [must finish](must_finish). That task would fail, or start over in the new namespace.
pub fn would_interrupt_job(state: &State, volume: &str) -> bool {
    let would_stop = |owner: &Task| slot::is_live(owner) && is_stopped_for(state, owner, volume);
    state
        .tasks
        .values()
        .any(|task| joins_namespace(state, task, &would_stop) && must_finish(state, task))
}

/// Returns whether a copy of the volume stops the task, or keeps it from starting.
fn is_stopped_for(state: &State, task: &Task, volume: &str) -> bool {
    mounts(state, task, volume) && !must_finish(state, task)
}

/// Returns whether a task joins a namespace of a matching container, directly or through others.
fn joins_namespace(state: &State, task: &Task, is_match: &dyn Fn(&Task) -> bool) -> bool {
    let owners = |sharer: &Task| {
        let spec = spec_of(state, sharer).filter(|spec| spec.container.shares_namespace());
        let Some((service, spec)) = state.service_of(sharer).zip(spec) else {
            return Vec::new();
        };
        joined_containers(state, service, &spec.container, sharer)
            .iter()
            .filter(|(kind, _)| kind.namespace().is_some())
            .filter_map(|(_, container)| state.container(container).map(Arc::as_ref))
            .collect()
    };
    let mut others = sharing::reachable(task, owners).into_iter().skip(1);
    others.any(is_match)
}

/// Returns whether a task must not start during a copy of the volume, because it mounts the volume,
/// joins a namespace of a container that stops for the copy, moves with the volume, or is in a stack that stops for it.
pub(super) fn holds_back(state: &State, task: &Task, volume: &str) -> bool {
    let is_stopped = |owner: &Task| is_stopped_for(state, owner, volume);
    let is_moving = |to: &NodeId| {
        let followers = followers(state, volume, to);
        followers.iter().any(|other| other.id == task.id)
    };
    let is_in = |stack: &str| {
        let service = state.service_of(task).filter(|it| !it.is_standalone());
        service.is_some_and(|service| service.stack.as_deref() == Some(stack))
    };
    mounts(state, task, volume)
        || joins_namespace(state, task, &is_stopped)
        || destination(state, volume).is_some_and(is_moving)
        || stopped_stack(state, volume).is_some_and(is_in)
}

fn stopped_stack<'a>(state: &'a State, volume: &str) -> Option<&'a str> {
    state.volumes.get(volume)?.copy.as_ref()?.stack.as_deref()
}

/// Returns the tasks of a stack's services, except on nodes that could not stop them.
pub fn of_stack(state: &State, stack: &str) -> Vec<Arc<Task>> {
    let services = state.stack_services(stack);
    let tasks = services.flat_map(|service| state.service_tasks(&service.id));
    (tasks.filter(|task| !state.is_status_stale(task)).cloned()).collect()
}

/// Returns the node that a volume is being moved to.
fn destination<'a>(state: &'a State, volume: &str) -> Option<&'a NodeId> {
    let volume = state.volumes.get(volume)?;
    let (from, to) = (volume.node()?, volume.copy_target()?);
    (from != to).then_some(to)
}

/// Returns the tasks that the copy of a volume stops: its [`users`] or, for a move, everything that
/// is [`moving`], and the stack that stops for it.
pub fn affected(state: &State, volume: &str) -> Vec<Arc<Task>> {
    let mut tasks = match destination(state, volume) {
        Some(to) => moving(state, volume, to),
        None => users(state, volume),
    };
    if let Some(stack) = stopped_stack(state, volume) {
        let others = of_stack(state, stack).into_iter();
        tasks.extend(others.filter(|task| !mounts(state, task, volume)));
    }
    tasks
}

/// Returns the tasks that move with a volume: its [`users`], and those that must share their node.
pub fn moving(state: &State, volume: &str, to: &NodeId) -> Vec<Arc<Task>> {
    [users(state, volume), followers(state, volume, to)].concat()
}

/// Returns one task of each slot that is [`moving`] with these volumes, preferably one that should run.
pub fn moving_replicas(state: &State, volumes: &[String], to: &NodeId) -> Vec<Arc<Task>> {
    let mut tasks: Vec<Arc<Task>> = (volumes.iter())
        .flat_map(|name| moving(state, name, to))
        .filter(|task| task.desired != DesiredState::Remove && slot::is_latest_run(state, task))
        .collect();
    tasks.sort_by_key(|it| {
        (
            it.service.clone(),
            it.slot,
            it.desired != DesiredState::Running,
        )
    });
    tasks.dedup_by_key(|it| (it.service.clone(), it.slot));
    tasks
}

/// Returns the tasks that do not mount a volume, but must follow its containers to this node.
fn followers(state: &State, volume: &str, to: &NodeId) -> Vec<Arc<Task>> {
    let users = users(state, volume);
    let users: Vec<&Task> = users.iter().map(Arc::as_ref).collect();
    let group = Ties::of(state).group(state, &users).into_iter();
    group
        .filter(|task| task.node.as_ref() != Some(to) && !mounts(state, task, volume))
        .cloned()
        .collect()
}

/// Returns the reason why a container that would have to move with a volume cannot run on this node.
pub fn move_obstacle(state: &State, volume: &str, to: &NodeId) -> Option<String> {
    let node = state.nodes.get(to)?;
    moving(state, volume, to).iter().find_map(|task| {
        let service = state.service_of(task)?;
        let reason = if service.is_on_each_node() {
            "it belongs to a global service"
        } else if must_finish(state, task) {
            "it is a job or a one-off container that is still running; wait for it to exit, or stop it"
        } else if place::violates_constraints(&service.spec, node) {
            "the node is excluded by its placement constraints; change them, and run `wharfie up` first"
        } else {
            return None;
        };
        let container = &task.name;
        Some(format!("container {container} would have to move too, but {reason}"))
    })
}

/// Returns the node for restored data that has no node: the caller's own, unless the volume's
/// containers cannot run there, or another node has fewer replicas of their services.
pub fn restore_target(state: &State, volume: &str, own: &NodeId) -> NodeId {
    let users = users(state, volume);
    let suits = |node: &&Arc<Node>| {
        users.iter().all(|task| {
            let Some((service, spec)) = state.service_of(task).zip(spec_of(state, task)) else {
                return true;
            };
            let other_data = data::remaining_requirements(state, service, spec, Some(task));
            let is_elsewhere = service.is_standalone() && task.node.as_ref() != Some(&node.id);
            !is_elsewhere
                && place::suits(spec, node)
                && other_data.iter().all(|data| data.nodes.contains(&node.id))
        })
    };
    let is_sibling = |task: &&Arc<Task>| {
        slot::is_live(task)
            && (users.iter()).any(|it| it.service == task.service && it.slot != task.slot)
    };
    let nodes = state.nodes.get(own).into_iter().chain(state.nodes.values());
    let best = (nodes.filter(suits))
        .min_by_key(|node| state.node_tasks(&node.id).filter(is_sibling).count());
    best.map_or(own, |node| &node.id).clone()
}

/// Returns a standalone container that would have to move with a volume to this node.
pub fn stranded(state: &State, volume: &str, to: &NodeId) -> Option<Arc<Task>> {
    moving(state, volume, to).into_iter().find(|task| {
        let service = state.service_of(task);
        service.is_some_and(|service| service.is_standalone())
            && task.desired != DesiredState::Remove
            && task.node.as_ref() != Some(to)
    })
}

/// Lets the former node of a moved volume delete its copy, once no container is waiting to be
/// placed. If the volume is being removed, new containers wait for that deletion instead.
fn release_former_node(draft: &mut Draft<'_>, volume: &Volume) {
    let is_waiting = |task: &Arc<Task>| {
        task.desired <= DesiredState::Running && task.status.state < TaskState::Assigned
    };
    if !volume.removing && (users(draft.state(), &volume.spec.name).iter()).any(is_waiting) {
        return;
    }
    data::records::change_volume(draft, volume, Copies::release_predecessor);
}

/// Returns the volumes of a copy. They are finished or aborted together.
pub fn members(state: &State, copy: &str) -> Vec<Arc<Volume>> {
    let is_member = |volume: &&Arc<Volume>| volume.copy.as_ref().is_some_and(|it| it.id == copy);
    state.volumes.values().filter(is_member).cloned().collect()
}

/// Groups the volumes that a backup must read at the same moment, because a container writes to
/// several of them, such as a database and its write-ahead log.
pub fn consistency_groups(state: &State, volumes: &[String]) -> Vec<Vec<String>> {
    let mut groups: Vec<(Vec<String>, BTreeSet<ContainerId>)> = Vec::new();
    for name in volumes {
        let home = state.volumes.get(name).and_then(|volume| volume.node());
        let mut writers: BTreeSet<ContainerId> = (users(state, name).iter())
            .filter(|task| home.is_some() && task.node.as_ref() == home)
            .filter(|task| {
                !spec_of(state, task)
                    .is_some_and(|spec| own_volumes::only_reads(&spec.container, name))
            })
            .map(|task| task.container.clone())
            .collect();
        let mut names = vec![name.clone()];
        let tied: Vec<_> =
            (groups.extract_if(.., |(_, others)| !others.is_disjoint(&writers))).collect();
        for (more_names, more_writers) in tied {
            names.extend(more_names);
            writers.extend(more_writers);
        }
        names.sort();
        groups.push((names, writers));
    }
    groups.into_iter().map(|(names, _)| names).collect()
}

/// Ends a copy that has failed, or a backup. An unfinished copy on another node is deleted, and so is a volume that was made
/// for the copy.
pub fn abort(draft: &mut Draft<'_>, copy: &str) {
    for volume in members(draft.state(), copy) {
        abort_member(draft, &volume);
    }
}

/// Aborts the copies to a node that is being removed. Finishing one would delete the only data.
pub fn abort_copies_to(draft: &mut Draft<'_>, node: &NodeId) {
    let state = draft.state().clone();
    let copies = state.volumes.values().filter_map(|it| it.copy.as_ref());
    for copy in copies.filter(|copy| copy.to.as_ref() == Some(node)) {
        abort(draft, &copy.id);
    }
}

fn abort_member(draft: &mut Draft<'_>, volume: &Volume) {
    let mut volume = volume.clone();
    let copy = volume.copy.take();
    volume.removing |= copy.as_ref().is_some_and(|copy| copy.makes_volume);
    if let Some(target) = copy.and_then(|copy| copy.to) {
        volume.copies.abort_transfer(&target);
    }
    draft.push(Change::SetVolume(Arc::new(volume)));
}

/// Ends a copy that is complete. From now on the volume is on its new node, and its containers follow.
///
/// The `snapshot` that a restore has used is recorded in the same step: a state that knew of the restore but not of
/// its snapshot would consider all snapshots discarded.
pub fn finish(draft: &mut Draft<'_>, volume: &Volume, snapshot: Option<String>) {
    let (state, name) = (draft.state(), volume.spec.name.clone());
    let following = destination(state, &name).map(|to| followers(state, &name, to));
    let mut volume = volume.clone();
    if set_aside::is_total_loss(state, &volume) {
        volume.replaced_loss_at = Some(draft.now);
    }
    let target = volume.copy.take().and_then(|copy| copy.to);
    if snapshot.is_some() {
        volume.backups = Some(volume.backup_status());
    }
    if let Some(backups) = volume.backups.as_mut().filter(|_| following.is_none()) {
        backups.restored_at = Some(draft.now);
        backups.restored_from = snapshot;
        backups.errors.remove(&BackupStep::Restore);
    }
    let Some(node) = target.filter(|node| volume.node() != Some(node)) else {
        return draft.push(Change::SetVolume(Arc::new(volume)));
    };
    history::forget_snapshots(draft, &name);
    volume.copies.move_to(&node, draft.now);
    // Moving a container records its addresses in the volume, so the volume is stored first.
    draft.push(Change::SetVolume(Arc::new(volume)));
    // A container that was only created is created again on the new node.
    for task in users(draft.state(), &name) {
        if slot::is_live(&task) && task.node.as_ref() != Some(&node) {
            data::loss::unassign(draft, &task.container, "its volume has moved");
        }
    }
    move_users(draft, &name, &node);
    let containers: BTreeSet<ContainerId> = (following.iter().flatten())
        .map(|task| task.container.clone())
        .collect();
    for container in containers {
        move_follower(draft, &container, &node);
    }
    // Last, because its users are the containers on the node in its record.
    if is_path(&name) {
        directories::hand_over(draft, &name, &node);
    }
}

/// Moves a container that must share a node with a moved volume's containers.
fn move_follower(draft: &mut Draft<'_>, container: &ContainerId, to: &NodeId) {
    let state = draft.state();
    let Some(task) = state.container(container).cloned() else {
        return;
    };
    let Some((service, spec)) = state.service_of(&task).zip(spec_of(state, &task)) else {
        return;
    };
    // Such a container prevents a move, but it may have appeared during the copy. Anonymous volumes move it themselves.
    if service.is_standalone()
        || service.is_on_each_node()
        || data::keeps_anonymous_volumes(service, &task)
    {
        return;
    }
    let is_free = !spec.container.shares_with_others()
        && data::remaining_requirements(state, service, spec, Some(&task)).is_empty();
    if slot::is_live(&task) {
        data::loss::unassign(draft, container, "it moves with a volume");
    }
    move_container(draft, container, to);
    // It follows neither data nor another container, so it could be placed on any node.
    if is_free && let Some(moved) = draft.state().container(container).cloned() {
        slot::amend(
            draft,
            Task {
                node: Some(to.clone()),
                ..Task::clone(&moved)
            },
        );
    }
}

/// Moves the containers of a volume to another node.
pub(super) fn move_users(draft: &mut Draft<'_>, volume: &str, to: &NodeId) {
    let containers: BTreeSet<ContainerId> = users(draft.state(), volume)
        .iter()
        .filter(|task| task.node.as_ref() != Some(to))
        .map(|task| task.container.clone())
        // Its own node removes an abandoned container when it returns.
        .filter(|id| {
            draft
                .state()
                .container(id)
                .is_some_and(|run| run.status.state != TaskState::Orphaned)
        })
        .collect();
    for container in containers {
        move_container(draft, &container, to);
    }
}

/// Moves a service's container with its name and addresses. Anything that it has written outside of
/// volumes stays behind, and is deleted there. A [standalone](data::standalone) container is not
/// moved, nor is a global service's.
pub(super) fn move_container(draft: &mut Draft<'_>, container: &ContainerId, to: &NodeId) {
    let Some(last) = &draft.state().container(container).cloned() else {
        return;
    };
    if (draft.state().service_of(last)).is_some_and(|it| it.is_standalone() || it.is_on_each_node())
    {
        return;
    }
    // A container that should run is placed like a new one, so the node must have room for it.
    // Nothing but its own node ties it to its anonymous volumes.
    let is_waiting = last.status.state < TaskState::Assigned
        && !anonymous::have_arrived(draft.state(), last, to);
    slot::relocate(
        draft,
        Task {
            node: (!is_waiting).then(|| to.clone()),
            ..Task::clone(last)
        },
    );
}

/// Returns the names of the volumes that are being copied.
pub(super) fn in_progress(state: &State) -> Vec<String> {
    let copied = state
        .volumes
        .values()
        .filter(|volume| volume.copy.is_some());
    copied.map(|volume| volume.spec.name.clone()).collect()
}

/// Returns the tasks of all containers that mount the volume, except for a
/// [separate copy](has_separate_copy).
pub fn users(state: &State, volume: &str) -> Vec<Arc<Task>> {
    let is_for_bind = state
        .volumes
        .get(volume)
        .is_some_and(|it| it.spec.is_for_bind);
    let (is_directory, is_generated) = (is_path(volume), is_generated_name(volume));
    let may_mount = |service: &&Arc<Service>| {
        let mut specs = service.versions.values().chain([&service.spec]);
        specs.any(|spec| {
            is_for_bind
                || is_directory && host_paths::bind_mounts(&spec.container).next().is_some()
                || !spec.volume_templates.is_empty()
                || !spec.container.volumes_from.is_empty()
                || spec.container.named_volumes().any(|name| name == volume)
        }) || is_generated
            && (state.service_tasks(&service.id)).any(|task| anonymous::has(task, volume))
    };
    let services = state.services.values().filter(may_mount);
    services
        .flat_map(|service| state.service_tasks(&service.id))
        .filter(|task| mounts(state, task, volume))
        .cloned()
        .collect()
}

/// Returns whether a task's container mounts the volume, directly or through another container's
/// volumes. The definitions tell what it mounts from its next start on, and its node tells what it
/// has borrowed, even from a container that no longer exists.
pub fn mounts(state: &State, task: &Task, volume: &str) -> bool {
    (borrows(state, task, volume) || mounts_by_definition(state, task, volume))
        && !has_separate_copy(state, task, volume)
}

/// Returns whether this is a global service's container whose node has other data under the volume's
/// name, and keeps that data.
fn has_separate_copy(state: &State, task: &Task, volume: &str) -> bool {
    let Some((volume, node)) = state.volumes.get(volume).zip(task.node.as_ref()) else {
        return false;
    };
    volume.copies.is_own_on(node)
        && volume.copy_target() != Some(node)
        && (state.service_of(task)).is_some_and(|service| service.is_on_each_node())
}

/// Returns whether the container's node has reported that it has the volume through `volumes_from`.
pub fn borrows(state: &State, task: &Task, volume: &str) -> bool {
    // A run that has ended may predate a change of the container's sources.
    let latest = (state.container(&task.container)).filter(|_| !slot::is_live(task));
    let status = latest.map_or(&task.status, |run| &run.status);
    status.borrowed().any(|name| name == volume)
}

fn mounts_by_definition(state: &State, task: &Task, volume: &str) -> bool {
    let mounts_directly = |task: &Task| {
        spec_of(state, task).is_some_and(|spec| {
            let spec = own_volumes::with_names(state, spec, task);
            spec.container.named_volumes().any(|name| name == volume)
                || data::bind_backups::writes(state, task, volume)
                || anonymous::has(task, volume)
                || directories::is_mounted_by(state, task, volume)
        })
    };
    let sources = |borrower: &Task| {
        let sources = data::volume_sources(state, borrower).into_iter();
        sources.flatten().map(Arc::as_ref)
    };
    mounts_directly(task)
        || (sharing::reachable(task, sources).into_iter().skip(1))
            .any(|source| borrows(state, source, volume) || mounts_directly(source))
}

/// Returns a container that would not get its `volumes_from` again after a move to this node. There
/// it is created from scratch, and gets the mounts only from sources that are created there too.
pub fn cut_off_borrower(state: &State, volume: &str, to: &NodeId) -> Option<Arc<Task>> {
    let will_run =
        |task: &Task| task.desired == DesiredState::Running && !task.status.state.is_terminal();
    moving(state, volume, to).into_iter().find(|task| {
        let is_moved = task.desired != DesiredState::Remove
            && task.node.as_ref() != Some(to)
            && slot::is_latest_run(state, task);
        let is_missing = |source: Option<&Arc<Task>>| {
            source.is_none_or(|source| will_run(task) && !will_run(source))
        };
        is_moved
            && (data::volume_sources(state, task)
                .into_iter()
                .any(is_missing)
                || borrows(state, task, volume) && !mounts_by_definition(state, task, volume))
    })
}

/// Returns whether the node that holds a volume's data is unresponsive. If so, its containers
/// cannot be stopped, and nothing can be read.
pub fn is_unreachable(state: &State, volume: &Volume) -> bool {
    let home = volume.node().and_then(|node| state.nodes.get(node));
    home.is_some_and(|home| home.state() != NodeState::Ready)
}

/// Returns a container that would have to move with these volumes but has other data, and the data
/// that would stay behind.
pub fn left_behind(state: &State, volumes: &[String], to: &NodeId) -> Option<(String, Data)> {
    let is_moving = |data: &Data| movable::includes(state, volumes, data);
    let tasks = volumes.iter().flat_map(|volume| moving(state, volume, to));
    tasks
        .filter(|task| task.desired != DesiredState::Remove)
        .find_map(|task| {
            let (service, spec) = (state.service_of(&task)?, spec_of(state, &task)?);
            // Lost data is no reason to keep the rest where it is.
            let needed = data::remaining_requirements(state, service, spec, Some(&task));
            let elsewhere = needed
                .into_iter()
                .filter(|needed| !needed.nodes.contains(to));
            let mut held = data::held_by(state, &task);
            held.retain(|_| task.node.as_ref() != Some(to));
            let mut staying = elsewhere.map(|needed| needed.data).chain(held);
            let stays = staying.find(|data| !is_moving(data))?;
            Some((task.name.clone(), stays))
        })
}
