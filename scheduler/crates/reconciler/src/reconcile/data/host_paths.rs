//! Bind mounts: which nodes have the files, and which node keeps what containers write.
//!
//! ```text
//! `up` asks all nodes ─► [`survey`](super::survey) ─► AnyOf(nodes with files) ─► a container of a written path is placed ─► Node
//! ```
//!
//! A path is *stateful* if a service of the stack mounts it, a directory around it, or a part of it, writable. All its
//! containers then run on one node, as with a named volume. Other paths only have to exist, unless the deployment carries a
//! copy. Global services and [containers without a stack](super::standalone) use whatever their own node has.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use wharfie_model::container::{BindCopy, ContainerSpec, MountSource};
use wharfie_model::content_template::is_template;
use wharfie_model::copies::{Copies, CopyKind, Location};
use wharfie_model::data::{Data, DataRecord};
use wharfie_model::host_tie::PathKind;
use wharfie_model::id::NodeId;
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::task::{DesiredState, Task};

use super::records;
use super::standalone::{NO_STACK, is_of_project};
use crate::reconcile::placeholders::{filled_container, filled_for_slot};
use crate::reconcile::slot;
use crate::state::specs::spec_of;
use crate::state::{Draft, State, is_on_node};

/// Templates whose value is not known before a container is placed, or changes with each container.
const UNSTABLE_TEMPLATES: [&str; 3] = [".Node.", ".Task.ID", ".Task.Name"];

/// Number of additional replicas whose paths a deployment also looks for.
const SPARE_REPLICAS: u32 = 32;

/// A bind mount whose source may hold data.
pub struct BindMount {
    pub path: String,
    pub is_writable: bool,
    /// Whether the deployment includes a copy for nodes without the path.
    pub has_copy: bool,
}

/// Returns a container's bind mounts, excluding shared ones, and sockets, devices and other parts of
/// the host system.
pub fn bind_mounts(container: &ContainerSpec) -> impl Iterator<Item = BindMount> {
    container.mounts.iter().filter_map(|mount| {
        let MountSource::Bind { path, .. } = &mount.source else {
            return None;
        };
        let copy = container.bind_copies.get(path);
        (PathKind::of(path) == PathKind::Data && !container.is_shared_bind(mount)).then(|| {
            BindMount {
                path: path.clone(),
                is_writable: !mount.read_only,
                has_copy: matches!(copy, Some(BindCopy::Content { .. })),
            }
        })
    })
}

/// Returns the bind mounts of a service's first replicas, with templates such as `{{.Task.Slot}}`
/// expanded.
pub fn replica_mounts(stack: &str, spec: &ServiceSpec, replicas: u32) -> Vec<BindMount> {
    let mounts: Vec<BindMount> = bind_mounts(&spec.container).collect();
    let has = |text: &str| mounts.iter().any(|mount| mount.path.contains(text));
    let is_predictable = !UNSTABLE_TEMPLATES.into_iter().any(has) && !has(".Service.ID");
    if !is_predictable || !mounts.iter().any(|mount| is_template(&mount.path)) {
        return mounts;
    }
    let of_slot = |slot| bind_mounts(&filled_for_slot(stack, spec, slot)).collect::<Vec<_>>();
    (1..=replicas).flat_map(of_slot).collect()
}

/// Returns the bind mounts of all of a service's replicas.
pub(super) fn current_mounts(stack: &str, spec: &ServiceSpec) -> Vec<BindMount> {
    replica_mounts(stack, spec, replicas(spec))
}

/// Returns the bind mounts of all replicas, including replicas that `scale` may add.
pub(super) fn possible_mounts(stack: &str, spec: &ServiceSpec) -> Vec<BindMount> {
    replica_mounts(stack, spec, replicas(spec).saturating_add(SPARE_REPLICAS))
}

fn replicas(spec: &ServiceSpec) -> u32 {
    match spec.mode {
        ServiceMode::Replicated { replicas } => replicas.max(1),
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Global | ServiceMode::GlobalJob | ServiceMode::Standalone { .. } => 1,
    }
}

/// Returns the node on which a stack keeps what it writes to a path.
pub fn home<'a>(state: &'a State, stack: &str, path: &str) -> Option<&'a NodeId> {
    copies(state, stack, path)?.primary()
}

/// Returns whether a service of the project can write to a path, to a directory around it, or to a part of it.
pub(crate) fn is_stateful(state: &State, stack: &str, path: &str) -> bool {
    StackMounts::of(state, stack).is_stateful(path)
}

/// Returns the stack's record of a path.
pub fn copies<'a>(state: &'a State, stack: &str, path: &str) -> Option<&'a Copies> {
    records::copies(state, &data(stack, path))
}

/// Returns the records of all host paths, each with its stack and its path.
pub(super) fn recorded(state: &State) -> impl Iterator<Item = (&str, &str, &Copies)> {
    state.data.values().filter_map(|record| match &record.data {
        Data::HostPath { stack, path } => Some((stack.as_str(), path.as_str(), &record.copies)),
        Data::Volume { .. } | Data::AnonymousVolumes { .. } => None,
    })
}

/// Returns whether the node of a path still matters after its stack is removed. It does even in a
/// cluster of one, whose users are often on other machines, where they cannot see the files.
pub(super) fn outlive_stacks(state: &State) -> bool {
    state.nodes.len() > 1 || state.cluster.is_some()
}

/// Drops the records of a removed stack that the next deployment can rediscover.
pub(crate) fn forget(draft: &mut Draft<'_>, stack: &str) {
    records::forget(draft, |state, DataRecord { data, copies, .. }| {
        matches!(data, Data::HostPath { stack: owner, .. } if owner == stack)
            && (!copies.is_bound() || !copies.is_lost() && !outlive_stacks(state))
    });
}

/// Returns a stack's containers that mount a path, one of its ancestors, or a path below it.
pub(crate) fn users<'a>(state: &'a State, stack: &str, path: &str) -> Vec<&'a Arc<Task>> {
    users_among(state, state.stack_services(stack), path)
}

/// Like [`users`], but includes the containers that Docker Compose created for the project.
pub fn project_users<'a>(state: &'a State, stack: &str, path: &str) -> Vec<&'a Arc<Task>> {
    let services = state.services.values();
    let services = services.filter(|service| service.stack.as_deref() == Some(stack));
    users_among(state, services, path)
}

/// Returns whether one of a stack's containers may still write to a path. A database may write its
/// first file only when it is stopped, so containers that are being removed count too.
pub(super) fn has_writer(state: &State, stack: &str, path: &str) -> bool {
    let writes = |task: &Arc<Task>| {
        let mounts = spec_of(state, task).map(|spec| mounts_of(state, spec, Some(task)));
        (mounts.iter().flatten()).any(|mount| mount.is_writable && overlaps(&mount.path, path))
    };
    (state.services.values())
        .filter(|service| service.stack.as_deref() == Some(stack) && !service.is_on_each_node())
        .flat_map(|service| state.service_tasks(&service.id))
        .filter(|task| {
            slot::is_live(task) || is_on_node(task) && task.desired != DesiredState::Remove
        })
        .any(writes)
}

fn users_among<'a>(
    state: &'a State,
    services: impl Iterator<Item = &'a Arc<Service>>,
    path: &str,
) -> Vec<&'a Arc<Task>> {
    let mounts_it = |task: &&Arc<Task>| {
        let mounts = spec_of(state, task).map(|spec| mounts_of(state, spec, Some(task)));
        (mounts.iter().flatten()).any(|mount| overlaps(&mount.path, path))
    };
    services
        .filter(|service| !service.is_on_each_node())
        .flat_map(|service| state.service_tasks(&service.id))
        .filter(|task| is_on_node(task) && task.desired != DesiredState::Remove)
        .filter(mounts_it)
        .collect()
}

/// Returns the paths whose records restrict which nodes can run a container.
pub(super) fn needed(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: Option<&Task>,
) -> Vec<Data> {
    let mounts = mounts_of(state, spec, task);
    let Some(stack) = service.stack.as_deref().filter(|_| !mounts.is_empty()) else {
        return Vec::new();
    };
    let shared = StackMounts::of(state, stack);
    let mut paths: BTreeSet<&str> = BTreeSet::new();
    for mount in &mounts {
        let path = mount.path.as_str();
        let is_known = copies(state, stack, path).is_some();
        if service.is_on_each_node() {
            // A node that joins later has system directories, but not the files of the project.
            let is_needed = !mount.is_writable && !mount.has_copy && !shared.is_stateful(path);
            paths.extend((is_needed && is_in_project(state, stack, path)).then_some(path));
        } else if mount.is_writable || shared.is_stateful(path) {
            // A new directory goes where its siblings are, if some service mounts them all.
            let is_free = !is_known && spec.placement.constraints.is_empty();
            let scope = if is_free { shared.root(path) } else { path };
            paths.insert(path);
            paths.extend(shared.overlapping(scope));
            paths.extend(written_below(state, stack, path));
        } else if !mount.has_copy || home(state, stack, path).is_some() {
            paths.insert(path);
        }
    }
    // `run` and Docker Compose do not survey the nodes: the files on their node may be newer than
    // the record.
    paths.retain(|path| {
        !service.is_standalone() || copies(state, stack, path).is_some_and(Copies::is_bound)
    });
    paths.into_iter().map(|path| data(stack, path)).collect()
}

/// Returns a container's stateful paths.
pub(super) fn held_by(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: &Task,
) -> Vec<Data> {
    let mounts = mounts_of(state, spec, Some(task));
    if mounts.is_empty() {
        return Vec::new();
    }
    let stack = service.stack.as_deref().unwrap_or(NO_STACK);
    let shared = StackMounts::of(state, stack);
    (mounts.iter())
        .filter(|mount| {
            mount.is_writable
                || shared.is_stateful(&mount.path) && !is_elsewhere(state, stack, &mount.path, task)
        })
        .map(|mount| data(stack, &mount.path))
        .collect()
}

/// Returns a path that a container reads on its own node, while the stack writes to it on another
/// one. The container was placed before the path had a writer.
pub(in crate::reconcile) fn written_elsewhere(
    state: &State,
    service: &Service,
    task: &Task,
) -> Option<Data> {
    if state.nodes.len() <= 1 || state.data.is_empty() || service.is_on_each_node() {
        return None;
    }
    let stack = service.stack.as_deref()?;
    let mut mounts = mounts_of(state, spec_of(state, task)?, Some(task)).into_iter();
    let mount = mounts.find(|mount| {
        !mount.is_writable
            && is_elsewhere(state, stack, &mount.path, task)
            && StackMounts::of(state, stack).is_stateful(&mount.path)
    })?;
    Some(data(stack, &mount.path))
}

/// Returns the services that may have a container with a path that is [`written_elsewhere`].
pub(in crate::reconcile) fn readers(state: &State) -> impl Iterator<Item = &Arc<Service>> {
    let stacks: BTreeSet<&str> = recorded(state)
        .filter(|(.., copies)| state.nodes.len() > 1 && copies.primary().is_some())
        .map(|(stack, ..)| stack)
        .collect();
    (stacks.into_iter())
        .flat_map(|stack| state.stack_services(stack))
        .filter(|service| bind_mounts(&service.spec.container).any(|mount| !mount.is_writable))
}

fn is_elsewhere(state: &State, stack: &str, path: &str, task: &Task) -> bool {
    let nodes = home(state, stack, path).zip(task.node.as_ref());
    nodes.is_some_and(|(home, node)| home != node)
}

/// Binds a container's stateful paths to its node.
pub(super) fn bind(draft: &mut Draft<'_>, spec: &ServiceSpec, task: &Task) {
    let (Some(node), Some(service)) = (&task.node, draft.state().service_of(task)) else {
        return;
    };
    let is_standalone = service.is_standalone();
    if service.is_on_each_node() || is_standalone && !is_of_project(service) {
        return;
    }
    for data in held_by(draft.state(), service, spec, task) {
        records::change(draft, data, |copies| match copies.location() {
            None => copies.place(node, task.created_at),
            // A standalone container may be on a node without the files.
            Some(Location::AnyOf(nodes)) if !is_standalone || nodes.contains(node) => {
                copies.adopt(node)
            }
            Some(Location::AnyOf(_) | Location::Node(_) | Location::Lost(_)) => {}
        });
    }
}

/// Returns a container's paths that have existed on its node. The node must not recreate them,
/// since that would hide data loss. On a single host, and with Docker Compose, that is how users
/// reset their data.
pub fn existing(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: &Task,
) -> BTreeSet<String> {
    let (Some(stack), Some(node)) = (&service.stack, &task.node) else {
        return BTreeSet::new();
    };
    if is_of_project(service) {
        return BTreeSet::new();
    }
    let has_existed = |path: &String| {
        copies(state, stack, path).and_then(|copies| copies.on(node)) == Some(CopyKind::Primary)
    };
    let mounts = mounts_of(state, spec, Some(task)).into_iter();
    let paths = mounts
        .filter(|mount| mount.is_writable || !mount.has_copy)
        .map(|mount| mount.path);
    // Only a task with such a path depends on the number of nodes.
    paths
        .filter(has_existed)
        .filter(|_| state.nodes.len() > 1)
        .collect()
}

/// Records which new paths now exist, because a node has prepared a container that mounts them.
pub(in crate::reconcile) fn confirm_pending(draft: &mut Draft<'_>) {
    let state = draft.state();
    let exists = |record: &&Arc<DataRecord>| {
        let (Data::HostPath { stack, path }, Some(since)) =
            (&record.data, record.copies.expected_since())
        else {
            return false;
        };
        let was_prepared = |task: &&Arc<Task>| {
            let held = state.service_of(task).zip(spec_of(state, task));
            task.status.was_prepared()
                && !is_elsewhere(state, stack, path, task)
                && task.created_at >= since
                && held.is_some_and(|(service, spec)| {
                    // A container that gets a copy does not create the path.
                    held_by(state, service, spec, task).contains(&record.data)
                        && !bind_mounts(&spec.container).any(|it| it.has_copy && it.path == *path)
                })
        };
        users(state, stack, path).iter().any(was_prepared)
    };
    let confirmed = state.data.values().filter(exists);
    for data in Vec::from_iter(confirmed.map(|record| record.data.clone())) {
        records::change(draft, data, Copies::confirm);
    }
}

/// Returns warnings for a stackless container whose mounts point to different files than a stack's
/// containers use at the same path.
pub fn elsewhere(state: &State, container: &ContainerSpec, node: &NodeId) -> Vec<String> {
    let warning = |mount: BindMount| {
        let homes = || {
            let of_path = recorded(state).filter(|(_, path, _)| *path == mount.path);
            of_path.filter_map(|(stack, _, copies)| Some((stack, copies.primary()?)))
        };
        if homes().any(|(_, home)| home == node) {
            return None;
        }
        let (stack, home) = homes().find(|(stack, _)| *stack != NO_STACK)?;
        Some(format!(
            "stack {stack} keeps its data in {} on node {}; this container mounts that path from its own host",
            mount.path,
            state.nodes.get(home)?.name()
        ))
    };
    bind_mounts(container).filter_map(warning).collect()
}

/// Returns the paths in a directory that containers have written to, even if no service mounts them
/// anymore.
fn written_below<'a>(
    state: &'a State,
    stack: &'a str,
    directory: &'a str,
) -> impl Iterator<Item = &'a str> {
    recorded(state).filter_map(move |(owner, path, copies)| {
        (copies.is_bound() && owner == stack && Path::new(path).starts_with(directory))
            .then_some(path)
    })
}

/// The paths that a stack's non-global services mount, and whether any of the services can write
/// there. A writer counts before it is deployed, because `run` or a profile may start it at any time.
pub(super) struct StackMounts(BTreeMap<String, bool>);

impl StackMounts {
    pub(super) fn of(state: &State, stack: &str) -> Self {
        let written = state.stacks.get(stack).map(|stack| &stack.written_paths);
        let mut paths: BTreeMap<String, bool> = (written.into_iter().flatten())
            .map(|path| (path.clone(), true))
            .collect();
        let services = state.stack_services(stack);
        for service in services.filter(|service| !service.is_on_each_node()) {
            for mount in bind_mounts(&service.spec.container) {
                *paths.entry(mount.path).or_default() |= mount.is_writable;
            }
        }
        Self(paths)
    }

    pub(super) fn is_stateful(&self, path: &str) -> bool {
        (self.0.iter()).any(|(other, is_written)| *is_written && overlaps(other, path))
    }

    fn overlapping<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a str> {
        let paths = self.0.keys().map(String::as_str);
        paths.filter(move |other| overlaps(other, path))
    }

    /// Returns the outermost mounted directory that contains a path, or the path itself.
    fn root<'a>(&'a self, path: &'a str) -> &'a str {
        let mut paths = self.0.keys().map(String::as_str);
        // A directory sorts before its contents.
        let root = paths.find(|other| Path::new(path).starts_with(other));
        root.unwrap_or(path)
    }
}

/// Returns a container's bind mounts, with templates such as `{{.Task.Slot}}` expanded.
pub(super) fn mounts_of(state: &State, spec: &ServiceSpec, task: Option<&Task>) -> Vec<BindMount> {
    let mounts: Vec<BindMount> = bind_mounts(&spec.container).collect();
    let has = |text: &str| mounts.iter().any(|mount| mount.path.contains(text));
    let has_templates = mounts.iter().any(|mount| is_template(&mount.path));
    match task {
        Some(task) if has_templates && !UNSTABLE_TEMPLATES.into_iter().any(has) => {
            bind_mounts(&filled_container(state, spec, task)).collect()
        }
        Some(_) | None => mounts,
    }
}

pub(super) fn data(stack: &str, path: &str) -> Data {
    Data::HostPath {
        stack: stack.to_owned(),
        path: path.to_owned(),
    }
}

/// Returns whether one path equals or contains the other.
pub fn overlaps(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}

fn is_in_project(state: &State, stack: &str, path: &str) -> bool {
    let directory = state.stacks.get(stack).map(|stack| &stack.working_dir);
    directory
        .is_some_and(|directory| !directory.is_empty() && Path::new(path).starts_with(directory))
}
