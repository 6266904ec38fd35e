//! Merges one Compose document over another, for override files and for `extends`. `unique.rs` then drops duplicates.

use std::collections::{BTreeMap, BTreeSet};

use crate::expand::expand_form;
use crate::problem::Problem;
use crate::reader::Reader;
use crate::schema::check::wrong_kind;
use crate::schema::{Duplicates, Form, LIST, MAPPING, Pairs, Shape, kind_of};
use crate::tree::{Map, Node, Tag, Value};

/// The places of a document that have `!reset` or `!override`. Both remove what earlier files have there.
#[derive(Default)]
pub(crate) struct Resets {
    is_here: bool,
    below: BTreeMap<String, Resets>,
}

impl Resets {
    /// Finds the tags in `node`, and removes the values that have `!reset`.
    pub(crate) fn take_from(node: &mut Node) -> Resets {
        let mut resets = Resets { is_here: matches!(node.tag, Tag::Reset | Tag::Override), below: BTreeMap::new() };
        if let Value::List(items) = &mut node.value {
            items.retain(|item| item.tag != Tag::Reset);
            items.iter_mut().for_each(|item| drop(Resets::take_from(item)));
        }
        node.retain(&mut |key, value| {
            let inner = Resets::take_from(value);
            if inner.is_here || !inner.below.is_empty() {
                resets.below.insert(key.to_owned(), inner);
            }
            value.tag != Tag::Reset
        });
        resets
    }

    /// Returns the part for the entry `name` of the top-level key `section`.
    pub(crate) fn of(&self, section: &str, name: &str) -> Option<&Resets> {
        self.below.get(section)?.below.get(name)
    }

    pub(crate) fn apply(&self, base: &mut Node) {
        if self.below.is_empty() {
            return;
        }
        base.retain(&mut |key, value| {
            self.below.get(key).is_none_or(|resets| {
                resets.apply(value);
                !resets.is_here
            })
        });
    }
}

/// Merges `over` into `base`. Neither need have passed the check of the schema.
pub(crate) fn merge(reader: &mut Reader, shape: &Shape, base: &mut Node, mut over: Node) -> Result<(), Problem> {
    // A single text counts as a list here. Only the first file must pass the schema by itself.
    if matches!(shape, Shape::Either(Form::Names | Form::DependsOn, ..) | Shape::Pairs(_)) && !over.is_null() {
        for side in [&mut *base, &mut over].into_iter().filter(|side| side.as_str().is_some()) {
            expand_form(reader, Form::OneItem, side)?;
        }
    }
    match shape {
        _ if replaces(shape, base, &over) => {
            *base = over;
            return Ok(());
        }
        _ if over.is_null() => return Ok(()),
        Shape::Either(form @ (Form::OneItem | Form::OneKey(_) | Form::Names | Form::DependsOn), short, _) => {
            for side in [&mut *base, &mut over] {
                if short.accepts(side) {
                    expand_form(reader, *form, side)?;
                }
            }
        }
        Shape::Pairs(pairs) if *pairs != Pairs::Keys && shape.accepts(base) && shape.accepts(&over) => {
            list_pairs(reader, base)?;
            list_pairs(reader, &mut over)?;
        }
        _ => {}
    }
    let shape = shape.alternative(base);
    match &mut base.value {
        Value::Map(_) if !over.is_map() => return Err(wrong_kind(MAPPING, &over, "a value that overrides a mapping")),
        Value::List(_) if !over.is_list() => return Err(wrong_kind(LIST, &over, "a value that overrides a list")),
        Value::Map(map) => {
            for (key, value) in over.take_entries() {
                match map.get_mut(&key) {
                    Some(earlier) => merge(reader, shape.child(&key), earlier, value)?,
                    None => drop(map.insert(key, value)),
                }
            }
        }
        Value::List(pools) if matches!(shape, Shape::List(_, Duplicates::BySubnet)) => {
            merge_pools(reader, shape.item(), pools, over.take_items())?;
        }
        Value::List(items) => {
            let mut known: BTreeSet<String> = items.iter().map(fingerprint).collect();
            items.extend(over.take_items().into_iter().filter(|item| known.insert(fingerprint(item))));
        }
        _ => *base = over,
    }
    Ok(())
}

/// Returns true if `over` takes the place of `base`, though they may be lists or mappings.
fn replaces(shape: &Shape, base: &Node, over: &Node) -> bool {
    match shape {
        Shape::OrNull(Shape::Either(Form::Command, ..)) | Shape::Either(Form::HealthTest, ..) => true,
        Shape::Either(Form::Ulimit, ..) => !over.is_map(),
        // The options of one logging driver mean nothing to another.
        Shape::ByDriver(_) => {
            matches!((base.get("driver"), over.get("driver")), (Some(old), Some(new)) if old != new)
        }
        _ => false,
    }
}

/// Keeps the later pools of addresses, each merged into the earlier one that has its subnet.
fn merge_pools(reader: &mut Reader, shape: &Shape, pools: &mut Vec<Node>, later: Vec<Node>) -> Result<(), Problem> {
    let subnet = |pool: &Node| pool.text("subnet").unwrap_or_default().to_owned();
    let mut earlier = Map::new();
    for pool in pools.drain(..) {
        earlier.insert(subnet(&pool), pool);
    }
    for pool in later {
        let mut merged = earlier.remove(&subnet(&pool)).unwrap_or_default();
        merge(reader, shape, &mut merged, pool)?;
        pools.push(merged);
    }
    Ok(())
}

/// Returns a text that is the same for equal values only.
fn fingerprint(node: &Node) -> String {
    fn append(text: &mut String, key: &str, node: &Node) {
        let scalar = node.printed();
        *text += &format!("({} {} {}:{key}{scalar}", kind_of(node), key.len(), scalar.len());
        node.items().iter().for_each(|item| append(text, "", item));
        node.entries().for_each(|(key, value)| append(text, key, value));
        text.push(')');
    }
    let mut text = String::new();
    append(&mut text, "", node);
    text
}

/// Turns a mapping into a sorted list of `KEY=VALUE`.
fn list_pairs(reader: &mut Reader, node: &mut Node) -> Result<(), Problem> {
    if !node.is_map() {
        return Ok(());
    }
    let mut items = Vec::new();
    for (key, mut value) in node.take_entries() {
        reader.spend(0, key.len().saturating_mul(value.items().len()), &value.at)?;
        for value in if value.is_list() { value.take_items() } else { vec![value] } {
            items.push(match value.value {
                Value::Null => value.derive_text(&key),
                // The check of the schema refuses these.
                Value::List(_) | Value::Map(_) => value,
                _ => value.derive_text(&format!("{key}={}", value.printed())),
            });
        }
    }
    node.value = Value::List(items);
    Ok(())
}
