//! API discovery: the documents from which clients such as kubectl learn which groups, versions and kinds the server
//! has.

mod custom_schemas;
mod openapi;

use std::cmp::Reverse;

use serde_json::{Value, json};

use crate::catalog::{self, Resource};

/// The release of Kubernetes whose API this is. Charts compare it, and would take `-skep` for a pre-release.
pub const GIT_VERSION: &str = "v1.34.0+skep";
const JSON: &str = "application/json";

/// The served versions of the custom kinds.
pub struct CustomKinds<'a> {
    pub resources: Vec<&'static Resource>,
    /// Finds the OpenAPI schema of one of them, with its descriptions.
    pub schema_of: &'a dyn Fn(&Resource) -> Value,
}

/// The content type and the body, or `None` if the path is no such document.
pub fn answer(path: &str, accept: &str, custom: CustomKinds<'_>) -> Option<(&'static str, Vec<u8>)> {
    let CustomKinds { mut resources, schema_of } = custom;
    resources.sort_by_key(|resource| (resource.group, Reverse(maturity(resource.version))));
    let all = Vec::from_iter(catalog::ALL.iter().chain(resources.iter().copied()));
    let segments = Vec::from_iter(path.trim_matches('/').split('/'));
    let text = match segments.as_slice() {
        ["version"] => version().to_string(),
        ["api"] => json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []}).to_string(),
        ["apis"] => groups(&all).to_string(),
        ["apis", name] => group(&all, name)?.to_string(),
        ["openapi", "v2"] if !accept.contains("protobuf") => {
            custom_schemas::version_2(&resources, GIT_VERSION, schema_of).to_string()
        }
        ["openapi", "v2"] => return Some(("application/octet-stream", openapi::EMPTY_V2.to_vec())),
        ["openapi", "v3"] => openapi::index(&all).to_string(),
        ["openapi", "v3", root @ ..] => openapi::document(&resources_at(&all, root), GIT_VERSION, schema_of)?,
        root => resource_list(&resources_at(&all, root))?.to_string(),
    };
    Some((JSON, text.into_bytes()))
}

/// Orders versions as Kubernetes prefers them: `v2`, `v1`, `v1beta2`, `v1beta1`, `v2alpha1`, and then any other.
fn maturity(version: &str) -> Option<(u8, u32, u32)> {
    let numbers = version.strip_prefix('v')?;
    let (stage, (major, minor)) = match (numbers.split_once("alpha"), numbers.split_once("beta")) {
        (Some(alpha), _) => (0, alpha),
        (_, Some(beta)) => (1, beta),
        (None, None) => (2, (numbers, "0")),
    };
    Some((stage, major.parse().ok()?, minor.parse().ok()?))
}

fn resources_at(all: &[&'static Resource], root: &[&str]) -> Vec<&'static Resource> {
    let root = root.join("/");
    all.iter().copied().filter(|resource| openapi::root(resource) == root).collect()
}

/// Generated clients demand every field.
fn version() -> Value {
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    json!({
        "major": "1",
        "minor": "34",
        "gitVersion": GIT_VERSION,
        "gitCommit": "",
        "gitTreeState": "",
        "buildDate": "",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("linux/{architecture}"),
    })
}

/// In the order of the catalog, which tells clients what to prefer.
fn distinct(names: impl Iterator<Item = &'static str>) -> Vec<&'static str> {
    let mut distinct = Vec::new();
    for name in names {
        if !name.is_empty() && !distinct.contains(&name) {
            distinct.push(name);
        }
    }
    distinct
}

fn groups(all: &[&Resource]) -> Value {
    let names = distinct(all.iter().map(|resource| resource.group));
    let groups = Vec::from_iter(names.into_iter().filter_map(|name| group(all, name)));
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

fn group(all: &[&Resource], name: &str) -> Option<Value> {
    let resources = all.iter().copied().filter(|resource| resource.group == name);
    let entry = |version| json!({"groupVersion": format!("{name}/{version}"), "version": version});
    let versions = Vec::from_iter(distinct(resources.map(|resource| resource.version)).into_iter().map(entry));
    let preferred = versions.first()?;
    Some(
        json!({"kind": "APIGroup", "apiVersion": "v1", "name": name, "versions": versions, "preferredVersion": preferred}),
    )
}

fn resource_list(resources: &[&Resource]) -> Option<Value> {
    let api_version = resources.first()?.api_version();
    let mut entries = Vec::new();
    for resource in resources {
        entries.push(resource_entry(resource));
        entries.extend(resource.subresources.iter().map(|name| subresource_entry(resource, name)));
    }
    Some(json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": api_version, "resources": entries}))
}

fn resource_entry(resource: &Resource) -> Value {
    let mut entry = json!({
        "name": resource.plural,
        "singularName": resource.kind.to_ascii_lowercase(),
        "namespaced": resource.is_namespaced,
        "kind": resource.kind,
        "verbs": resource.verbs(),
    });
    if let Some(name) = resource.short_name {
        entry["shortNames"] = json!([name]);
    }
    if let Some(custom) = resource.custom {
        entry["singularName"] = json!(custom.singular);
        entry["shortNames"] = json!(custom.short_names);
        entry["categories"] = json!(custom.categories);
    }
    if resource.is_in_all {
        entry["categories"] = json!(["all"]);
    }
    entry
}

fn subresource_entry(resource: &Resource, name: &str) -> Value {
    let (body, verbs): (Resource, &[&str]) = match name {
        "scale" => (catalog::SCALE, &["get", "patch", "update"]),
        "eviction" => (catalog::EVICTION, &["create"]),
        "token" => (catalog::TOKEN_REQUEST, &["create"]),
        "attach" => (Resource { kind: "PodAttachOptions", ..*resource }, &["create", "get"]),
        "exec" => (Resource { kind: "PodExecOptions", ..*resource }, &["create", "get"]),
        "portforward" => (Resource { kind: "PodPortForwardOptions", ..*resource }, &["create", "get"]),
        "proxy" => (*resource, &["create", "delete", "get", "patch", "update"]),
        "status" => (*resource, &["get", "patch", "update"]),
        _ => (*resource, &["get"]),
    };
    let mut entry = json!({
        "name": format!("{}/{name}", resource.plural),
        "singularName": "",
        "namespaced": resource.is_namespaced,
        "kind": body.kind,
        "verbs": verbs,
    });
    if body.group != resource.group {
        entry["group"] = body.group.into();
        entry["version"] = body.version.into();
    }
    entry
}
