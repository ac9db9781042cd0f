//! The node that a service must run on because of what it [takes from its host](wharfie_model::host_tie).
//!
//! ```text
//! app ── /run/postgresql ── db ◄── network_mode ── exporter        one group, on one node
//! ```
//!
//! Services that share a runtime directory, a namespace or volumes form a group. If one of them is tied to its host, the
//! group runs on the first of these nodes that its data and its constraints allow:
//!
//! 1. the node of a member that has anonymous volumes, or a `deploy.placement`;
//! 2. the node with a member's devices;
//! 3. the stack's [`home`] node;
//! 4. the node on which a member already runs.
//!
//! A tied container waits for that node as it would for its data. A service with a `deploy.placement` is never tied: its
//! author has said which nodes will do.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use wharfie_model::dependency::shared_with;
use wharfie_model::host_tie::HostTie;
use wharfie_model::id::NodeId;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{DesiredState, Task};

use super::place::violates_constraints;
use super::{data, home};
use crate::state::State;
use crate::state::specs::spec_of;

/// Why a service needs one node, and which.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tie {
    pub cause: HostTie,
    /// The member of the group that has the cause, unless it is the service itself.
    pub member: Option<String>,
    /// `None` until the first container has chosen a node.
    pub node: Option<NodeId>,
}

/// Completes the sentence "it runs on this node, because …".
impl fmt::Display for Tie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.member {
            None => write!(f, "it {}", self.cause),
            Some(member) => write!(f, "it must run next to {member}, which {}", self.cause),
        }
    }
}

/// A service, with the definition that counts.
type Member<'a> = (&'a Service, &'a ServiceSpec);

/// Returns the tie of a service's containers with this definition. A container that joins another one has none, because
/// it follows that one. Without a task, the result applies to any future container.
pub fn of(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: Option<&Task>,
) -> Option<Tie> {
    let stack = service.stack.as_deref()?;
    if spec.has_own_placement() || spec.container.shares_with_others() {
        return None;
    }
    if spec.container.host_tie().is_none() && !tied_joiners(state).any(|(of, _)| of == stack) {
        return None;
    }
    let members = group(state, stack, (service, spec));
    let (cause, owner) = (members.iter())
        .filter(|(_, spec)| !spec.has_own_placement())
        .find_map(|(_, spec)| Some((spec.container.host_tie()?, &spec.name)))?;
    Some(Tie {
        cause,
        member: (*owner != spec.name).then(|| owner.clone()),
        node: node(state, stack, &members, task),
    })
}

/// Returns the tie of an existing container. On a single host, there is no other node to keep it from.
pub fn of_task(state: &State, service: &Service, task: &Task) -> Option<Tie> {
    let spec = spec_of(state, task).filter(|_| state.nodes.len() > 1)?;
    of(state, service, spec, Some(task))
}

/// Returns the tie that keeps a container on its current node.
pub fn holding(state: &State, service: &Service, task: &Task) -> Option<Tie> {
    of_task(state, service, task).filter(|tie| tie.node.is_some() && tie.node == task.node)
}

/// Returns the services that may be tied only because another service joins them.
pub(super) fn joined_services(state: &State) -> impl Iterator<Item = &Service> {
    let groups = tied_joiners(state).flat_map(|(stack, joiner)| group(state, stack, joiner));
    groups.map(|(service, _)| service)
}

/// Returns the services that take something from their host and join another service, each after its stack.
fn tied_joiners(state: &State) -> impl Iterator<Item = (&str, Member<'_>)> {
    state.constrained_services().filter_map(|service| {
        let container = &service.spec.container;
        (container.shares_with_others() && container.host_tie().is_some())
            .then_some((service.stack.as_deref()?, (&**service, &*service.spec)))
    })
}

/// Returns the services that must share a node with `first`, beginning with that one.
fn group<'a>(state: &'a State, stack: &str, first: Member<'a>) -> Vec<Member<'a>> {
    let joins = |one: &ServiceSpec, other: &ServiceSpec| {
        one.container.shares_with_others()
            && (shared_with(one).into_iter()).any(|(_, name)| name == other.name)
    };
    let mut others: Vec<Member<'a>> = (state.stack_services(stack))
        .filter(|it| it.id != first.0.id && it.removal.is_none() && !it.is_on_each_node())
        .map(|it| (&**it, &*it.spec))
        .collect();
    let (mut members, mut visited) = (vec![first], 0);
    while let Some(&(_, own)) = members.get(visited) {
        members.extend(others.extract_if(.., |(_, other)| {
            joins(own, other)
                || joins(other, own)
                || own.container.shares_runtime_directory(&other.container)
        }));
        visited += 1;
    }
    members
}

/// Returns the node of a group's first member.
fn node(state: &State, stack: &str, members: &[Member<'_>], task: Option<&Task>) -> Option<NodeId> {
    let mut allowed: BTreeSet<&NodeId> = state.nodes.keys().collect();
    for (index, (service, spec)) in members.iter().enumerate() {
        let needed =
            data::remaining_requirements(state, service, spec, task.filter(|_| index == 0));
        let mut narrower = allowed.clone();
        narrower.retain(|id| {
            needed.iter().all(|data| data.nodes.contains(*id))
                && (state.nodes.get(*id)).is_some_and(|node| !violates_constraints(spec, node))
        });
        // If the members cannot agree, each one stays with its own data.
        if !narrower.is_empty() {
            allowed = narrower;
        }
    }
    let containers = || {
        members.iter().flat_map(|(service, spec)| {
            let tasks = state.service_tasks(&service.id).rev();
            let staying = tasks.filter(|task| task.desired <= DesiredState::Running);
            staying.map(move |task| (*service, *spec, task))
        })
    };
    let is_fixed = |(service, spec, task): &(&Service, &ServiceSpec, &Arc<Task>)| {
        spec.has_own_placement() || data::keeps_anonymous_volumes(service, task)
    };
    let device_nodes = &state.stacks.get(stack)?.device_nodes;
    let fixed = containers().filter(is_fixed);
    let mut preferred = (fixed.filter_map(|(.., task)| task.node.as_ref()))
        .chain((members.iter()).filter_map(|(_, spec)| device_nodes.get(&spec.name)))
        .chain(home::of(state, stack))
        .chain(containers().filter_map(|(.., task)| task.node.as_ref()));
    let only_allowed = || (allowed.first().copied()).filter(|_| allowed.len() < state.nodes.len());
    (preferred.find(|node| allowed.contains(node)))
        .or_else(only_allowed)
        .cloned()
}

/// Says on which node a service of a cluster has to run, and why: `runs on node1, because it uses the host's network`.
pub fn explain(state: &State, service: &Service) -> Option<String> {
    if state.nodes.len() <= 1 {
        return None;
    }
    if service.spec.needs_manager() {
        return Some("runs on a manager, because it mounts the engine's socket".to_owned());
    }
    let tie = of(state, service, &service.spec, None)?;
    Some(match tie.node.as_ref().and_then(|id| state.nodes.get(id)) {
        Some(node) => format!("runs on {}, because {tie}", node.name()),
        None => format!("stays on its first node, because {tie}"),
    })
}
