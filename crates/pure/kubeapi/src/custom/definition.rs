//! Reads a valid CustomResourceDefinition.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde::Deserialize;
use serde_json::Value;

use crate::catalog::{CustomKind, Resource};
use crate::schema;

pub struct Definition {
    pub versions: Vec<Version>,
}

pub struct Version {
    pub resource: &'static Resource,
    pub is_served: bool,
    pub is_storage: bool,
    /// Its OpenAPI schema without the descriptions, which are most of a definition.
    pub schema: Value,
    /// The warning for clients that write a deprecated version.
    pub deprecation: Option<String>,
}

impl Definition {
    pub fn of(object: &Value) -> Self {
        let given = object["spec"]["versions"].as_array().into_iter().flatten();
        Self { versions: given.map(|version| Version::of(object, version)).collect() }
    }

    pub fn storage(&self) -> Option<&Version> {
        self.versions.iter().find(|version| version.is_storage)
    }

    pub fn version(&self, name: &str) -> Option<&Version> {
        self.versions.iter().find(|version| version.resource.version == name)
    }
}

fn read<'a, T: Deserialize<'a> + Default>(value: &'a Value) -> T {
    T::deserialize(value).unwrap_or_default()
}

impl Version {
    fn of(definition: &Value, given: &Value) -> Self {
        let names = &definition["spec"]["names"];
        let mut schema = given["schema"]["openAPIV3Schema"].clone();
        remove_descriptions(&mut schema);
        let selectable = given["selectableFields"].as_array().into_iter().flatten();
        let selectable = selectable.filter_map(|field| field["jsonPath"].as_str()?.strip_prefix('.'));
        let resource = intern(CustomKind {
            definition: read(&definition["metadata"]["name"]),
            version: read(&given["name"]),
            kind: read(&names["kind"]),
            list_kind: read(&names["listKind"]),
            singular: read(&names["singular"]),
            short_names: read(&names["shortNames"]),
            categories: read(&names["categories"]),
            is_namespaced: definition["spec"]["scope"] == "Namespaced",
            has_status: given["subresources"]["status"].is_object(),
            scale: read(&given["subresources"]["scale"]),
            columns: read(&given["additionalPrinterColumns"]),
            selectable_fields: selectable.map(str::to_owned).collect(),
            merge_rules: schema::merge_rules(&schema).unwrap_or_default().to_string(),
        });
        let deprecation = (given["deprecated"] == true).then(|| match given["deprecationWarning"].as_str() {
            Some(text) => text.to_owned(),
            None => format!("{} {} is deprecated", resource.api_version(), resource.kind),
        });
        Self { resource, is_served: given["served"] == true, is_storage: given["storage"] == true, schema, deprecation }
    }
}

fn remove_descriptions(schema: &mut Value) {
    let Some(keywords) = schema.as_object_mut() else { return };
    keywords.swap_remove("description");
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(properties)) => properties.values_mut().for_each(remove_descriptions),
            ("items" | "additionalProperties", inner) => remove_descriptions(inner),
            _ => {}
        }
    }
}

/// Returns the one copy of this kind's entry. Like a built-in entry it stays until the daemon ends, so that requests
/// and watches can hold it. Only a stored definition with new names, columns or merge rules adds one.
fn intern(kind: CustomKind) -> &'static Resource {
    static ENTRIES: Mutex<BTreeMap<&CustomKind, &Resource>> = Mutex::new(BTreeMap::new());
    let mut entries = ENTRIES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = entries.get(&kind) {
        return known;
    }
    let custom: &'static CustomKind = Box::leak(Box::new(kind));
    let (plural, group) = custom.definition.split_once('.').unwrap_or_default();
    let resource = Resource {
        group,
        version: &custom.version,
        plural,
        kind: &custom.kind,
        is_namespaced: custom.is_namespaced,
        subresources: match (custom.scale.is_some(), custom.has_status) {
            (true, true) => &["scale", "status"],
            (true, false) => &["scale"],
            (false, true) => &["status"],
            (false, false) => &[],
        },
        short_name: None,
        is_in_all: false,
        refusal: None,
        custom: Some(custom),
    };
    entries.entry(custom).or_insert(Box::leak(Box::new(resource)))
}
