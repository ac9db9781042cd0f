//! Chooses a node for each container, or explains why none is eligible.
//!
//! The filters apply first. Placement then picks the branch of the spread preferences with the
//! fewest containers of the service, and within it the node with the fewest containers of the
//! service, breaking ties by the fewest containers in total. An existing container stays where its
//! files are, and a container that shares a namespace or volumes with another follows it (see
//! [`affinity`]). Containers of one service are placed together. Unhealthy nodes come last (see
//! [`avoid`]). New data, and a container that others join, go where those can follow (see [`sharers`]).
//! An update leaves a container where clients know its ports (see [`host_ports`]). A service that is tied to its host runs
//! on one node (see [`ties`]), and new data prefers the stack's [`home`] node.

mod affinity;
mod avoid;
mod capacity;
pub mod constraint;
mod filter;
mod generic_resources;
mod host_ports;
mod node_tree;
mod selection;
mod sharers;
pub(super) mod spread;
mod suitability;
pub mod unschedulable;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::copies::CopyKind;
use wharfie_model::data::Data;
use wharfie_model::dependency::shared_with;
use wharfie_model::id::{NodeId, ServiceId};
use wharfie_model::node::{Availability, Node, NodeStatus};
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::task::{DesiredState, Task, TaskState, TaskStatus, WaitsFor};
use wharfie_model::time::Timestamp;

pub use self::avoid::{Avoidance, AvoidedNodes};
use self::capacity::{Capacities, NodeCapacity};
use self::filter::Filter;
use self::node_tree::{NodeTree, PlacementRequirements};
use self::selection::{Demand, NodeSelection};
pub use self::suitability::violates_constraints;
pub(super) use self::suitability::{GlobalPlacement, waits_for_drained_node};
pub use self::suitability::{only_beyond_limit, suits};
pub use self::unschedulable::{IneligibleReason, Unschedulable};
use super::colocation::Ties;
use super::data::{self, Requirement};
use super::{fencing, home, nodes, own_volumes, restart, slot, ties, volume_copies};
use crate::state::rebalance_plan::node_name;
use crate::state::resource_usage::{Claim, holds_resources};
use crate::state::specs::spec_of;
use crate::state::{Draft, State};

pub(super) fn pass(draft: &mut Draft<'_>, open: Vec<Arc<Task>>) {
    let mut groups: BTreeMap<(ServiceId, u64), Vec<Arc<Task>>> = BTreeMap::new();
    for task in open {
        let group = groups.entry((task.service.clone(), task.version));
        group.or_default().push(task);
    }
    let mut placer = Placer {
        suspects: draft.suspects().clone(),
        now: draft.now,
        ..Placer::default()
    };
    let copying = volume_copies::in_progress(draft.state());
    let awaited_node = data::awaited::node(draft.state()).map(|node| node.name().to_owned());
    for tasks in groups.values() {
        let spec = tasks.first().and_then(|task| spec_of(draft.state(), task));
        let Some(spec) = spec.cloned() else {
            continue;
        };
        let mut group = Group::default();
        for task in tasks {
            let awaited = |volume: &&String| volume_copies::holds_back(draft.state(), task, volume);
            if let Some(volume) = copying.iter().find(awaited) {
                let volume = volume.clone();
                let reason = Unschedulable::VolumeBeingCopied { volume };
                slot::wait(draft, task, reason.to_string(), reason.code());
                continue;
            }
            if let Some(node) = &awaited_node
                && data::awaited::holds(draft.state(), task)
            {
                let reason = Unschedulable::NodeAwaited { node: node.clone() };
                slot::wait(draft, task, reason.to_string(), reason.code());
                continue;
            }
            let rival = fencing::rival(draft.state(), task)
                .filter(|_| task.desired == DesiredState::Running);
            if let Some(reason) =
                rival.or_else(|| data::shared::awaited_first_user(draft.state(), &spec, task))
            {
                slot::wait(draft, task, reason, None);
                continue;
            }
            match placer.place(draft.state(), &mut group, &spec, task) {
                Ok(node) => assign(draft, &spec, task, node),
                Err(why) => slot::wait(draft, task, why.to_string(), why.code()),
            }
        }
        placer.end(group);
    }
}

/// Places a task, and binds its unbound data to the node.
fn assign(draft: &mut Draft<'_>, spec: &ServiceSpec, task: &Task, node: NodeId) {
    let mut task = task.clone();
    let status = TaskStatus::new(TaskState::Assigned, draft.now, "waiting for the node");
    task.status = task.status.followed_by(status);
    task.resources = generic_resources::of(draft.state(), &spec.container, &task, &node);
    if let Some(service) = draft.state().service_of(&task).cloned()
        && let Some(stack) = &service.stack
        && home::of(draft.state(), stack).is_none()
        && !spec.has_own_placement()
        && (prefers_home(draft.state(), stack, spec)
            || ties::of(draft.state(), &service, spec, Some(&task)).is_some())
    {
        home::settle(draft, stack, &node);
    }
    task.node = Some(node);
    data::bind(draft, spec, &task);
    task.autonomy = fencing::autonomy(draft.state(), &task);
    slot::amend(draft, task);
}

/// Returns whether a container goes to the home node if it can, although it could run elsewhere.
fn prefers_home(state: &State, stack: &str, spec: &ServiceSpec) -> bool {
    let is_single = spec.mode == ServiceMode::Replicated { replicas: 1 };
    // A sidecar has no choice: its data goes where its owner is.
    let is_sidecar_with_data = |other: &Arc<Service>| {
        other.spec.container.shares_with_others()
            && (shared_with(&other.spec).into_iter()).any(|(_, owner)| owner == spec.name)
            && home::creates_data(state, stack, &other.spec)
    };
    home::creates_data(state, stack, spec)
        || is_single
            && (spec.needs_manager() || state.stack_services(stack).any(is_sidecar_with_data))
}

/// The state of one pass: the nodes, with the containers placed so far.
#[derive(Default)]
struct Placer {
    /// Nodes whose heartbeats are late: they get no new containers.
    suspects: BTreeSet<NodeId>,
    now: Timestamp,
    unhealthy: Option<AvoidedNodes>,
    capacities: Option<Capacities>,
    ties: Option<Ties>,
    trees: BTreeMap<PlacementRequirements, NodeTree>,
}

/// Containers of one version of a service, which are placed together.
#[derive(Default)]
struct Group {
    selection: Option<(PlacementRequirements, NodeSelection)>,
    avoided: Option<AvoidedNodes>,
}

impl Placer {
    fn place(
        &mut self,
        state: &State,
        group: &mut Group,
        spec: &ServiceSpec,
        task: &Task,
    ) -> Result<NodeId, Unschedulable> {
        let Some(service) = state.service_of(task) else {
            return Err(Unschedulable::NoNodes);
        };
        let named = own_volumes::with_names(state, spec, task);
        check_removed_volumes(state, &named, task.node.as_ref())?;
        let data = &data::requirements(state, service, spec, Some(task))?;
        if let Some(node) = &task.node {
            // A successor that is tied to a node would stop its predecessor, and then never start.
            let is_successor = !service.is_standalone()
                && !service.is_on_each_node()
                && task.created_at == task.container_created_at
                && state.container_tasks(&task.container).count() == 1;
            if is_successor && let Some(container) = affinity::awaited(state, service, spec, task) {
                return Err(Unschedulable::ContainerAwaited { container });
            }
            // Other containers follow the one that they share something with: see `Displaced`.
            if (service.is_standalone() || is_successor)
                && let Some(home) = affinity::home(state, service, spec, task)?
                && home.node != *node
            {
                let container = home.container;
                let reason = IneligibleReason::ApartFromContainer { container };
                return Err(Unschedulable::RefusedByOwnNode(reason));
            }
            return self.stay(state, spec, data, task, node);
        }
        if let Some(container) = affinity::awaited(state, service, spec, task) {
            return Err(Unschedulable::ContainerAwaited { container });
        }
        if let Some(tie) = ties::of_task(state, service, task)
            && let Some(node) = &tie.node
        {
            let placed = self.place_with(state, spec, data, task, node);
            return placed.map_err(|error| match error {
                Unschedulable::RefusedByOwnNode(reason) => Unschedulable::RefusedByHost {
                    node: node_name(state, node),
                    tie: tie.to_string(),
                    reason,
                },
                error => error,
            });
        }
        if let Some(node) = host_ports::former_node(state, spec, task)
            && affinity::home(state, service, spec, task)?.is_none()
            && AvoidedNodes::unhealthy(state).get(node).is_none()
            && let Ok(node) = self.place_with(state, spec, data, task, node)
        {
            return Ok(node);
        }
        let mut preferences = sharers::preferences(state, service, spec);
        if state.nodes.len() > 1 && affinity::home(state, service, spec, task)?.is_none() {
            let ties = self.ties.get_or_insert_with(|| Ties::of(state));
            preferences.extend(sharers::group_preference(state, ties, task));
        }
        let preferred = [data.as_slice(), &preferences].concat();
        // A container that is only created would accept a preferred node on which it cannot
        // start, and tie its data to that node.
        let candidate = || {
            let mut candidate = task.clone();
            if predecessor(state, task).is_none() {
                candidate.desired = DesiredState::Running;
            }
            candidate
        };
        if let Some(node) = self.preferred_home(state, service, spec, task)
            && affinity::home(state, service, spec, task)?.is_none()
            && let Ok(node) = self.place_with(state, spec, &preferred, &candidate(), node)
        {
            return Ok(node);
        }
        if !preferences.is_empty()
            && let Ok(node) = self.select(state, group, service, spec, &preferred, &candidate())
        {
            return Ok(node);
        }
        self.select(state, group, service, spec, data, task)
    }

    /// Returns the home node if the container prefers it, and has no reason to avoid it.
    fn preferred_home<'a>(
        &self,
        state: &'a State,
        service: &Service,
        spec: &ServiceSpec,
        task: &Task,
    ) -> Option<&'a NodeId> {
        let stack = service.stack.as_deref().filter(|_| state.nodes.len() > 1)?;
        let node = home::of(state, stack).filter(|_| prefers_home(state, stack, spec))?;
        let avoided =
            AvoidedNodes::unhealthy(state).with_failures(state, service, task.version, self.now);
        (avoided.get(node).is_none() && !is_at_maximum(state, spec, task, node, &[]))
            .then_some(node)
    }

    /// Chooses a node for a new container, among those that have this data.
    fn select(
        &mut self,
        state: &State,
        group: &mut Group,
        service: &Service,
        spec: &ServiceSpec,
        data: &[Requirement],
        task: &Task,
    ) -> Result<NodeId, Unschedulable> {
        // The previous container may have bound data: that limits the choice of the next one.
        if (group.selection.as_ref()).is_some_and(|(known, _)| known.data != data) {
            self.end(std::mem::take(group));
        }
        if let Some(home) = affinity::home(state, service, spec, task)? {
            return self.place_with(state, spec, data, task, &home.node);
        }
        let capacities = self.capacities.get_or_insert_with(|| Capacities::of(state));
        let (requirements, selection) = match &mut group.selection {
            Some(known) => known,
            none => none.insert(Self::begin(
                &mut self.trees,
                capacities,
                state,
                service,
                spec,
                data,
                &self.suspects,
            )?),
        };
        let Some(tree) = self.trees.get_mut(requirements) else {
            return Err(Unschedulable::NoNodes);
        };
        let avoided = group.avoided.get_or_insert_with(|| {
            let unhealthy = (self.unhealthy).get_or_insert_with(|| AvoidedNodes::unhealthy(state));
            (unhealthy.clone()).with_failures(state, service, task.version, self.now)
        });
        match selection.next(tree, capacities, &self.suspects, avoided) {
            // The predecessor's node is the better choice, even if the container has to wait for its resources.
            Ok(node) if avoided.get(&node).is_some() && predecessor(state, task).is_some() => {
                let home = self.prepare(state, spec, data, task);
                Ok(home
                    .filter(|home| avoided.get(home).is_none())
                    .unwrap_or(node))
            }
            Ok(node) => Ok(node),
            Err(refused) => self.prepare(state, spec, data, task).ok_or(refused),
        }
    }

    /// Chooses a node to prepare a container on even though no node has the resources yet: its
    /// predecessor's node, or the node with the fewest containers.
    fn prepare(
        &self,
        state: &State,
        spec: &ServiceSpec,
        data: &[Requirement],
        task: &Task,
    ) -> Option<NodeId> {
        if task.desired != DesiredState::Ready {
            return None;
        }
        let filter = Filter::new(spec, data).ok()?;
        let home = predecessor(state, task).map(|predecessor| predecessor.node.as_ref());
        // The replacement of a drained container starts at once, so it needs all of its resources.
        if home.is_none() && task.waits_for == WaitsFor::Nothing {
            return None;
        }
        let nodes = state.nodes.values().filter(|node| {
            home.map_or_else(
                || !is_at_maximum(state, spec, task, &node.id, &[]),
                |home| home == Some(&node.id),
            ) && !self.suspects.contains(&node.id)
                && filter.ineligible_reason(node).is_none()
                && lacks(state, spec, task, &node.id).is_none()
        });
        let emptiest =
            nodes.min_by_key(|node| state.load(&node.id).map_or(0, |load| load.containers));
        emptiest.map(|node| node.id.clone())
    }

    fn begin(
        trees: &mut BTreeMap<PlacementRequirements, NodeTree>,
        capacities: &Capacities,
        state: &State,
        service: &Service,
        spec: &ServiceSpec,
        data: &[Requirement],
        suspects: &BTreeSet<NodeId>,
    ) -> Result<(PlacementRequirements, NodeSelection), Unschedulable> {
        let requirements = PlacementRequirements::of(spec, data);
        if !trees.contains_key(&requirements) {
            trees.insert(
                requirements.clone(),
                NodeTree::new(capacities, spec, data, suspects)?,
            );
        }
        let Some(tree) = trees.get(&requirements) else {
            return Err(Unschedulable::NoNodes);
        };
        let demand = Demand::of(state, capacities, service, spec);
        Ok((requirements, NodeSelection::new(demand, tree, capacities)))
    }

    fn end(&mut self, group: Group) {
        if let Some((requirements, selection)) = group.selection
            && let Some(capacities) = &self.capacities
            && let Some(tree) = self.trees.get_mut(&requirements)
        {
            selection.end(tree, capacities);
        }
    }

    /// Places a container on this node, for example next to a container whose namespace it shares.
    fn place_with(
        &mut self,
        state: &State,
        spec: &ServiceSpec,
        data: &[Requirement],
        task: &Task,
        node: &NodeId,
    ) -> Result<NodeId, Unschedulable> {
        let node = self.stay(state, spec, data, task, node)?;
        if let Some(capacities) = &mut self.capacities
            && let Some(number) = capacities.number(&node)
            && let Some(capacity) = capacities.nodes.get_mut(number)
        {
            capacity.reserve(&Claim::of(&spec.container));
        }
        Ok(node)
    }

    /// Checks a container's fixed node: the node of an existing container, or of a global service's
    /// slot. No container starts on a node that is down or drained.
    fn stay(
        &self,
        state: &State,
        spec: &ServiceSpec,
        data: &[Requirement],
        task: &Task,
        node: &NodeId,
    ) -> Result<NodeId, Unschedulable> {
        let Some(row) = state.nodes.get(node) else {
            return Err(Unschedulable::NoNodes);
        };
        let is_new = state
            .container_tasks(&task.container)
            .all(|run| run.id == task.id);
        let reason = if row.status == NodeStatus::Down {
            Some(IneligibleReason::Down)
        } else if row.availability == Availability::Drain {
            Some(IneligibleReason::Drained)
        } else if !is_new {
            generic_resources::taken(state, task)
                .map(|resource| IneligibleReason::ResourceTaken { resource })
                .or_else(|| missing_volume(state, spec, data, node))
        } else if self.suspects.contains(node) {
            Some(IneligibleReason::Unresponsive)
        } else {
            Filter::new(spec, data)?
                .ineligible_reason(row)
                .or_else(|| lacks(state, spec, task, node))
        };
        match reason {
            None => Ok(node.clone()),
            Some(reason) => Err(Unschedulable::RefusedByOwnNode(reason)),
        }
    }
}

/// Refuses a node that one of the named volumes has left. It may still have an outdated copy. Only a standalone
/// container may keep using the copy that a global service has there.
fn missing_volume(
    state: &State,
    spec: &ServiceSpec,
    data: &[Requirement],
    node: &NodeId,
) -> Option<IneligibleReason> {
    let is_standalone = matches!(spec.mode, ServiceMode::Standalone { .. });
    let has_left = |needed: &&Requirement| {
        let Data::Volume { name } = &needed.data else {
            return false;
        };
        let volume = state.volumes.get(name);
        !needed.nodes.contains(node)
            && volume.is_some_and(|it| !(is_standalone && it.copies.is_own_on(node)))
    };
    let data = data.iter().find(has_left)?.data.clone();
    Some(IneligibleReason::MissingData { data })
}

/// Holds a container back while a node that would give it a new copy of a volume is deleting an old one.
fn check_removed_volumes(
    state: &State,
    spec: &ServiceSpec,
    node: Option<&NodeId>,
) -> Result<(), Unschedulable> {
    let is_removed = |name: &&str| {
        let volume = state.volumes.get(*name);
        volume.is_some_and(|volume| {
            volume.removing
                || volume.node().is_none() && volume.copies.any(|kind| kind == CopyKind::Obsolete)
                || spec.mode.is_on_each_node()
                    && node.is_some_and(|node| volume.copies.is_obsolete_on(node))
        })
    };
    match spec.container.named_volumes().find(is_removed) {
        None => Ok(()),
        Some(volume) => Err(Unschedulable::VolumeBeingRemoved {
            volume: volume.to_owned(),
        }),
    }
}

/// Returns the container that a prepared one will replace, and that is stopped before the prepared
/// one starts.
fn predecessor<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Task>> {
    let is_prepared = task.desired == DesiredState::Ready;
    let mut tasks = state.service_tasks(&task.service);
    is_prepared
        .then(|| {
            tasks.rfind(|other| {
                other.slot == task.slot
                    && other.container != task.container
                    && holds_resources(other)
            })
        })
        .flatten()
}

/// Returns the resource that a prepared container lacks while its predecessors run: on its node, or
/// on all nodes if it has no node yet.
pub(super) fn missing_beside(
    state: &State,
    spec: &ServiceSpec,
    task: &Task,
    predecessors: &[Arc<Task>],
) -> Option<String> {
    let Some(node) = &task.node else {
        let is_pending = task.status.state == TaskState::Pending;
        return is_pending.then(|| task.status.reason.clone());
    };
    let mut capacity = NodeCapacity::of(state, state.nodes.get(node)?);
    capacity.release(state, task);
    // A stopping container uses its resources until it exits.
    let stopping = predecessors
        .iter()
        .filter(|task| task.node.as_ref() == Some(node) && !holds_resources(task));
    for predecessor in stopping {
        capacity.reserve(&state.claim(predecessor));
    }
    let reason = capacity.lacks(&Claim::of(&spec.container))?;
    Some(reason.explain())
}

/// Returns the resource that prevents every available node from running one more container of a
/// service.
pub fn missing_everywhere(state: &State, service: &Service) -> Option<String> {
    let claim = Claim::of(&service.spec.container);
    let available = (state.nodes.values()).filter(|node| {
        node.status == NodeStatus::Ready && node.availability == Availability::Active
    });
    let reasons: Option<Vec<IneligibleReason>> = available
        .map(|node| NodeCapacity::of(state, node).lacks(&claim))
        .collect();
    let first = reasons?.into_iter().next()?;
    Some(first.explain())
}

/// Returns the resource that a node lacks for a task.
///
/// A prepared container may use its predecessor's resources. Without a predecessor, as with
/// `create` and `docker create`, it only gets its ports when it is started.
fn lacks(
    state: &State,
    spec: &ServiceSpec,
    task: &Task,
    node: &NodeId,
) -> Option<IneligibleReason> {
    let mut claim = Claim::of(&spec.container);
    if claim.is_empty() {
        return None;
    }
    let mut capacity = NodeCapacity::of(state, state.nodes.get(node)?);
    capacity.release(state, task);
    if task.desired == DesiredState::Ready {
        match predecessor(state, task) {
            Some(predecessor) => capacity.release(state, predecessor),
            None if state
                .service_of(task)
                .is_some_and(|service| service.is_standalone()) =>
            {
                claim = claim.before_start();
            }
            None => claim.ports.clear(),
        }
    }
    capacity.lacks(&claim)
}

/// Returns the eligibility of each node for one more container of a service.
///
/// # Errors
///
/// Returns [`Unschedulable`] if no node can be eligible.
pub fn evaluate_nodes(
    state: &State,
    service: &Service,
) -> Result<Vec<(NodeId, Option<IneligibleReason>)>, Unschedulable> {
    check_removed_volumes(state, &service.spec, None)?;
    if state.nodes.is_empty() {
        return Err(Unschedulable::NoNodes);
    }
    let capacities = Capacities::of(state);
    let data = data::requirements(state, service, &service.spec, None)?;
    let filter = Filter::new(&service.spec, &data)?;
    let demand = Demand::of(state, &capacities, service, &service.spec);
    // The last task represents all future slots.
    let last = state.service_tasks(&service.id).next_back();
    let home = last
        .map(|task| affinity::home(state, service, &service.spec, task))
        .transpose()?
        .flatten();
    let tied_to = ties::of(state, service, &service.spec, None).and_then(|tie| tie.node);
    let answer = |(number, capacity): (usize, &NodeCapacity)| {
        let ineligible_reason = filter.ineligible_reason(&capacity.node);
        let apart = || {
            let home = home.as_ref().filter(|home| home.node != capacity.node.id)?;
            let container = home.container.clone();
            Some(IneligibleReason::ApartFromContainer { container })
        };
        let tied = || {
            let node = tied_to.as_ref().filter(|node| **node != capacity.node.id)?;
            let node = node_name(state, node);
            Some(IneligibleReason::TiedElsewhere { node })
        };
        (
            capacity.node.id.clone(),
            ineligible_reason
                .or_else(apart)
                .or_else(tied)
                .or_else(|| demand.full(capacity, number)),
        )
    };
    Ok(capacities.nodes.iter().enumerate().map(answer).collect())
}

/// Finds containers whose node is not eligible any more: it is drained or shutting down, or does not meet the constraints.
/// Containers that cannot run elsewhere are never displaced.
pub(super) struct Displaced<'a> {
    state: &'a State,
    service: &'a Service,
    /// Filters by version; empty for a service without constraints.
    filters: BTreeMap<u64, Option<Filter>>,
}

/// Returns the services that may have displaced containers even though they are settled.
pub(super) fn maybe_displaced(state: &State) -> BTreeSet<&ServiceId> {
    let on_unavailable = state
        .unavailable_nodes()
        .flat_map(|node| state.node_tasks(node))
        .map(|task| &task.service);
    state
        .constrained_services()
        .chain(data::host_paths::readers(state))
        .map(|service| &service.id)
        .chain(ties::joined_services(state).map(|service| &service.id))
        .chain(on_unavailable)
        .collect()
}

impl<'a> Displaced<'a> {
    pub(super) fn of(state: &'a State, service: &'a Service) -> Self {
        let mut filters = BTreeMap::new();
        if service.spec.constraints().next().is_some() {
            let versions = service
                .versions
                .iter()
                .map(|(version, spec)| (*version, spec));
            for (version, spec) in versions.chain([(service.version, &service.spec)]) {
                let filter = filters.entry(version);
                filter.or_insert_with(|| Filter::new(spec, &[]).ok());
            }
        }
        Self {
            state,
            service,
            filters,
        }
    }

    /// Returns the reason why a task must leave its node.
    pub(super) fn ineligible_reason(&self, task: &Task) -> Option<IneligibleReason> {
        if self.service.is_standalone() || self.has_finished(task) {
            return None;
        }
        let node = self.state.nodes.get(task.node.as_ref()?)?;
        let reason = if node.availability == Availability::Drain {
            IneligibleReason::Drained
        } else if node.health.is_shutting_down() && self.can_hand_over(task) {
            IneligibleReason::ShuttingDown
        } else if let Some(container) = self.left_behind(task) {
            return Some(IneligibleReason::ApartFromContainer { container });
        } else if let Some(data) =
            data::host_paths::written_elsewhere(self.state, self.service, task)
        {
            IneligibleReason::MissingData { data }
        } else if let Some(tie) = ties::of_task(self.state, self.service, task)
            && let Some(wanted) = tie.node.filter(|wanted| *wanted != node.id)
        {
            let node = node_name(self.state, &wanted);
            IneligibleReason::TiedElsewhere { node }
        } else {
            let own = self.filters.get(&task.version);
            let filter = own.or_else(|| self.filters.get(&self.service.version))?;
            filter.as_ref()?.unsuitable(node)?
        };
        (!nodes::is_bound(self.state, self.service, task)).then_some(reason)
    }

    /// Returns whether a job or a migration has exited for good. A replacement would run it again.
    pub(super) fn has_finished(&self, task: &Task) -> bool {
        matches!(task.status.state, TaskState::Complete | TaskState::Failed)
            && slot::must_not_repeat(self.state, task)
            && restart::is_final(self.state, task)
    }

    /// Returns whether a task can be handed over. A job or a migration is not moved, since that
    /// would run it a second time.
    fn can_hand_over(&self, task: &Task) -> bool {
        !self.service.is_job()
            && !slot::is_one_shot(self.state, self.service)
            && is_movable(self.state, self.service, task)
    }

    /// Returns the container that the task shares something with, if that container has moved to
    /// another node.
    fn left_behind(&self, task: &Task) -> Option<String> {
        if data::keeps_anonymous_volumes(self.service, task) {
            return None;
        }
        let spec = spec_of(self.state, task)?;
        let home = affinity::home(self.state, self.service, spec, task).ok()??;
        (Some(&home.node) != task.node.as_ref()).then_some(home.container)
    }
}

/// Returns whether a container has to leave its node under a different definition of its service.
pub fn must_move(state: &State, service: &Service, spec: &ServiceSpec, task: &Task) -> bool {
    let Some(node) = task.node.as_ref().and_then(|id| state.nodes.get(id)) else {
        return false;
    };
    violates_constraints(spec, node) && !nodes::has_local_state(state, service, task)
}

/// Returns the reason why a node cannot take over all of these containers, if their data comes along.
pub fn refusal_of_group(state: &State, tasks: &[Arc<Task>], node: &Arc<Node>) -> Option<String> {
    let mut capacity = NodeCapacity::of(state, node);
    for task in tasks {
        let Some(spec) = state.service_of(task).map(|service| &service.spec) else {
            continue;
        };
        let claim = Claim::of(&spec.container);
        let reason = match Filter::new(spec, &[]) {
            Ok(filter) => filter
                .ineligible_reason(node)
                .or_else(|| capacity.lacks(&claim)),
            Err(error) => return Some(error.to_string()),
        };
        if let Some(reason) = reason {
            return Some(reason.explain());
        }
        capacity.reserve(&claim);
        if is_at_maximum(state, spec, task, &node.id, tasks) {
            let max = spec.placement.max_replicas_per_node;
            return Some(format!("`max_replicas_per_node` of {} is {max}", spec.name));
        }
    }
    None
}

/// Returns whether the service's other slots, on the node or `arriving` there, reach `max_replicas_per_node`.
fn is_at_maximum(
    state: &State,
    spec: &ServiceSpec,
    task: &Task,
    node: &NodeId,
    arriving: &[Arc<Task>],
) -> bool {
    let max = spec.placement.max_replicas_per_node as usize;
    let present = state.node_tasks(node).filter(|it| holds_resources(it));
    let others =
        (present.chain(arriving)).filter(|it| it.service == task.service && it.slot != task.slot);
    max > 0 && BTreeSet::from_iter(others.map(|it| it.slot)).len() >= max
}

/// Returns whether a container could run on another node.
pub(super) fn is_movable(state: &State, service: &Service, task: &Task) -> bool {
    has_better_node(state, service, task, &AvoidedNodes::default())
}

/// Returns whether a container could run on another node that is not avoided.
pub(super) fn has_better_node(
    state: &State,
    service: &Service,
    task: &Task,
    avoided: &AvoidedNodes,
) -> bool {
    if nodes::is_bound(state, service, task) {
        return false;
    }
    let others = evaluate_nodes(state, service).unwrap_or_default();
    others.iter().any(|(node, ineligible_reason)| {
        let is_other = Some(node) != task.node.as_ref();
        is_other && ineligible_reason.is_none() && avoided.get(node).is_none()
    })
}

/// Places a single task, for tests.
///
/// # Errors
///
/// Returns [`Unschedulable`] with what each node lacks.
#[cfg(feature = "testing")]
pub fn place(state: &State, service: &Service, task: &Task) -> Result<NodeId, Unschedulable> {
    Placer::default().place(state, &mut Group::default(), &service.spec, task)
}
