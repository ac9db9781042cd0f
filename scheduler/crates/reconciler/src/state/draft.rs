//! A decision in progress: its changes, and the state with those changes applied.
//!
//! Commands and passes work on the same draft in sequence, so each sees the changes of the previous
//! ones. The draft also generates identifiers.

use std::collections::BTreeSet;
use std::sync::Arc;

use indexmap::IndexMap;
use wharfie_model::id::{ContainerId, NetworkId, NodeId, ServiceId, TaskId};
use wharfie_model::rollout::PhaseStart;
use wharfie_model::sha256::Sha256;
use wharfie_model::time::Timestamp;

use super::load::LoadHistory;
use super::{Change, State};

/// The future state, and the changes that lead to it.
#[derive(Debug)]
pub struct Draft<'a> {
    state: State,
    changes: Vec<Change>,
    ids: &'a mut IdGenerator,
    pub now: Timestamp,
    suspects: BTreeSet<NodeId>,
    voters: Voters,
    load: Arc<LoadHistory>,
}

/// Raft ids of the voters, and of the members that are reachable.
#[derive(Clone, Debug, Default)]
pub struct Voters {
    pub all: BTreeSet<u64>,
    pub reachable: BTreeSet<u64>,
}

impl<'a> Draft<'a> {
    pub fn new(state: &State, ids: &'a mut IdGenerator, now: Timestamp) -> Self {
        Self {
            state: state.clone(),
            changes: Vec::new(),
            ids,
            now,
            suspects: BTreeSet::new(),
            voters: Voters::default(),
            load: Arc::default(),
        }
    }

    /// Sets the nodes whose heartbeats are late: they get no new tasks.
    #[must_use]
    pub fn with_suspects(mut self, suspects: BTreeSet<NodeId>) -> Self {
        self.suspects = suspects;
        self
    }

    /// Sets the current voters.
    #[must_use]
    pub fn with_voters(mut self, voters: Voters) -> Self {
        self.voters = voters;
        self
    }

    /// Sets the load reports that this leader has received.
    #[must_use]
    pub fn with_load(mut self, load: Arc<LoadHistory>) -> Self {
        self.load = load;
        self
    }

    pub fn load(&self) -> &LoadHistory {
        &self.load
    }

    pub fn voters(&self) -> &Voters {
        &self.voters
    }

    pub fn suspects(&self) -> &BTreeSet<NodeId> {
        &self.suspects
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    pub fn push(&mut self, change: Change) {
        self.state.apply_change(&change);
        self.changes.push(change);
    }

    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns the number of changes so far.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the changes and the resulting state.
    pub fn into_parts(self) -> (Vec<Change>, State) {
        let state = self.state.clone();
        (self.into_changes(), state)
    }

    /// Keeps only the last version of a row that was written several times.
    pub fn into_changes(self) -> Vec<Change> {
        let mut last_rows: IndexMap<TaskId, usize> = IndexMap::new();
        for (number, change) in self.changes.iter().enumerate() {
            if let Change::SetTask(row) = change {
                last_rows.insert(row.id.clone(), number);
            }
        }
        // A removed task can be created again: only rows after the last removal are compared.
        let removes =
            |change: &Change| matches!(change, Change::RemoveTask(_) | Change::ForgetContainer(_));
        let start = self
            .changes
            .iter()
            .rposition(removes)
            .map_or(0, |last| last + 1);
        let is_obsolete = |number: usize, change: &Change| {
            let task = match change {
                Change::SetTask(row) => &row.id,
                Change::Observe(id, _) | Change::Desire(id, ..) => id,
                _ => return false,
            };
            number >= start && last_rows.get(task).is_some_and(|last| number < *last)
        };
        let changes = self.changes.into_iter().enumerate();
        changes
            .filter(|(number, change)| !is_obsolete(*number, change))
            .map(|(_, change)| change)
            .collect()
    }

    /// Creates a savepoint for [`Draft::rewind`].
    pub fn mark(&self) -> Mark {
        Mark {
            state: self.state.clone(),
            changes: self.changes.len(),
        }
    }

    /// Undoes every change since the savepoint.
    pub fn rewind(&mut self, mark: Mark) {
        self.state = mark.state;
        self.changes.truncate(mark.changes);
    }

    /// Marks all services as unsettled, so that the passes look at each of them.
    #[cfg(debug_assertions)]
    pub(crate) fn mark_all_unsettled(&mut self) {
        self.state.mark_all_unsettled();
    }

    /// Returns the start of a rollout phase that begins with this decision.
    pub fn phase_start(&self) -> PhaseStart {
        PhaseStart {
            at: self.now,
            tasks_before: self.state.tasks_created,
        }
    }

    /// Generates a task id. It starts with the number of tasks, so ids sort in creation order.
    pub(crate) fn task_id(&mut self) -> TaskId {
        let number = self.state.tasks_created + 1;
        let chance = self.ids.hex();
        TaskId::new(format!("{number:010x}{}", &chance[..15]))
    }

    pub fn container_id(&mut self) -> ContainerId {
        ContainerId::new(self.ids.hex())
    }

    pub fn network_id(&mut self) -> NetworkId {
        NetworkId::new(self.ids.hex())
    }

    /// Generates a service id. Ids sort in creation order, even within one decision.
    pub fn service_id(&mut self) -> ServiceId {
        let chance = self.ids.hex();
        let (version, made) = (self.state.version, self.ids.made & 0xffff);
        ServiceId::new(format!("{version:08x}{made:04x}{}", &chance[..13]))
    }

    /// Generates a two-word name, like Docker's generated container names.
    pub fn container_name(&mut self) -> String {
        let chance = self.ids.bytes();
        let pick = |words: &[&'static str], byte: u8| words[usize::from(byte) % words.len()];
        format!(
            "{}_{}{:02x}",
            pick(&ADJECTIVES, chance[0]),
            pick(&NOUNS, chance[1]),
            chance[2]
        )
    }
}

/// Returns whether the name has the form that [`Draft::container_name`] generates.
pub(crate) fn is_generated_container_name(name: &str) -> bool {
    name.split_once('_').is_some_and(|(adjective, rest)| {
        let digits = NOUNS.iter().find_map(|noun| rest.strip_prefix(noun));
        ADJECTIVES.contains(&adjective) && digits.is_some_and(|digits| digits.len() == 2)
    })
}

/// See [`Draft::mark`].
#[derive(Debug)]
pub struct Mark {
    state: State,
    changes: usize,
}

/// Derives identifiers from a seed: equal seeds give equal identifiers.
#[derive(Clone, Debug)]
pub struct IdGenerator {
    seed: [u8; 32],
    made: u64,
}

impl IdGenerator {
    pub fn new(seed: [u8; 32]) -> Self {
        Self { seed, made: 0 }
    }

    fn bytes(&mut self) -> [u8; 32] {
        self.made += 1;
        let mut hash = Sha256::new();
        hash.update(self.seed);
        hash.update(self.made.to_le_bytes());
        hash.finalize()
    }

    /// Generates 64 lowercase hex digits.
    fn hex(&mut self) -> String {
        let halves = self
            .bytes()
            .into_iter()
            .flat_map(|byte| [byte >> 4, byte & 15]);
        halves
            .map(|half| char::from(DIGITS[usize::from(half)]))
            .collect()
    }
}

const DIGITS: [u8; 16] = *b"0123456789abcdef";

const ADJECTIVES: [&str; 16] = [
    "amber", "brisk", "calm", "deft", "eager", "fair", "glad", "keen", "lively", "merry", "neat",
    "proud", "quick", "steady", "trim", "warm",
];

const NOUNS: [&str; 16] = [
    "anchor", "beacon", "buoy", "crane", "dock", "ferry", "harbor", "jetty", "keel", "lantern",
    "mast", "pier", "quay", "rudder", "sail", "tide",
];
