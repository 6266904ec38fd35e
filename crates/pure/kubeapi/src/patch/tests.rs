//! Tests of patches with bad input and at their limits. The end-to-end test `peer` compares the results of patches with
//! a real Kubernetes.

use serde_json::json;

use super::*;
use crate::catalog;

fn pod(variables: &str) -> Value {
    let env = Value::from_iter(variables.chars().map(|name| json!({"name": name})));
    json!({"spec": {"containers": [{"name": "web", "env": env}]}})
}

fn patched(patch_type: PatchType, patch: Value) -> Result<Value, u16> {
    apply(catalog::by_plural("pods").unwrap(), patch_type, &pod("ABC"), &patch).map_err(|status| status.code())
}

#[test]
fn a_strategic_patch_adds_deletes_and_orders_by_key() {
    assert_eq!(patched(PatchType::Strategic, pod("D")), Ok(pod("DABC")));
    assert_eq!(patched(PatchType::Merge, pod("D")), Ok(pod("D")));
    let container = json!({
        "name": "web",
        "$setElementOrder/env": [{"name": "C"}, {"name": "A"}],
        "env": [{"name": "B", "$patch": "delete"}],
    });
    assert_eq!(patched(PatchType::Strategic, json!({"spec": {"containers": [container]}})), Ok(pod("CA")));
}

#[test]
fn a_malformed_strategic_patch_is_refused() {
    for spec in [
        json!({"$patch": "other"}),
        json!({"$retainKeys": 1}),
        json!({"$retainKeys": [], "hostname": "web"}),
        json!({"containers": [{"image": "web"}]}),
        json!({"containers": [null]}),
        json!({"containers": vec![json!({"name": "web"}); 17]}),
        json!({"containers": [{"name": "web"}], "$setElementOrder/containers": [{"name": "other"}]}),
    ] {
        assert_eq!(patched(PatchType::Strategic, json!({"spec": spec})), Err(400), "{spec}");
    }
}

#[test]
fn a_json_patch_cannot_fill_the_memory_or_the_stack() {
    let doubling = (0..60).map(|number| json!({"op": "copy", "from": "/spec", "path": format!("/spec/{number}")}));
    let nesting = (1..200).map(|depth| json!({"op": "add", "path": "/a".repeat(depth), "value": {}}));
    let many = vec![json!({"op": "add", "path": "/a", "value": 1}); 10_001];
    for patch in [doubling.collect(), nesting.collect(), Value::from(many)] {
        assert_eq!(patched(PatchType::Json, patch), Err(413));
    }
    assert_eq!(patched(PatchType::Json, json!([{"op": "replace", "path": "", "value": 1}])), Err(400));
    assert_eq!(patched(PatchType::Json, json!([{"op": "test", "path": "/spec", "value": 1}])), Err(422));
}
