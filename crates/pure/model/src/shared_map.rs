//! A sorted map whose copies share their memory. A copy costs next to nothing, and a comparison of two copies takes
//! time only for their differences.

use std::collections::BTreeMap;

pub use imbl::OrdMap as SharedMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Returns, in order, each key whose value differs, with the old and the new value.
pub fn differences<'a, K: Ord, V: PartialEq>(
    old: &'a SharedMap<K, V>,
    new: &'a SharedMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    old.diff(new).map(|item| match item {
        DiffItem::Add(key, new) => (key, None, Some(new)),
        DiffItem::Update { old: (key, old), new: (_, new) } => (key, Some(old), Some(new)),
        DiffItem::Remove(key, old) => (key, Some(old), None),
    })
}

/// Inserts or removes. A map that has this value already goes on sharing its memory.
pub fn set<K: Ord + Clone, V: PartialEq + Clone>(map: &mut SharedMap<K, V>, key: K, value: Option<V>) {
    if map.get(&key) != value.as_ref() {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}

/// The result shares its memory with the largest of the maps.
pub fn union<'a, K: Ord + Clone + 'a, V: PartialEq + Clone + 'a>(
    maps: impl Iterator<Item = &'a SharedMap<K, V>>,
) -> SharedMap<K, V> {
    let mut maps = Vec::from_iter(maps);
    maps.sort_by_key(|map| map.len());
    let mut all = maps.pop().cloned().unwrap_or_else(SharedMap::new);
    maps.into_iter().flatten().for_each(|(key, value)| set(&mut all, key.clone(), Some(value.clone())));
    all
}

pub(crate) fn serialize<K: Ord + Serialize, V: Serialize, S: Serializer>(
    map: &SharedMap<K, V>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(map)
}

/// imbl's own would reserve as much memory as damaged input claims to need.
pub(crate) fn deserialize<'de, K, V, D>(deserializer: D) -> Result<SharedMap<K, V>, D::Error>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
    D: Deserializer<'de>,
{
    BTreeMap::<K, V>::deserialize(deserializer).map(SharedMap::from_iter)
}
