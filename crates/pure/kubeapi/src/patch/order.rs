//! Orders the items of a list after a strategic merge patch. The order matters, because an environment variable can
//! refer only to earlier variables.

use std::collections::BTreeMap;

use serde_json::Value;

/// An item of a list, after its merge key as JSON text.
pub(super) type Keyed = (String, Value);

/// The index at which each key first occurs.
pub(super) type Positions = BTreeMap<String, usize>;

pub(super) fn positions<'a>(items: impl IntoIterator<Item = &'a Keyed>) -> Positions {
    let mut positions = Positions::new();
    for (index, (key, _)) in items.into_iter().enumerate() {
        positions.entry(key.clone()).or_insert(index);
    }
    positions
}

/// Sorts the items that `wanted` names. Each other item goes before the first of these that it preceded in `old`.
pub(super) fn arrange(items: Vec<Keyed>, wanted: &Positions, old: &Positions) -> Vec<Value> {
    let (mut named, mut others): (Vec<_>, Vec<_>) = items.into_iter().partition(|(key, _)| wanted.contains_key(key));
    named.sort_by_key(|(key, _)| wanted.get(key));
    others.sort_by_key(|(key, _)| old.get(key));
    let mut others = others.into_iter().peekable();
    let mut arranged = Vec::new();
    for (key, item) in named {
        while let Some((_, other)) = others.next_if(|(other, _)| old.get(other) < old.get(&key)) {
            arranged.push(other);
        }
        arranged.push(item);
    }
    arranged.extend(others.map(|(_, item)| item));
    arranged
}
