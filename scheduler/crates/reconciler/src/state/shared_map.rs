//! A persistent ordered map (`imbl`) that can [record what is read](super::reads) from it.
//!
//! Cloning is cheap, since both copies share everything that neither has changed.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::Hash;
use std::ops::Index;
use std::ops::RangeInclusive;

use imbl::OrdMap;
use imbl::ordmap::{self, DiffItem};
use imbl::shared_ptr::DefaultSharedPtr;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::reads::{HEAD_LEN, Part, Recorder};

pub struct SharedMap<K, V> {
    /// Only [`Self::read`] may return its contents.
    map: OrdMap<K, V>,
    recorder: Option<Recorder>,
}

/// The entries of a map, in key order.
pub struct Iter<'a, K, V> {
    map: &'a SharedMap<K, V>,
    entries: ordmap::Iter<'a, K, V, DefaultSharedPtr>,
    steps: usize,
}

impl<K, V> SharedMap<K, V> {
    pub fn new() -> Self {
        Self {
            map: OrdMap::new(),
            recorder: None,
        }
    }

    pub fn len(&self) -> usize {
        self.read(|| Part::Keys).len()
    }

    pub fn is_empty(&self) -> bool {
        self.read(|| Part::Head).is_empty()
    }

    /// Returns whether both are clones of the same map and neither has changed since. `false` does
    /// not imply that they differ.
    pub fn is_same(&self, other: &Self) -> bool {
        self.read(|| Part::All).ptr_eq(other.read(|| Part::All))
    }

    /// Returns a clone that reports its reads.
    pub(super) fn recorded(&self, recorder: Recorder) -> Self {
        Self {
            map: self.map.clone(),
            recorder: Some(recorder),
        }
    }

    fn read(&self, part: impl FnOnce() -> Part) -> &OrdMap<K, V> {
        if let Some(recorder) = &self.recorder {
            recorder.record(part());
        }
        &self.map
    }
}

impl<K: Ord, V> SharedMap<K, V> {
    pub fn get<Q: Ord + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.read(|| Part::row(key)).get(key)
    }

    pub fn contains_key<Q: Ord + Hash + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter {
            map: self,
            entries: self.read(|| Part::Head).iter(),
            steps: 0,
        }
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.read(|| Part::Keys).iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// Returns the values whose keys are in a range, in key order.
    pub fn range(
        &self,
        keys: RangeInclusive<K>,
    ) -> impl DoubleEndedIterator<Item = &V> + use<'_, K, V> {
        self.read(|| Part::All).range(keys).map(|(_, value)| value)
    }

    pub fn last(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }
}

impl<K: Ord, V: PartialEq> SharedMap<K, V> {
    /// Returns the entries that `other` lacks or has with a different value, in key order. For two
    /// versions of a map, the cost is proportional to their difference, not to their size.
    pub fn unshared<'a>(&'a self, other: &Self) -> Vec<(&'a K, &'a V)> {
        let differences = other.read(|| Part::All).diff(self.read(|| Part::All));
        let own = differences.filter_map(|difference| match difference {
            DiffItem::Add(key, value) => Some((key, value)),
            DiffItem::Update { new, .. } => Some(new),
            DiffItem::Remove(..) => None,
        });
        own.collect()
    }

    /// Returns the keys that were added, removed or given another value since `before`.
    pub fn changed_keys<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a K> {
        let differences = before.read(|| Part::All).diff(self.read(|| Part::All));
        differences.map(|difference| match difference {
            DiffItem::Add(key, _)
            | DiffItem::Update { new: (key, _), .. }
            | DiffItem::Remove(key, _) => key,
        })
    }
}

impl<K: Ord + Hash + Clone, V: Clone> SharedMap<K, V> {
    /// Inserts an entry and returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.read(|| Part::row(&key));
        self.map.insert(key, value)
    }

    pub fn get_mut<Q: Ord + Hash + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        // Looking up a missing key must not cause a copy.
        self.get(key)?;
        self.map.get_mut(key)
    }

    /// Returns the value for a key, inserting the default if it is missing.
    pub fn get_or_default(&mut self, key: &K) -> &mut V
    where
        V: Default,
    {
        self.read(|| Part::row(key));
        self.map.entry(key.clone()).or_default()
    }

    /// Removes an entry and returns its value.
    pub fn remove<Q: Ord + Hash + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        // Removing a missing key must not cause a copy.
        self.get(key)?;
        self.map.remove(key)
    }
}

impl<'a, K: Ord, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.steps == HEAD_LEN {
            self.map.read(|| Part::All);
        }
        self.steps += 1;
        self.entries.next()
    }

    // No `size_hint`, which would read the number of keys.
}

impl<K: Ord, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.steps <= HEAD_LEN {
            self.map.read(|| Part::All);
            self.steps = HEAD_LEN + 1;
        }
        self.entries.next_back()
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self {
            entries: self.entries.clone(),
            ..*self
        }
    }
}

impl<K, V> Clone for SharedMap<K, V> {
    fn clone(&self) -> Self {
        Self {
            map: self.map.clone(),
            recorder: self.recorder.clone(),
        }
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.read(|| Part::All) == other.read(|| Part::All)
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// As with a `BTreeMap`, the key must exist.
impl<K: Ord + Borrow<Q>, V, Q: Ord + Hash + ?Sized> Index<&Q> for SharedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("no entry found for key")
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a SharedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K: Ord + Clone, V: Clone> Extend<(K, V)> for SharedMap<K, V> {
    fn extend<T: IntoIterator<Item = (K, V)>>(&mut self, entries: T) {
        self.map.extend(entries);
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<T: IntoIterator<Item = (K, V)>>(entries: T) -> Self {
        Self {
            map: entries.into_iter().collect(),
            recorder: None,
        }
    }
}

impl<K: Ord + Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.read(|| Part::All))
    }
}

impl<'de, K, V> Deserialize<'de> for SharedMap<K, V>
where
    K: Deserialize<'de> + Ord + Clone,
    V: Deserialize<'de> + Clone,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<K, V>::deserialize(deserializer).map(Self::from_iter)
    }
}
