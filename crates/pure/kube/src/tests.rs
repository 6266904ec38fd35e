//! Tests of the behaviour that all Kubernetes kinds share, and helpers that build objects for them.

mod corpus;
mod cron_jobs;
mod custom;
mod deletions;
mod fields;
mod guards;
mod placement;
mod pods;
mod quotas;
mod reviews;
mod roles;
mod storage;
mod verbs;

use serde_json::{Value, json};

/// A Deployment with one container. `container` has further fields of that.
fn deployment(namespace: &str, name: &str, mut container: Value) -> Value {
    container["name"] = "main".into();
    container["image"] = "busybox".into();
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"namespace": namespace, "name": name},
        "spec": {
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}},
        },
    })
}

/// An object of the core group that needs only its name.
fn plain(kind: &str, namespace: &str, name: &str) -> String {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"namespace": namespace, "name": name}}).to_string()
}
