//! Tests of the write verbs: resource versions, deletions and concurrent writes.

use serde_json::json;
use skep_access::{Caller, Denied, Intent};
use skep_model::kubernetes::Document;
use skep_store::Refused;

use super::{deployment, plain};
use crate::json::Json;
use crate::testing::{Cluster, yaml};
use crate::verbs::{Verb, decide};

#[test]
fn an_apply_that_changes_nothing_writes_nothing() {
    let mut cluster = Cluster::new();
    let web = deployment("default", "web", json!({"resources": {"requests": {"cpu": 0.01}}})).to_string();
    cluster.apply(&web).unwrap();
    cluster.settle();
    cluster.now = cluster.now.plus(std::time::Duration::from_secs(5));
    let index = cluster.view().index();
    assert_eq!(cluster.apply(&web).unwrap()["metadata"]["generation"], 1);
    assert_eq!(cluster.view().index(), index);
}

#[test]
fn an_older_version_conflicts_and_a_newer_status_does_not() {
    let mut cluster = Cluster::new();
    let mut read = cluster.apply(&deployment("default", "web", json!({})).to_string()).unwrap();
    cluster.settle();
    read["spec"]["replicas"] = 2.into();
    let replaced = cluster.send("deployments", "default", "web", Verb::Replace(read.clone())).unwrap();
    assert_eq!(replaced["metadata"]["generation"], 2);
    assert_eq!(cluster.send("deployments", "default", "web", Verb::Replace(read)).unwrap_err().code(), 409);
}

#[test]
fn a_write_that_has_not_seen_another_is_refused() {
    let mut cluster = Cluster::new();
    let request =
        cluster.request("configmaps", "default", "", Verb::Create(yaml(&plain("ConfigMap", "default", "one"))));
    let intent = decide(cluster.view(), &request).unwrap().intent.unwrap();
    cluster.apply(&plain("ConfigMap", "default", "other")).unwrap();
    assert!(matches!(cluster.ask(&Caller::OWNER, &intent), Err(Denied::Store(Refused::OutOfSequence))));
    cluster.run(&request).unwrap();
    assert_eq!(cluster.run(&request).unwrap_err().reason(), "AlreadyExists");
}

#[test]
fn a_finalizer_holds_an_object_and_its_dependents_go_with_it() {
    let mut cluster = Cluster::new();
    let owner = cluster.apply(&plain("ConfigMap", "default", "owner")).unwrap();
    let owned = json!({"metadata": {"ownerReferences": [crate::meta::owner_reference(&owner)]}});
    for namespace in ["default", "kube-system"] {
        cluster.apply(&plain("Secret", namespace, "dependent")).unwrap();
        cluster.patch("secrets", namespace, "dependent", owned.clone()).unwrap();
    }
    cluster.patch("configmaps", "default", "owner", json!({"metadata": {"finalizers": ["example.com/hold"]}})).unwrap();
    cluster.delete("configmaps", "default", "owner").unwrap();
    cluster.settle();
    assert!(crate::meta::is_terminating(&cluster.get("configmaps", "default", "owner").unwrap()));
    cluster.get("secrets", "default", "dependent").unwrap();
    // An owner is looked for in the namespace of its dependent.
    cluster.get("secrets", "kube-system", "dependent").unwrap_err();

    cluster.patch("configmaps", "default", "owner", json!({"metadata": {"finalizers": null}})).unwrap();
    cluster.get("configmaps", "default", "owner").unwrap_err();
    cluster.get("secrets", "default", "dependent").unwrap_err();
}

#[test]
fn a_deleted_namespace_leaves_nothing() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.apply(&plain("Secret", "shop", "key")).unwrap_err().code(), 404);
    for object in [
        plain("Namespace", "", "shop"),
        plain("Secret", "shop", "key"),
        deployment("shop", "web", json!({})).to_string(),
    ] {
        cluster.apply(&object).unwrap();
    }
    cluster.settle();
    cluster.delete("namespaces", "", "shop").unwrap();
    assert!(cluster.apply(&plain("Secret", "shop", "late")).unwrap_err().message().contains("being terminated"));
    cluster.settle();
    let view = cluster.view();
    assert_eq!((view.all::<Document>().count(), view.services().count(), view.tasks_len()), (0, 0, 0));
    assert_eq!(cluster.delete("namespaces", "", "default").unwrap_err().code(), 403);
}

#[test]
fn docker_removes_neither_a_workload_nor_its_stack_or_network() {
    let mut cluster = Cluster::new();
    cluster.apply(&deployment("default", "web", json!({})).to_string()).unwrap();
    let intents = [
        (Intent::RemoveService { reference: "default_web".into() }, "deployments/web"),
        (Intent::RemoveStack { name: "default".into() }, "deployments/web"),
        (Intent::RemoveNetwork { reference: "kubernetes".into() }, "kubernetes.enabled"),
    ];
    for (intent, named) in intents {
        assert!(format!("{:?}", cluster.ask(&Caller::OWNER, &intent)).contains(named));
    }
}

#[test]
fn a_generated_name_begins_with_its_prefix() {
    let mut cluster = Cluster::new();
    let made =
        cluster.send("configmaps", "default", "", Verb::Create(json!({"metadata": {"generateName": "run-"}}))).unwrap();
    assert_eq!(made.name().strip_prefix("run-").map(str::len), Some(5));
}

#[test]
fn no_body_of_the_wrong_shape_panics() {
    use skep_kubeapi::patch::PatchType::{Apply, Json, Merge, Strategic};
    let mut cluster = Cluster::new();
    cluster.apply(&deployment("default", "web", json!({})).to_string()).unwrap();
    let odd = [json!(null), json!(7), json!("text"), json!([]), json!([null]), json!({})];
    let bodies = odd.iter().flat_map(|value| {
        [value.clone(), json!({"metadata": value}), json!({"metadata": {"name": "web"}, "spec": value})]
    });
    for body in bodies {
        let patches = [Apply, Json, Merge, Strategic].map(|form| Verb::Patch(form, body.clone()));
        for verb in
            patches.into_iter().chain([Verb::Create, Verb::Replace, Verb::Delete].map(|verb| verb(body.clone())))
        {
            for plural in crate::registry::KINDS.iter().map(|kind| kind.resource()).chain(["deployments/scale"]) {
                let request = cluster.request(plural, "default", "web", verb.clone());
                let code = decide(cluster.view(), &request).map_or_else(|status| status.code(), |outcome| outcome.code);
                assert!(code < 500, "{plural} answers {code} to {body}");
            }
        }
    }
}

#[test]
fn an_old_version_of_the_api_drops_no_field() {
    let mut cluster = Cluster::new();
    let autoscaler = |version: &str, fields: &str| {
        let spec = format!("{{scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: web}}, {fields}}}");
        format!(
            "{{apiVersion: autoscaling/{version}, kind: HorizontalPodAutoscaler, metadata: {{name: web}}, spec: {spec}}}"
        )
    };
    cluster.apply(&autoscaler("v1", "maxReplicas: 2")).unwrap();
    cluster.apply(&autoscaler("v1", "maxReplicas: 3")).unwrap();
    cluster.apply(&autoscaler("v2", "maxReplicas: 3, behavior: {scaleDown: {stabilizationWindowSeconds: 9}}")).unwrap();
    assert!(cluster.apply(&autoscaler("v1", "maxReplicas: 4")).unwrap_err().message().contains("autoscaling/v2"));
}

#[test]
fn an_older_version_of_a_config_map_conflicts_although_only_a_value_is_newer() {
    let mut cluster = Cluster::new();
    let counter = json!({"metadata": {"name": "counter"}, "data": {"count": "0"}});
    let mut read = cluster.send("configmaps", "default", "", Verb::Create(counter)).unwrap();
    read["data"]["count"] = "1".into();
    cluster.send("configmaps", "default", "counter", Verb::Replace(read.clone())).unwrap();
    assert_eq!(cluster.send("configmaps", "default", "counter", Verb::Replace(read)).unwrap_err().code(), 409);
}
