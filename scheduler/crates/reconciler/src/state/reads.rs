//! Records what a function reads from the state, and finds out which of that has changed.
//!
//! A pure function returns the same result until one of its [`Input`]s changes. Nobody lists the
//! inputs: the tables of a [`WatchedState`] record them.
//!
//! | part of the state | a change affects |
//! |---|---|
//! | a table or an index | the readers of the changed rows |
//! | a field that changes all the time | nobody: the watched state has its default instead |
//! | any other field | everybody |

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::{Arc, Mutex, PoisonError};

use wharfie_model::time::Timestamp;

use super::memo::Memo;
use super::{SharedMap, State};

/// The number of rows in [`Part::Head`].
pub(super) const HEAD_LEN: usize = 4;

/// A part of one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Input {
    table: u8,
    part: Part,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// A row or its absence, by the hash of its key. A collision only causes needless work.
    Row(u64),
    /// The first rows. A search that ends there does not depend on the others.
    Head,
    /// Which rows there are.
    Keys,
    All,
}

/// The differences from an earlier state.
#[derive(Debug, Default)]
pub struct Differences {
    pub inputs: Vec<Input>,
    /// Whether a field has changed whose readers are not recorded.
    pub affects_everybody: bool,
}

/// A state that records its reads.
pub struct WatchedState {
    state: State,
    log: Log,
}

/// The end of the log through which one table reports its reads.
#[derive(Clone)]
pub(super) struct Recorder {
    table: u8,
    log: Log,
}

/// The lock only keeps the state `Sync`.
type Log = Arc<Mutex<Vec<Input>>>;

/// Visits the fields of two states, always in the same order.
#[derive(Default)]
pub(super) struct Watcher {
    log: Log,
    tables: u8,
    differences: Differences,
}

impl State {
    /// Returns a copy that records its reads, and the differences from `before`.
    pub fn watch(&self, before: &Self) -> (WatchedState, Differences) {
        let mut watcher = Watcher::default();
        let state = Self {
            version: 0,
            at: Timestamp::default(),
            tasks_created: 0,
            unclean_stops: Arc::default(),
            address_cursors: Arc::default(),
            alerts: Arc::default(),
            repository: None,
            operations: Arc::default(),
            answers: Arc::default(),
            steady_since: watcher.field(&before.steady_since, &self.steady_since),
            cluster: watcher.field(&before.cluster, &self.cluster),
            removed_nodes: watcher.field(&before.removed_nodes, &self.removed_nodes),
            restored_at: watcher.field(&before.restored_at, &self.restored_at),
            restored_nodes: watcher.field(&before.restored_nodes, &self.restored_nodes),
            local_authority: watcher.field(&before.local_authority, &self.local_authority),
            ui_access: watcher.field(&before.ui_access, &self.ui_access),
            nodes: watcher.table(&before.nodes, &self.nodes),
            stacks: watcher.table(&before.stacks, &self.stacks),
            sources: watcher.table(&before.sources, &self.sources),
            variables: watcher.table(&before.variables, &self.variables),
            services: watcher.table(&before.services, &self.services),
            slots: watcher.table(&before.slots, &self.slots),
            tasks: watcher.table(&before.tasks, &self.tasks),
            task_histories: watcher.table(&before.task_histories, &self.task_histories),
            networks: watcher.table(&before.networks, &self.networks),
            volumes: watcher.table(&before.volumes, &self.volumes),
            data: watcher.table(&before.data, &self.data),
            secrets: watcher.table(&before.secrets, &self.secrets),
            configs: watcher.table(&before.configs, &self.configs),
            deployments: watcher.table(&before.deployments, &self.deployments),
            certificates: watcher.table(&before.certificates, &self.certificates),
            acme_accounts: watcher.table(&before.acme_accounts, &self.acme_accounts),
            plugins: watcher.table(&before.plugins, &self.plugins),
            index: self.index.watch(&before.index, &mut watcher),
            memo: Memo::off(),
        };
        let log = watcher.log;
        (WatchedState { state, log }, watcher.differences)
    }
}

impl WatchedState {
    /// Calls `read`, and returns its inputs in ascending order.
    pub fn inputs_of(&self, read: impl FnOnce(&State)) -> Vec<Input> {
        read(&self.state);
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        log.sort_unstable();
        log.dedup();
        log.drain(..).collect()
    }
}

impl Part {
    pub(super) fn row<K: Hash + ?Sized>(key: &K) -> Self {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        Self::Row(hasher.finish())
    }
}

impl Recorder {
    pub(super) fn record(&self, part: Part) {
        let table = self.table;
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        log.push(Input { table, part });
    }
}

impl Watcher {
    fn field<T: Clone + PartialEq>(&mut self, before: &T, after: &T) -> T {
        self.differences.affects_everybody |= before != after;
        after.clone()
    }

    pub(super) fn table<K: Ord + Hash, V: PartialEq>(
        &mut self,
        before: &SharedMap<K, V>,
        after: &SharedMap<K, V>,
    ) -> SharedMap<K, V> {
        let table = self.tables;
        self.tables += 1;
        let parts = changed_parts(before, after).into_iter();
        self.differences
            .inputs
            .extend(parts.map(|part| Input { table, part }));
        let log = self.log.clone();
        after.recorded(Recorder { table, log })
    }
}

fn changed_parts<K: Ord + Hash, V: PartialEq>(
    before: &SharedMap<K, V>,
    after: &SharedMap<K, V>,
) -> Vec<Part> {
    let keys = Vec::from_iter(after.changed_keys(before));
    let Some(first) = keys.first() else {
        return Vec::new();
    };
    let mut parts = Vec::from_iter(keys.iter().map(|key| Part::row(*key)));
    // The rows before the first change are the same in both.
    if after
        .keys()
        .nth(HEAD_LEN - 1)
        .is_none_or(|last| *first <= last)
    {
        parts.push(Part::Head);
    }
    if keys
        .iter()
        .any(|key| before.contains_key(*key) != after.contains_key(*key))
    {
        parts.push(Part::Keys);
    }
    parts.push(Part::All);
    parts
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Map = SharedMap<u8, u8>;

    /// Returns the result of a reader for `before`, and whether its inputs differ in `after`.
    fn run(before: &Map, after: &Map, read: impl Fn(&Map) -> String) -> (String, bool) {
        let mut watcher = Watcher::default();
        let result = read(&watcher.table(after, before));
        let log = watcher.log.lock().unwrap();
        let is_affected = log
            .iter()
            .any(|input| watcher.differences.inputs.contains(input));
        (result, is_affected)
    }

    proptest! {
        #[test]
        fn a_result_changes_only_with_an_input(
            rows in prop::collection::vec((0..80u8, 0..3u8), 0..120),
            changes in prop::collection::vec((0..80u8, prop::option::of(0..3u8)), 1..4),
            key in 0..80u8,
            steps in 0..8usize,
        ) {
            let before = Map::from_iter(rows);
            let mut after = before.clone();
            for (key, value) in changes {
                match value {
                    Some(value) => after.insert(key, value),
                    None => after.remove(&key),
                };
            }
            let readers: [&dyn Fn(&Map) -> String; 7] = [
                &|map| format!("{:?}", map.get(&key)),
                &|map| map.len().to_string(),
                &|map| map.is_empty().to_string(),
                &|map| format!("{:?}", map.keys().nth(steps)),
                &|map| format!("{:?}", map.iter().nth(steps)),
                &|map| format!("{:?}", map.values().rev().nth(steps)),
                &|map| format!("{map:?}"),
            ];
            for (number, read) in readers.into_iter().enumerate() {
                let (result, is_affected) = run(&before, &after, read);
                prop_assert!(is_affected || result == read(&after), "reader {}", number);
                let (result, is_affected) = run(&after, &before, read);
                prop_assert!(is_affected || result == read(&before), "reader {}", number);
            }
        }
    }

    #[test]
    fn a_reader_of_other_rows_is_not_affected() {
        let before = Map::from_iter((0..20).map(|key| (key, 0)));
        let mut after = before.clone();
        after.insert(10, 1);
        let read = |map: &Map| format!("{:?}", (map.get(&9), map.len(), map.values().next()));
        assert!(!run(&before, &after, read).1);
    }
}
