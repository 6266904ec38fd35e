//! Strategic merge patch: a merge patch that merges lists by key and has directives, whose names begin with `$`.

use std::collections::BTreeSet;
use std::mem;

use serde_json::{Map, Value};

use super::order::{Keyed, arrange, positions};
use crate::schema::Schema;
use crate::status::Status;

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const SET_ORDER: &str = "$setElementOrder/";
const DELETE_FROM_LIST: &str = "$deleteFromPrimitiveList/";

/// How often one list of a patch may name the same key. Each time costs a pass over the item.
const MAX_REPEATS: usize = 16;

type Members = Map<String, Value>;

/// `schema` is `None` below an unknown field, which the caller reports later.
pub(super) fn merge_map(schema: Option<Schema>, object: &mut Members, patch: &Members) -> Result<(), Status> {
    if let Some(directive) = patch.get(DIRECTIVE) {
        *object = match directive.as_str() {
            Some("replace") => plain_members(patch),
            Some("delete") => Members::new(),
            _ => return Err(unknown_directive(directive)),
        };
        return Ok(());
    }
    retain_keys(object, patch)?;
    let schema_of = |name: &str| schema.and_then(|schema| schema.field(name).or_else(|| schema.values()));
    for (name, change) in patch.iter().filter(|(name, _)| !is_directive(name)) {
        let order = patch.get(&format!("{SET_ORDER}{name}"));
        merge_member(schema_of(name), object.entry(name).or_insert(Value::Null), change, order)?;
    }
    for (directive, argument) in patch {
        if let Some(name) = directive.strip_prefix(SET_ORDER)
            && !patch.contains_key(name)
            && let Some(Value::Array(items)) = object.get_mut(name)
        {
            *items = merge_list(schema_of(name), mem::take(items), &[], Some(argument))?;
        }
        if let Some(name) = directive.strip_prefix(DELETE_FROM_LIST)
            && let Some(Value::Array(items)) = object.get_mut(name)
        {
            let unwanted: BTreeSet<_> = list_of(directive, argument)?.iter().map(Value::to_string).collect();
            items.retain(|item| !unwanted.contains(&item.to_string()));
        }
    }
    object.retain(|_, member| !member.is_null());
    Ok(())
}

fn merge_member(schema: Option<Schema>, old: &mut Value, change: &Value, order: Option<&Value>) -> Result<(), Status> {
    match (old, change) {
        (Value::Object(members), Value::Object(change)) if !schema.is_some_and(|schema| schema.patch_replaces()) => {
            merge_map(schema, members, change)?;
        }
        (Value::Array(items), Value::Array(changes)) if schema.is_some_and(|schema| schema.patch_merges()) => {
            *items = merge_list(schema, mem::take(items), changes, order)?;
        }
        (old, _) => *old = plain(change).unwrap_or_default(),
    }
    Ok(())
}

fn merge_list(
    schema: Option<Schema>,
    old: Vec<Value>,
    patch: &[Value],
    order: Option<&Value>,
) -> Result<Vec<Value>, Status> {
    let merge_key = schema.and_then(|schema| schema.merge_key());
    let old_length = old.len();
    let mut items = keyed(merge_key, old)?;
    let mut changes = Vec::new();
    let mut deleted = BTreeSet::new();
    for change in patch {
        match change.get(DIRECTIVE) {
            None => changes.push((key_of(merge_key, change)?, change.clone())),
            Some(directive) if directive == "delete" => {
                deleted.insert(key_of(merge_key, change)?);
            }
            Some(directive) if directive == "replace" => return Ok(patch.iter().filter_map(plain).collect()),
            Some(directive) => return Err(unknown_directive(directive)),
        }
    }
    items.retain(|(key, _)| !deleted.contains(key));
    let kept = positions(&items);
    merge_items(schema.and_then(|schema| schema.items()), &mut items, &changes)?;
    let Some(order) = order else { return Ok(arrange(items, &positions(&changes), &kept)) };

    let order = keyed(merge_key, list_of(SET_ORDER, order)?.to_vec())?;
    let mut rest = order.iter();
    if !order.is_empty() && !changes.iter().all(|(key, _)| rest.any(|(listed, _)| listed == key)) {
        return Err(Status::bad_request("the order of a list in the patch does not match its $setElementOrder"));
    }
    // For each deleted item, Kubernetes treats one new item as if it had been at the end of the old list.
    let old_order = positions(items.iter().take(old_length));
    Ok(arrange(items, &positions(&order), &old_order))
}

/// Merges each change into the first item with its key, or appends it.
fn merge_items(schema: Option<Schema>, items: &mut Vec<Keyed>, changes: &[Keyed]) -> Result<(), Status> {
    let mut indexes = positions(items.iter());
    let mut repeats = vec![0; items.len() + changes.len()];
    for (key, change) in changes {
        let index = *indexes.entry(key.clone()).or_insert(items.len());
        repeats[index] += 1;
        if repeats[index] > MAX_REPEATS {
            return Err(Status::bad_request(format!("the patch lists {key} more than {MAX_REPEATS} times")));
        }
        match items.get_mut(index) {
            Some((_, item)) => merge_member(schema, item, change, None)?,
            // As in Kubernetes, directives in a new item stay, and are then unknown fields.
            None => items.push((key.clone(), change.clone())),
        }
    }
    Ok(())
}

fn retain_keys(object: &mut Members, patch: &Members) -> Result<(), Status> {
    let Some(names) = patch.get(RETAIN_KEYS) else { return Ok(()) };
    let names: BTreeSet<_> = list_of(RETAIN_KEYS, names)?.iter().filter_map(Value::as_str).collect();
    let mut set = patch.iter().filter(|(name, change)| !is_directive(name) && !change.is_null());
    if let Some((name, _)) = set.find(|(name, _)| !names.contains(name.as_str())) {
        return Err(Status::bad_request(format!("the patch sets {name:?}, which its {RETAIN_KEYS} does not list")));
    }
    object.retain(|name, _| names.contains(name.as_str()));
    Ok(())
}

fn keyed(merge_key: Option<&str>, items: Vec<Value>) -> Result<Vec<Keyed>, Status> {
    items.into_iter().map(|item| Ok((key_of(merge_key, &item)?, item))).collect()
}

fn key_of(merge_key: Option<&str>, item: &Value) -> Result<String, Status> {
    let Some(name) = merge_key else { return Ok(item.to_string()) };
    let missing = || Status::bad_request(format!("an item of a list does not contain declared merge key: {name}"));
    item.get(name).map(Value::to_string).ok_or_else(missing)
}

/// The value of a patch that has nothing to merge with. As in Kubernetes, an object with `$patch` then has no effect.
fn plain(patch: &Value) -> Option<Value> {
    match patch {
        Value::Null => None,
        Value::Object(members) if members.contains_key(DIRECTIVE) => None,
        Value::Object(members) => Some(Value::Object(plain_members(members))),
        Value::Array(items) => Some(items.iter().filter_map(plain).collect()),
        scalar => Some(scalar.clone()),
    }
}

fn plain_members(patch: &Members) -> Members {
    let members = patch.iter().filter(|(name, _)| !is_directive(name));
    members.filter_map(|(name, member)| Some((name.clone(), plain(member)?))).collect()
}

fn is_directive(name: &str) -> bool {
    name == DIRECTIVE || name == RETAIN_KEYS || name.starts_with(SET_ORDER) || name.starts_with(DELETE_FROM_LIST)
}

fn list_of<'a>(directive: &str, argument: &'a Value) -> Result<&'a [Value], Status> {
    argument.as_array().map(Vec::as_slice).ok_or_else(|| Status::bad_request(format!("{directive} must be a list")))
}

fn unknown_directive(directive: &Value) -> Status {
    Status::bad_request(format!("unknown patch type: {directive}: use \"replace\" or \"delete\""))
}
