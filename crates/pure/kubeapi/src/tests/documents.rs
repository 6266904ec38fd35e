//! Tests that the discovery and OpenAPI documents agree with the catalog of kinds.

use serde_json::{Value, json};

use crate::{catalog, discovery, schema};

fn answer(path: &str) -> Option<(&'static str, Vec<u8>)> {
    discovery::answer(path, "", discovery::CustomKinds { resources: Vec::new(), schema_of: &|_| Value::Null })
}

fn get(path: &str) -> Value {
    serde_json::from_slice(&answer(path).unwrap().1).unwrap()
}

#[test]
fn every_kind_has_a_schema() {
    for resource in catalog::ALL.iter().chain(&[catalog::SCALE, catalog::EVICTION, catalog::TOKEN_REQUEST]) {
        assert!(schema::of(resource).field("metadata").is_some(), "{resource:?}");
    }
}

#[test]
fn discovery_prefers_the_stored_version() {
    assert_eq!(get("/apis/autoscaling")["preferredVersion"]["version"], "v2");
    assert_eq!(answer("/apis/apps/v2"), None);
    assert_eq!(answer("/api/v1/pods"), None);
}

#[test]
fn each_openapi_document_has_its_kinds_and_all_that_they_refer_to() {
    const KINDS: &str = "x-kubernetes-group-version-kind";
    for (root, entry) in get("/openapi/v3")["paths"].as_object().unwrap() {
        assert_ne!(get(root)["resources"], json!([]));
        let document = get(entry["serverRelativeURL"].as_str().unwrap());
        let schemas = document["components"]["schemas"].as_object().unwrap();
        for (path, operations) in document["paths"].as_object().unwrap() {
            assert!(schemas.values().any(|schema| schema[KINDS][0] == operations["patch"][KINDS]), "{path}");
        }
        for rest in document.to_string().split("#/components/schemas/").skip(1) {
            assert!(schemas.contains_key(rest.split_once('"').unwrap().0), "{root}");
        }
    }
}
