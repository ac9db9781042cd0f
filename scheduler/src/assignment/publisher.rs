//! Publishes node assignments, and finds the assignments that a state change affects.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::assignment::Assignment;
use wharfie_model::id::{NodeId, ServiceId};

use super::compare::Comparison;
use super::{AssignmentInputs, DirtyNodes, epoch};
use crate::assignment::ingress::{self, ChangedInputs, ServiceParts};
use crate::state::{SharedMap, State};

/// The current assignments of all nodes, built on demand. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct PublishedAssignments {
    source: AssignmentInputs,
    /// For each node, the state version in which its assignment last changed.
    generations: SharedMap<NodeId, u64>,
}

impl PublishedAssignments {
    /// Returns the epoch and generation of a node's assignment; see [`Assignment::number`].
    pub fn number(&self, node: &NodeId) -> Option<(u64, u64)> {
        let generation = self.generations.get(node)?;
        Some((epoch(&self.source.state), *generation))
    }

    /// Builds the assignment of a node.
    pub fn assignment(&self, node: &NodeId) -> Option<Arc<Assignment>> {
        let generation = self.generations.get(node)?;
        Some(Arc::new(self.source.assignment(node, *generation)))
    }
}

/// Keeps the published revision of the state, to compare it with the next one.
#[derive(Debug, Default)]
pub struct AssignmentPublisher {
    has_published: bool,
    published_assignments: PublishedAssignments,
    parts: ServiceParts,
}

impl AssignmentPublisher {
    pub fn assignments(&self) -> &PublishedAssignments {
        &self.published_assignments
    }

    /// Publishes a new state. Returns the nodes with a new assignment. `dirty` covers all changes since the
    /// last call.
    pub(crate) fn pending_updates(&mut self, state: &State, dirty: DirtyNodes) -> BTreeSet<NodeId> {
        let before = self.published_assignments.source.clone();
        let known = self.published_assignments.generations.clone();
        let mut updated = if self.has_published && !dirty.all {
            let updated = self.compare(state, &before, dirty);
            #[cfg(debug_assertions)]
            assert_none_missed(state, &before, &updated);
            updated
        } else {
            self.has_published = true;
            self.published_assignments.generations = SharedMap::new();
            self.read(state);
            state.nodes.keys().cloned().collect()
        };
        for node in &updated {
            let generations = &mut self.published_assignments.generations;
            generations.insert(node.clone(), state.version);
        }
        // An entry that only changes raft membership leaves the version unchanged. A node would not
        // acknowledge the same number twice.
        updated.retain(|node| known.get(node) != Some(&state.version));
        updated
    }

    fn compare(
        &mut self,
        state: &State,
        before: &AssignmentInputs,
        dirty: DirtyNodes,
    ) -> BTreeSet<NodeId> {
        let changed = if dirty.common {
            self.read(state);
            let generations = &mut self.published_assignments.generations;
            let is_removed = |id: &&NodeId| !state.nodes.contains_key(*id);
            for removed in before.state.nodes.keys().filter(is_removed) {
                generations.remove(removed);
            }
            ChangedInputs {
                networks: state.networks.keys().cloned().collect(),
                ingress_services: state.services.keys().cloned().collect(),
            }
        } else {
            self.update(state, &dirty)
        };
        let mut comparison = Comparison::new(before, &self.published_assignments.source);
        if dirty.common {
            comparison.common();
        }
        comparison.nodes(&dirty.nodes);
        comparison.node_addresses(&dirty.nodes);
        comparison.tasks(&dirty.tasks);
        comparison.services(dirty.rows.union(self.parts.joining()));
        comparison.ingress_services(&changed.ingress_services);
        comparison.networks(&self.parts, &changed.networks);
        comparison.into_changed()
    }

    fn read(&mut self, state: &State) {
        let (parts, shared) = ServiceParts::read(state);
        self.parts = parts;
        self.published_assignments.source = AssignmentInputs {
            state: state.clone(),
            shared,
        };
    }

    /// Re-reads the dirty parts of the state.
    fn update(&mut self, state: &State, dirty: &DirtyNodes) -> ChangedInputs {
        let source = &mut self.published_assignments.source;
        source.state = state.clone();
        if dirty.volumes {
            source.shared.volumes = Arc::new(ingress::volumes(state));
        }
        let mut services: BTreeSet<ServiceId> = &dirty.services | &dirty.rows;
        // The ingress network of a service may change with any of its networks.
        for network in &dirty.networks {
            services.extend(self.parts.on(network).cloned());
            let ingress_services = source.shared.ingress_services.iter();
            let on_network =
                ingress_services.filter(|(_, service)| service.networks().contains(network));
            services.extend(on_network.map(|(id, _)| id.clone()));
        }
        let shared = &mut source.shared;
        self.parts.update(shared, state, &services, &dirty.networks)
    }
}

/// Asserts that the assignments of all other nodes are unchanged.
#[cfg(debug_assertions)]
fn assert_none_missed(state: &State, before: &AssignmentInputs, updated: &BTreeSet<NodeId>) {
    let after = AssignmentInputs::read(state);
    for node in state.nodes.keys().filter(|id| !updated.contains(*id)) {
        let (old, new) = (before.assignment(node, 0), after.assignment(node, 0));
        assert!(old == new, "{node} was missed: {new:?} after {old:?}");
    }
}
