//! Publishes node assignments, and finds those that a new state changes.
//!
//! It remembers [what each part has read](crate::state::reads), so a change costs in proportion to
//! the parts that depend on it. Debug builds compare the result with building everything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::assignment::Assignment;
use wharfie_model::id::NodeId;

use super::builder::{PartBuilder, Round, Subject};
use super::parts::AssignmentInputs;
use crate::state::reads::Input;
use crate::state::{SharedMap, State};

/// The current assignments of all nodes, assembled on demand. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct PublishedAssignments {
    inputs: AssignmentInputs,
    /// For each node, the state version in which its assignment last changed.
    generations: SharedMap<NodeId, u64>,
}

impl PublishedAssignments {
    /// Returns the epoch and generation of a node's assignment; see [`Assignment::number`].
    pub fn number(&self, node: &NodeId) -> Option<(u64, u64)> {
        let generation = self.generations.get(node)?;
        Some((self.inputs.cluster.epoch, *generation))
    }

    /// Assembles the assignment of a node.
    pub fn assignment(&self, node: &NodeId) -> Option<Arc<Assignment>> {
        let generation = self.generations.get(node)?;
        Some(Arc::new(self.inputs.assignment(node, *generation)))
    }
}

/// Keeps the published revision of the state, to compare it with the next one.
#[derive(Debug, Default)]
pub struct AssignmentPublisher {
    state: State,
    published: PublishedAssignments,
    builder: PartBuilder,
    dependencies: Dependencies,
}

/// What the parts of each subject have read, in both directions.
#[derive(Debug, Default)]
struct Dependencies {
    inputs: BTreeMap<Subject, Vec<Input>>,
    readers: BTreeSet<(Input, Subject)>,
}

impl AssignmentPublisher {
    pub fn assignments(&self) -> &PublishedAssignments {
        &self.published
    }

    /// Publishes a state. Returns the nodes with a new assignment.
    pub(crate) fn publish(&mut self, state: &State) -> BTreeSet<NodeId> {
        let (round, _) = self.rebuild(state);
        let (updated, removed): (BTreeSet<_>, BTreeSet<_>) = self
            .builder
            .recipients(state, round)
            .into_iter()
            .partition(|node| state.nodes.contains_key(node));
        #[cfg(debug_assertions)]
        self.assert_none_missed(state, &updated);
        for node in &removed {
            self.published.generations.remove(node);
        }
        for node in &updated {
            self.published
                .generations
                .insert(node.clone(), state.version);
        }
        self.published.inputs = self.builder.inputs.clone();
        updated
    }

    /// Builds the parts that have read something that has changed. Also returns their subjects.
    pub(super) fn rebuild(&mut self, state: &State) -> (Round, Vec<Subject>) {
        let (watched, differences) = state.watch(&self.state);
        let mut round = Round::of(Subject::of_changed_rows(state, &self.state));
        if differences.affects_everybody || self.dependencies.inputs.is_empty() {
            round.due.extend(Subject::all(state));
        }
        for input in differences.inputs {
            round
                .due
                .extend(self.dependencies.readers_of(input).cloned());
        }
        let mut built = Vec::new();
        while let Some(subject) = round.due.pop_first() {
            let inputs = watched.inputs_of(|state| self.builder.build(state, &subject, &mut round));
            self.dependencies
                .set(&subject, subject.exists(state).then_some(inputs));
            built.push(subject);
        }
        self.state = state.clone();
        (round, built)
    }

    /// Asserts that building everything gives the same parts, and changes no other assignment.
    #[cfg(debug_assertions)]
    fn assert_none_missed(&self, state: &State, updated: &BTreeSet<NodeId>) {
        let (before, kept, after) = (
            &self.published.inputs,
            &self.builder.inputs,
            AssignmentInputs::read(state),
        );
        assert!(
            *kept == after,
            "a part is outdated: {kept:?} instead of {after:?}"
        );
        for node in state.nodes.keys().filter(|id| !updated.contains(*id)) {
            let (old, new) = (before.assignment(node, 0), after.assignment(node, 0));
            assert!(old == new, "{node} was missed: {new:?} after {old:?}");
        }
    }
}

impl Dependencies {
    fn readers_of(&self, input: Input) -> impl Iterator<Item = &Subject> {
        // `Cluster` is the smallest subject.
        let pairs = self.readers.range((input, Subject::Cluster)..);
        pairs.map_while(move |(other, subject)| (*other == input).then_some(subject))
    }

    /// `inputs` is `None` for a subject that no longer exists.
    fn set(&mut self, subject: &Subject, inputs: Option<Vec<Input>>) {
        if self.inputs.get(subject) == inputs.as_ref() {
            return;
        }
        let (old, new) = (
            self.inputs.remove(subject).unwrap_or_default(),
            inputs.as_deref().unwrap_or_default(),
        );
        for input in old.iter().filter(|input| new.binary_search(input).is_err()) {
            self.readers.remove(&(*input, subject.clone()));
        }
        for input in new.iter().filter(|input| old.binary_search(input).is_err()) {
            self.readers.insert((*input, subject.clone()));
        }
        self.inputs
            .extend(inputs.map(|inputs| (subject.clone(), inputs)));
    }
}
