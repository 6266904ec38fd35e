//! Splits a JSON value into the parts that can have different owners in server-side apply, such as the items of a keyed
//! list.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::field_set::{FieldSet, step_text};
use crate::schema::{ListType, Schema};

#[derive(Clone)]
pub(super) struct Part<'a> {
    /// Its step in a [`FieldSet`].
    pub(super) step: String,
    /// `None` for an unknown field.
    pub(super) schema: Option<Schema>,
    /// True for a field of a struct, false for an entry of a map or an item of a list.
    pub(super) is_field: bool,
    pub(super) value: &'a Value,
}

impl<'a> Part<'a> {
    pub(super) fn root(schema: Schema, value: &'a Value) -> Self {
        Self { step: String::new(), schema: Some(schema), is_field: true, value }
    }

    /// Returns the parts in their order. A scalar has none, and neither has a list or map that is owned as a whole.
    pub(super) fn parts(&self) -> Vec<Self> {
        let Some(schema) = self.schema.filter(|_| self.is_divisible()) else { return Vec::new() };
        let member = |(name, value): (&String, &'a Value)| {
            let field = schema.field(name);
            Self {
                step: format!("f:{name}"),
                schema: field.or_else(|| schema.values()),
                is_field: field.is_some(),
                value,
            }
        };
        let item = |value| Self { step: item_step(schema, value), schema: schema.items(), is_field: false, value };
        match self.value {
            Value::Object(members) => members.iter().map(member).collect(),
            Value::Array(items) => items.iter().map(item).collect(),
            _ => Vec::new(),
        }
    }

    fn is_divisible(&self) -> bool {
        self.schema.is_some_and(|schema| match self.value {
            Value::Object(_) => !schema.is_atomic() && (schema.values().is_some() || !schema.declarations().is_empty()),
            Value::Array(_) => !matches!(schema.list_type(), ListType::Atomic),
            _ => false,
        })
    }

    /// Makes a list or an object like this one from steps and values.
    pub(super) fn rebuild(&self, parts: Vec<(String, Value)>) -> Value {
        if self.value.is_array() {
            return parts.into_iter().map(|(_, item)| item).collect();
        }
        parts.into_iter().filter_map(|(step, member)| Some((step.strip_prefix("f:")?.to_owned(), member))).collect()
    }

    /// The fields that a client owns by applying this value. An error begins with the path of the fault.
    pub(super) fn applied_fields(&self) -> Result<FieldSet, String> {
        let parts = self.parts();
        let is_merged_list = self.value.is_array() && self.is_divisible();
        let is_member = !self.is_field || (parts.is_empty() && !is_merged_list);
        let mut fields = FieldSet { is_member, ..FieldSet::default() };
        // The caller reports unknown fields, and drops them.
        for part in parts.iter().filter(|part| part.schema.is_some()) {
            if fields.children.contains_key(&part.step) {
                return Err(format!(": duplicate entries for key {}", step_text(&part.step)));
            }
            fields.put(&part.step, part.applied_fields().map_err(|fault| step_text(&part.step) + &fault)?);
        }
        Ok(fields)
    }
}

fn item_step(list: Schema, item: &Value) -> String {
    if matches!(list.list_type(), ListType::Set) {
        return format!("v:{item}");
    }
    let value_of = |key: &str| {
        let written = item.get(key).filter(|value| !value.is_null()).cloned();
        written.or_else(|| list.items()?.field(key)?.default_value())
    };
    let keys: BTreeMap<_, _> =
        list.list_keys().iter().filter_map(|key| Some((key.to_string(), value_of(key)?))).collect();
    format!("k:{}", json!(keys))
}

#[derive(Default)]
pub(super) struct Difference {
    /// Fields that are new or have another value.
    pub(super) changed: FieldSet,
    pub(super) removed: FieldSet,
}

pub(super) fn compare(old: Option<&Part<'_>>, new: Option<&Part<'_>>) -> Difference {
    let mut difference = Difference::default();
    if old.map(|part| part.value) == new.map(|part| part.value) {
        return difference;
    }
    let [old_parts, new_parts] = [old, new].map(by_step);
    let steps: BTreeSet<_> = old_parts.keys().chain(new_parts.keys()).collect();
    difference.removed.is_member = new.is_none();
    difference.changed.is_member = old.is_none() || (new.is_some() && steps.is_empty());
    for step in steps {
        let [old, new] = [&old_parts, &new_parts].map(|parts| parts.get(step).map_or(&[][..], Vec::as_slice));
        let below = compare_same_key(old, new);
        difference.changed.put(step, below.changed);
        difference.removed.put(step, below.removed);
    }
    difference
}

/// An update may repeat a key, as with a variable that is set twice. Such items are owned together and as a whole.
fn compare_same_key(old: &[Part<'_>], new: &[Part<'_>]) -> Difference {
    let mut difference = compare(old.first().filter(|_| old.len() == 1), new.first().filter(|_| new.len() == 1));
    if new.len() > 1 {
        difference.changed.is_member = !old.iter().map(|part| part.value).eq(new.iter().map(|part| part.value));
    } else if old.len() > 1 {
        difference.removed.is_member = true;
    }
    difference
}

pub(super) fn by_step<'a>(whole: Option<&Part<'a>>) -> BTreeMap<String, Vec<Part<'a>>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for part in whole.into_iter().flat_map(Part::parts) {
        groups.entry(part.step.clone()).or_default().push(part);
    }
    groups
}
