//! The merge step of server-side apply: merges a client's configuration into the live object, and removes the fields
//! that the client has dropped since its last apply.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::Value;

use super::field_set::FieldSet;
use super::parts::{Part, by_step};

pub(super) fn merge(live: &Part<'_>, config: &Part<'_>) -> Value {
    let live_parts = live.parts();
    if live_parts.is_empty() {
        return config.value.clone();
    }
    let config_parts = config.parts();
    let existing = by_step(Some(live));
    let applied: BTreeMap<_, _> = config_parts.iter().map(|part| (&part.step, part)).collect();
    let ordered = if live.value.is_array() {
        interleave(&live_parts, &config_parts)
    } else {
        live_parts.iter().chain(config_parts.iter().filter(|part| !existing.contains_key(&part.step))).collect()
    };
    let merged = |part: &Part<'_>| match (existing.get(&part.step).map(Vec::as_slice), applied.get(&part.step)) {
        (Some([live]), Some(config)) => merge(live, config),
        _ => part.value.clone(),
    };
    live.rebuild(ordered.into_iter().map(|part| (part.step.clone(), merged(part))).collect())
}

/// Orders a list as the configuration does. Items that it lacks stay behind the item that they followed.
fn interleave<'a, 'v>(live: &'a [Part<'v>], config: &'a [Part<'v>]) -> Vec<&'a Part<'v>> {
    let [existing, applied] = [live, config].map(|parts| BTreeSet::from_iter(parts.iter().map(|part| &part.step)));
    let mut shared: VecDeque<_> = config.iter().map(|part| &part.step).filter(|step| existing.contains(step)).collect();
    let mut unplaced = config.iter();
    let mut ordered = Vec::new();
    for part in live {
        if !applied.contains(&part.step) {
            ordered.push(part);
        } else if shared.front() == Some(&&part.step) {
            shared.pop_front();
            for next in unplaced.by_ref() {
                ordered.push(next);
                if next.step == part.step {
                    break;
                }
            }
        }
    }
    ordered.extend(unplaced);
    ordered
}

/// Removes the fields of the client's `last` configuration that are no longer `owned` by anybody.
pub(super) fn prune(whole: &Part<'_>, last: &FieldSet, owned: Option<&FieldSet>) -> Value {
    let parts = whole.parts();
    if parts.is_empty() {
        return whole.value.clone();
    }
    let mut kept = Vec::new();
    for part in parts {
        // A struct goes with its last owned field, and takes its defaults along.
        let covers = |fields: &FieldSet| fields.is_member || part.is_field;
        let owned = owned.and_then(|owned| owned.children.get(&part.step));
        let value = match last.children.get(&part.step) {
            None => part.value.clone(),
            Some(last) if covers(last) && !owned.is_some_and(covers) => continue,
            Some(last) => prune(&part, last, owned),
        };
        kept.push((part.step, value));
    }
    // An applied `{}` stays, because it can switch something on, as `tls: {}` does.
    let is_applied_empty = whole.value.is_object() && owned.is_some_and(|owned| owned.is_member);
    if kept.is_empty() && !is_applied_empty { Value::Null } else { whole.rebuild(kept) }
}
