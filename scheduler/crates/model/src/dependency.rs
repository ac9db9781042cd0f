//! The order of a stack's services, and which services a command includes.
//!
//! ```text
//! web ──► api ──► db        start: cache, db · api · web
//!          └────► cache     stop:  web · api · cache, db
//! ```
//!
//! A service depends on the entries of its `depends_on`, and on every service whose namespaces or
//! volumes it shares.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use petgraph::algo::{tarjan_scc, toposort};
use petgraph::graph::{DiGraph, NodeIndex};
use serde::{Deserialize, Serialize};

use crate::container::{NamespaceMode, NetworkMode, Sibling};
use crate::service::{DEPENDS_ON_LABEL, ServiceSpec};
use crate::stack::Stack;

/// The services of one stack, with an edge from each to every service that it depends on.
#[derive(Clone, Debug, Default)]
pub struct DependencyGraph<'a> {
    graph: DiGraph<&'a str, ()>,
    /// Graph nodes in name order, the same order as in the graph.
    nodes: BTreeMap<&'a str, NodeIndex>,
}

/// Services that depend on each other, in order; the last one depends on the first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cycle(pub Vec<String>);

impl fmt::Display for Cycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for service in &self.0 {
            write!(f, "{service} → ")?;
        }
        f.write_str(self.0.first().map_or("", String::as_str))
    }
}

impl<'a> DependencyGraph<'a> {
    /// Builds the graph, omitting dependencies on services that are not in `specs`.
    pub fn new(specs: impl IntoIterator<Item = &'a ServiceSpec>) -> Self {
        let specs = specs.into_iter();
        Self::of_edges(specs.map(|spec| (spec.name.as_str(), dependencies_of(spec))))
    }

    /// Like [`Self::new`], but takes each service's name and the names of its dependencies.
    pub fn of_edges(
        services: impl Iterator<Item = (&'a str, impl IntoIterator<Item = &'a str>)>,
    ) -> Self {
        let services: BTreeMap<&str, _> = services.collect();
        let mut graph = DiGraph::new();
        let nodes: BTreeMap<&str, NodeIndex> = services
            .keys()
            .map(|name| (*name, graph.add_node(*name)))
            .collect();
        for (name, dependencies) in services {
            for dependency in dependencies {
                if let Some(dependency) = nodes.get(dependency) {
                    graph.add_edge(nodes[name], *dependency, ());
                }
            }
        }
        Self { graph, nodes }
    }

    /// The start order, which exists only without cycles. When each container starts is decided by its conditions,
    /// in `scheduler::reconcile::gate`.
    ///
    /// All services, each after its dependencies: first those without any, then those that depend on
    /// these only, and so on; by name among equals.
    ///
    /// # Errors
    ///
    /// Returns the shortest [`Cycle`] through the first service that is on one.
    pub fn start_order(&self) -> Result<Vec<&'a str>, Cycle> {
        let dependents_first = toposort(&self.graph, None).map_err(|_| self.shortest_cycle())?;
        let mut levels = vec![0; self.graph.node_count()];
        for node in dependents_first.into_iter().rev() {
            let dependencies = self.graph.neighbors(node);
            levels[node.index()] = dependencies
                .map(|dependency| levels[dependency.index()] + 1)
                .max()
                .unwrap_or(0);
        }
        let mut order: Vec<&str> = self.nodes.keys().copied().collect();
        order.sort_by_key(|name| levels[self.nodes[name].index()]);
        Ok(order)
    }

    /// Returns `names` along with their direct and transitive dependencies.
    pub fn with_dependencies<'b>(
        &self,
        names: impl IntoIterator<Item = &'b str>,
    ) -> BTreeSet<String> {
        let mut services = BTreeSet::new();
        let mut queue: Vec<&str> = names.into_iter().collect();
        while let Some(name) = queue.pop() {
            if services.insert(name.to_owned())
                && let Some(node) = self.nodes.get(name)
            {
                queue.extend(self.graph.neighbors(*node).map(|node| self.graph[node]));
            }
        }
        services
    }

    /// Searches breadth-first from the first service on a cycle back to itself.
    fn shortest_cycle(&self) -> Cycle {
        let is_cyclic = |component: &&Vec<NodeIndex>| {
            component.len() > 1 || self.graph.contains_edge(component[0], component[0])
        };
        let components = tarjan_scc(&self.graph);
        let on_cycles = components.iter().filter(is_cyclic).flatten();
        let Some(start) = on_cycles.min().copied() else {
            return Cycle(Vec::new());
        };
        let mut predecessors: BTreeMap<NodeIndex, NodeIndex> = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front() {
            if self.graph.contains_edge(node, start) {
                let path =
                    std::iter::successors(Some(node), |node| predecessors.get(node).copied());
                let mut names: Vec<String> = path.map(|node| self.graph[node].to_owned()).collect();
                names.reverse();
                return Cycle(names);
            }
            // Neighbors are returned newest edge first, so reverse them to visit names in order.
            let mut dependencies: Vec<NodeIndex> = self.graph.neighbors(node).collect();
            dependencies.reverse();
            for dependency in dependencies {
                if let Entry::Vacant(entry) = predecessors.entry(dependency) {
                    entry.insert(node);
                    queue.push_back(dependency);
                }
            }
        }
        Cycle(vec![self.graph[start].to_owned()])
    }
}

/// Returns the names of the services that a service depends on. They may not exist.
pub fn dependencies_of(spec: &ServiceSpec) -> BTreeSet<&str> {
    let shared = shared_with(spec).into_iter().map(|(_, service)| service);
    let declared = spec.depends_on.keys().map(String::as_str);
    declared.chain(shared).collect()
}

/// Returns the names of the services that stop after this one. A Docker Compose container records
/// them only in a label.
pub fn stopped_after(spec: &ServiceSpec) -> BTreeSet<&str> {
    let label = spec.container.labels.get(DEPENDS_ON_LABEL);
    let entries = label.into_iter().flat_map(|label| label.split(','));
    let labelled = entries.filter_map(|entry| Some(entry.split_once(':')?.0));
    let mut names = dependencies_of(spec);
    names.extend(labelled.filter(|name| *name != spec.name));
    names
}

/// Returns the namespaces and volumes that a service shares with other services, as pairs of kind
/// and service.
pub fn shared_with(spec: &ServiceSpec) -> Vec<(&'static str, &str)> {
    let container = &spec.container;
    let mut shared = Vec::new();
    if let NetworkMode::Service(name) = &container.network {
        shared.push(("network", name.as_str()));
    }
    for (kind, mode) in [("pid", &container.pid), ("ipc", &container.ipc)] {
        if let NamespaceMode::Service(name) = mode {
            shared.push((kind, name.as_str()));
        }
    }
    for from in &container.volumes_from {
        if let Sibling::Service(name) = &from.container {
            shared.push(("volumes", name.as_str()));
        }
    }
    shared
}

/// How a command handles the dependencies of the services that it names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Dependencies {
    #[default]
    Include,
    /// `--no-deps`: neither started nor waited for.
    Ignore,
}

impl Dependencies {
    /// Returns the services of a stack that a command with these names applies to, or all services
    /// if no names are given.
    ///
    /// A service's `pre_start` steps are part of it, and are always included. The node checks and
    /// pulls exactly the services that the control plane deploys, since both use this function.
    pub fn select(self, stack: &Stack, names: &[String]) -> BTreeSet<String> {
        if names.is_empty() {
            return stack.services.keys().cloned().collect();
        }
        let mut selected = BTreeSet::new();
        let mut queue: Vec<&str> = names.iter().map(String::as_str).collect();
        while let Some(name) = queue.pop() {
            let Some(spec) = stack.services.get(name) else {
                continue;
            };
            if !selected.insert(name.to_owned()) {
                continue;
            }
            let steps = stack.services.values();
            queue.extend(
                steps
                    .filter(|step| crate::pre_start::is_step_of(step, name))
                    .map(|step| step.name.as_str()),
            );
            if self == Self::Include {
                queue.extend(dependencies_of(spec));
            }
        }
        selected
    }
}

#[cfg(test)]
mod tests;
