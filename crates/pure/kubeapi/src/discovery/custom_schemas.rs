//! Builds the OpenAPI schemas that the API publishes for custom resource kinds, from their `CustomResourceDefinitions`.

use serde_json::{Value, json};

use crate::catalog::Resource;

const PRESERVES: &str = "x-kubernetes-preserve-unknown-fields";

/// Returns a kind's name among the schemas, and its schema with the fields that all kinds have.
pub(super) fn published(resource: &Resource, mut schema: Value) -> (String, Value) {
    let Resource { group, version, kind, .. } = *resource;
    if !schema.is_object() {
        schema = json!({"type": "object", PRESERVES: true});
    }
    if schema["properties"].is_object() {
        for (name, value_type) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
            schema["properties"][name] = json!({"type": value_type});
        }
    }
    schema["x-kubernetes-group-version-kind"] = json!([{"group": group, "version": version, "kind": kind}]);
    (Vec::from_iter(group.rsplit('.').chain([version, kind])).join("."), schema)
}

/// The document of OpenAPI 2. It has only the custom kinds.
pub(super) fn version_2(resources: &[&Resource], release: &str, schema_of: &dyn Fn(&Resource) -> Value) -> Value {
    let definitions = resources.iter().map(|resource| {
        let mut schema = schema_of(resource);
        if schema[PRESERVES] == true {
            schema = json!({"type": "object"});
        }
        downgrade(&mut schema);
        published(resource, schema)
    });
    let mut document = json!({"swagger": "2.0", "info": {"title": "Kubernetes", "version": release}, "paths": {}});
    document["definitions"] = definitions.collect();
    document
}

/// Leaves out what OpenAPI 2 cannot say, so that a client refuses no valid object.
fn downgrade(schema: &mut Value) {
    let Some(keywords) = schema.as_object_mut() else { return };
    let is_open = [PRESERVES, "nullable"].iter().any(|key| keywords.get(*key) == Some(&Value::Bool(true)));
    keywords.retain(|keyword, value| {
        match (keyword.as_str(), value) {
            ("allOf" | "anyOf" | "oneOf" | "not" | "nullable" | "default", _) => return false,
            ("type" | "items" | "properties", _) if is_open => return false,
            ("properties", Value::Object(properties)) => properties.values_mut().for_each(downgrade),
            ("items" | "additionalProperties", inner) => downgrade(inner),
            _ => {}
        }
        true
    });
}
