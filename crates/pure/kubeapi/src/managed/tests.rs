//! Tests of server-side apply: timestamps, error messages and limits. The end-to-end test `peer` compares field
//! ownership with a real Kubernetes.

use super::*;
use crate::catalog;

const HELM: Manager<'_> = Manager { name: "helm", subresource: "", time: "2030-01-01T00:00:00Z" };
const HELM_LATER: Manager<'_> = Manager { time: "2031-01-01T00:00:00Z", ..HELM };

fn deployments() -> &'static Resource {
    catalog::by_plural("deployments").unwrap()
}

fn config(variables: &str) -> Value {
    let env = Value::from_iter(variables.chars().map(|name| json!({"name": name, "value": ""})));
    let container = json!({"name": "web", "image": "web", "env": env, "resources": {"limits": {"cpu": 0.1}}});
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", "annotations": null},
        "spec": {"replicas": 1, "template": {"spec": {"containers": [container]}}},
    })
}

fn stored(live: Option<&Value>, config: &Value, manager: &Manager<'_>, force: bool) -> Result<Value, Status> {
    let mut object = apply(deployments(), live, config, manager, force)?;
    decode::conform(deployments(), &mut object)?;
    defaults::apply(deployments(), &mut object);
    Ok(object)
}

#[test]
fn only_an_apply_that_changes_something_changes_the_time() {
    let live = stored(None, &config("AB"), &HELM, false).unwrap();
    assert_eq!(stored(Some(&live), &config("AB"), &HELM_LATER, false).unwrap(), live);
    let dropped = stored(Some(&live), &config("B"), &HELM_LATER, false).unwrap();
    assert_eq!(dropped, stored(None, &config("B"), &HELM_LATER, false).unwrap());
}

#[test]
fn an_apply_after_scaling_needs_force() {
    let live = stored(None, &config("A"), &HELM, false).unwrap();
    let mut scaled = live.clone();
    scaled["spec"]["replicas"] = 2.into();
    record_update(deployments(), Some(&live), &mut scaled, &Manager { name: "kubectl", subresource: "scale", ..HELM });
    assert_eq!(
        stored(Some(&scaled), &config("A"), &HELM, false).unwrap_err().message(),
        r#"Apply failed with 1 conflict: conflict with "kubectl" with subresource "scale" using apps/v1: .spec.replicas"#
    );
    assert_eq!(stored(Some(&scaled), &config("A"), &HELM, true).unwrap(), live);
}

#[test]
fn a_repeated_key_is_refused_with_its_path() {
    let refusal = stored(None, &config("AA"), &HELM, false).unwrap_err();
    assert!(refusal.message().ends_with(r#"containers[name="web"].env: duplicate entries for key [name="A"]"#));
}

#[test]
fn old_updaters_are_joined_and_one_empty_entry_clears_all() {
    let mut object = stored(None, &config("A"), &HELM, false).unwrap();
    for name in (0..20).map(|number| format!("client-{number}")) {
        let live = object.clone();
        object["metadata"]["labels"][&name] = "1".into();
        record_update(deployments(), Some(&live), &mut object, &Manager { name: &name, ..HELM });
    }
    assert_eq!(owners::read(&object).len(), 11);
    let live = object.clone();
    object["metadata"]["managedFields"] = json!([{}]);
    decode::conform(deployments(), &mut object).unwrap();
    record_update(deployments(), Some(&live), &mut object, &HELM);
    assert_eq!(object["metadata"].get("managedFields"), None);
}
