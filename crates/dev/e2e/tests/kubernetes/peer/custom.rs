//! Generates random requests in which two clients write to one Kubernetes custom resource. The parent module sends the
//! requests to skep and to a real kube-apiserver, and compares the results.
//!
//! Some requests violate the resource's schema, and some set fields that the schema does not have.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::histories::Write;

pub(super) const COLLECTION: &str = "/apis/example.com/v1/namespaces/default/boxes";
const WRITES_PER_OBJECT: usize = 16;
const APPLY: &str = "apply-patch+yaml";

pub(super) fn definition() -> Write {
    let text = json!({"type": "string"});
    let part = json!({"type": "object", "required": ["name"], "properties": {"name": text, "count": {"type": "integer", "default": 1}}});
    let fields = json!({
        "size": {"type": "integer", "minimum": 1, "maximum": 5, "default": 2},
        "color": {"type": "string", "enum": ["red", "blue"]},
        "code": {"type": "string", "pattern": "^\\d+$", "maxLength": 3},
        "port": {"x-kubernetes-int-or-string": true},
        "tags": {"type": "array", "items": text, "x-kubernetes-list-type": "set"},
        "steps": {"type": "array", "items": text, "maxItems": 2},
        "parts": {"type": "array", "items": part, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]},
        "notes": {"type": "object", "additionalProperties": text},
        "extra": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
    });
    let half = json!({"type": "object", "properties": fields});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": half, "status": half}}});
    let version =
        json!({"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": schema});
    let names = json!({"plural": "boxes", "kind": "Box"});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]});
    Write {
        method: "POST",
        target: "/apis/apiextensions.k8s.io/v1/customresourcedefinitions".to_owned(),
        content_type: "json",
        body: json!({"metadata": {"name": "boxes.example.com"}, "spec": spec}),
    }
}

fn fields(random: &mut StdRng, may_be_wrong: bool) -> Value {
    // The last value of each field is the wrong one.
    let choices = [
        ("size", json!([1, 5, 6])),
        ("color", json!(["red", "blue", "green"])),
        ("code", json!(["1", "123", "1a"])),
        ("port", json!([80, "http", true])),
        ("tags", json!([["a", "z"], ["z", "b"], ["a", "a"]])),
        ("steps", json!([["a"], ["b", "a"], ["a", "b", "c"]])),
        ("parts", json!([[{"name": "a"}, {"name": "z"}], [{"name": "z"}, {"name": "b", "count": 2}], [{"count": 1}]])),
        ("notes", json!([{"a": "1"}, {"b": "2"}, {"a": 1}])),
        ("extra", json!([{"a": {"b": 1}}, {"a": {"c": [2]}}, 1])),
    ];
    let mut chosen = json!({});
    for _ in 0..random.random_range(1..4) {
        let (name, values) = &choices[random.random_range(0..choices.len())];
        chosen[name] = values[random.random_range(0..if may_be_wrong { 3_usize } else { 2 })].clone();
    }
    chosen
}

pub(super) fn history(seed: u64) -> Vec<Write> {
    let random = &mut StdRng::seed_from_u64(seed);
    let name = format!("seed-{seed}");
    let write = |number| {
        let (is_first, is_last) = (number < 2, number == WRITES_PER_OBJECT - 1);
        let is_apply = is_first || (!is_last && random.random_bool(0.5));
        let subresource = if number == 1 || (!is_first && random.random_bool(0.3)) { "/status" } else { "" };
        let manager = if is_first { 2 } else { random.random_range(0..2) };
        let force = if is_apply && random.random_bool(0.5) { "&force=true" } else { "" };
        let mut body = json!({"apiVersion": "example.com/v1", "kind": "Box", "metadata": {"name": name}});
        for half in ["spec", "status"] {
            body[half] = fields(random, !is_apply && (half == "spec") == subresource.is_empty());
            // Kubernetes forgets the owners after an unknown field, or a wrong value in the half that it ignores.
            if is_last {
                body[half]["unknown"] = true.into();
            }
            // It also makes a null of a list or map that loses its last entry. So a third client keeps one in each.
            if is_first {
                body[half] =
                    json!({"tags": ["z"], "parts": [{"name": "z"}], "notes": {"z": "0"}, "extra": {"a": {"z": 0}}});
            }
        }
        Write {
            method: "PATCH",
            target: format!("{COLLECTION}/{name}{subresource}?fieldManager=client{manager}{force}"),
            content_type: if is_apply { APPLY } else { "merge-patch+json" },
            body,
        }
    };
    (0..WRITES_PER_OBJECT).map(write).collect()
}
