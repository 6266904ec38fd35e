//! Builds the OpenAPI documents. They have only the parts that `kubectl apply`, `kubectl explain` and Helm read.

use serde_json::{Value, json};

use super::custom_schemas;
use crate::catalog::Resource;
use crate::schema::{self, table};

/// A protobuf document that says only `swagger: "2.0"`. Old clients then leave all checks to the server.
pub(super) const EMPTY_V2: &[u8] = b"\x0a\x032.0";

/// Such as `api/v1` and `apis/apps/v1`.
pub(super) fn root(resource: &Resource) -> String {
    let prefix = if resource.group.is_empty() { "api" } else { "apis" };
    format!("{prefix}/{}", resource.api_version())
}

pub(super) fn index(all: &[&Resource]) -> Value {
    let entry = |root: String| (root.clone(), json!({"serverRelativeURL": format!("/openapi/v3/{root}")}));
    json!({"paths": Value::from_iter(all.iter().copied().map(root).map(entry))})
}

/// The document of one version of a group.
pub(super) fn document(
    resources: &[&Resource],
    release: &str,
    schema_of: &dyn Fn(&Resource) -> Value,
) -> Option<String> {
    let mut schemas = table::openapi_schemas(&resources.first()?.api_version());
    for resource in resources.iter().filter(|resource| schema::of(resource).is_open()) {
        let (name, schema) = custom_schemas::published(resource, schema_of(resource));
        schemas.push(format!("{}:{schema}", json!(name)));
    }
    let schemas = format!("{{{}}}", schemas.join(","));
    let info = json!({"title": "Kubernetes", "version": release});
    let paths = Value::from_iter(resources.iter().map(|resource| (path(resource), operations(resource))));
    Some(format!(r#"{{"openapi":"3.0.0","info":{info},"paths":{paths},"components":{{"schemas":{schemas}}}}}"#))
}

fn path(resource: &Resource) -> String {
    let namespace = if resource.is_namespaced { "/namespaces/{namespace}" } else { "" };
    format!("/{}{namespace}/{}/{{name}}", root(resource), resource.plural)
}

/// Clients learn from `patch` that the server checks fields, and which patches it takes.
fn operations(resource: &Resource) -> Value {
    let parameter = |name| json!({"name": name, "in": "query", "schema": {"type": "string"}});
    let Resource { group, version, kind, .. } = resource;
    let mut patches = vec!["apply-patch+yaml", "json-patch+json", "merge-patch+json"];
    if resource.refusal.is_none() && !resource.is_custom() && !schema::of(resource).is_open() {
        patches.push("strategic-merge-patch+json");
    }
    let content = Value::from_iter(patches.iter().map(|patch| (format!("application/{patch}"), json!({}))));
    json!({"patch": {
        "x-kubernetes-group-version-kind": {"group": group, "version": version, "kind": kind},
        "parameters": [parameter("dryRun"), parameter("fieldManager"), parameter("fieldValidation")],
        "requestBody": {"content": content},
        "responses": {"200": {"description": "OK"}},
    }})
}
