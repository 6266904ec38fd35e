//! Schemas for the kinds that are missing from the generated table of Kubernetes' types, such as custom resource kinds.
//!
//! Such a schema describes only the object's metadata, and how server-side apply merges the other fields.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, PoisonError};

use serde_json::{Map, Value};

use super::table::{Field, ListType, Shape, TABLE, Type, WhenEmpty};

const LIST_TYPE: &str = "x-kubernetes-list-type";
const LIST_KEYS: &str = "x-kubernetes-list-map-keys";
const MAP_TYPE: &str = "x-kubernetes-map-type";
const ELEMENTS: [&str; 2] = ["items", "additionalProperties"];

pub(super) static VALUE: LazyLock<Type> = LazyLock::new(|| value(&Value::Null));
pub(super) static OBJECT: LazyLock<Type> = LazyLock::new(|| object(&Value::Null));

/// Reduces an OpenAPI schema to the parts that change how it merges. For most schemas nothing is left.
pub(crate) fn merge_rules(schema: &Value) -> Option<Value> {
    let mut rules = Map::new();
    let is_merged_list = schema[LIST_TYPE] == "map" || schema[LIST_TYPE] == "set";
    if is_merged_list || schema[MAP_TYPE] == "atomic" {
        rules.extend([LIST_TYPE, LIST_KEYS, MAP_TYPE].map(|key| (key.to_owned(), schema[key].clone())));
    }
    for key in ELEMENTS {
        rules.extend(schema.get(key).and_then(merge_rules).map(|inner| (key.to_owned(), inner)));
    }
    let mut rules = Value::Object(rules);
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        if let Some(inner) = merge_rules(property) {
            rules["properties"][name] = inner;
        }
    }
    // An item that leaves a key out is found by that key's default.
    for key in list_keys(schema) {
        if let Some(default) = schema["items"]["properties"][&key].get("default") {
            rules["items"]["properties"][key]["default"] = default.clone();
        }
    }
    (rules != Value::Object(Map::new())).then_some(rules)
}

/// Takes the JSON text of [`merge_rules`]. Each text's type is built once, and stays like the table's.
pub(super) fn of_rules(rules: &'static str) -> &'static Type {
    static BUILT: Mutex<BTreeMap<&str, &Type>> = Mutex::new(BTreeMap::new());
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    built.entry(rules).or_insert_with(|| lasting(object(&serde_json::from_str(rules).unwrap_or_default())))
}

fn lasting(built: Type) -> &'static Type {
    Box::leak(Box::new(built))
}

fn list_keys(schema: &Value) -> impl Iterator<Item = String> {
    schema[LIST_KEYS].as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned)
}

fn field(name: &str, own_type: &'static Type, when_empty: WhenEmpty) -> Field {
    Field { name: name.to_owned(), type_index: 0, own_type: Some(own_type), numbers: Box::default(), when_empty }
}

fn object(rules: &Value) -> Type {
    let any_kind = &TABLE.types[TABLE.kinds["v1 Namespace"]];
    let metadata = any_kind.fields.iter().filter(|declared| declared.name == "metadata");
    let metadata = metadata.map(|declared| field(&declared.name, &TABLE.types[declared.type_index], WhenEmpty::Added));
    let open = value(rules);
    Type { fields: metadata.chain(open.fields).collect(), is_atomic: false, ..open }
}

fn value(rules: &Value) -> Type {
    let properties = rules["properties"].as_object().into_iter().flatten();
    Type {
        shape: Shape::Open,
        fields: properties.map(|(name, inner)| field(name, lasting(value(inner)), WhenEmpty::Dropped)).collect(),
        own_element: ELEMENTS.iter().find_map(|key| rules.get(key)).map(|inner| lasting(value(inner))),
        list_type: match rules[LIST_TYPE].as_str() {
            Some("map") => ListType::Map,
            Some("set") => ListType::Set,
            _ => ListType::Atomic,
        },
        list_keys: list_keys(rules).collect(),
        is_atomic: rules[MAP_TYPE] == "atomic",
        default: rules.get("default").cloned(),
        ..Type::default()
    }
}
