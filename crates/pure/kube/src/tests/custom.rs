//! Tests of Kubernetes custom resources, and of clients that write an object's `status` themselves.

use serde_json::{Value, json};
use skep_kubeapi::patch::PatchType;

use crate::json::Json;
use crate::serving::shape::{RowObject, Shape};
use crate::testing::{Cluster, yaml};
use crate::verbs::{Request, Verb};
use crate::{custom, discover};

/// It has the names of a built-in kind, whose rules must not apply to it.
const PLURAL: &str = "services.example.com";
const DEFINITION: &str = r"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: services.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: services, kind: Service}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
    additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.size}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
          spec:
            type: object
            x-kubernetes-validations: [{rule: self.size != 2}]
            properties:
              size: {type: integer, default: 1, maximum: 5}
              word: {type: string, pattern: '^\w+$'}
              users:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items: {type: object, required: [name], properties: {name: {type: string}}}
";

fn object(spec: &str) -> String {
    format!("{{apiVersion: example.com/v1, kind: Service, metadata: {{name: a.b}}, spec: {spec}}}")
}

fn defined() -> Cluster {
    let mut cluster = Cluster::in_format(skep_store::Format::RESOURCES);
    assert!(cluster.apply(DEFINITION).unwrap_err().message().contains("finish the upgrade"));
    cluster.finish_upgrade();
    cluster.apply(DEFINITION).unwrap();
    cluster
}

#[test]
fn a_schema_fills_and_checks_objects_and_names_what_it_cannot_check() {
    let mut cluster = defined();
    assert_eq!(cluster.warnings, [format!(r#"{PLURAL}: skep does not check the CEL rule "self.size != 2" at .spec"#)]);
    assert_eq!(cluster.apply(&object("{word: null}")).unwrap()["spec"], json!({"size": 1}));
    for (spec, complaint) in [
        ("{size: 6}", "less than or equal to 5"),
        ("{size: x}", "must be of type integer"),
        ("{word: é}", "should match"),
        ("{users: [{}]}", "spec.users[0].name: Required"),
        ("{other: 1}", "unknown field"),
    ] {
        let refusal = cluster.apply(&object(spec)).unwrap_err();
        assert!(refusal.message().contains(complaint), "{refusal}");
    }
}

#[test]
fn the_status_the_scale_and_the_spec_change_separately() {
    let mut cluster = defined();
    cluster.apply(&object("{}")).unwrap();
    let mut patch = |part: &str, patch: Value| {
        cluster.patch(&format!("{PLURAL}{part}"), "default", "a.b", patch).unwrap();
        let stored = cluster.get(PLURAL, "default", "a.b").unwrap();
        json!([stored["metadata"]["generation"], stored["spec"]["size"], stored["status"]["size"]])
    };
    assert_eq!(patch("/status", json!({"spec": {"size": 3}, "status": {"size": 3}})), json!([1, 1, 3]));
    assert_eq!(patch("", json!({"spec": {"size": 4}, "status": {"size": 4}})), json!([2, 4, 3]));
    assert_eq!(patch("/scale", json!({"spec": {"replicas": 5}})), json!([3, 5, 3]));
    let resource = custom::by_plural(cluster.view(), PLURAL).unwrap();
    let table =
        Shape::Table(RowObject::Nothing).one(resource, cluster.get(PLURAL, "default", "a.b").unwrap(), cluster.now);
    assert_eq!(table["rows"][0]["cells"], json!(["a.b", 5]));
}

#[test]
fn two_appliers_share_a_list_with_keys() {
    let mut cluster = defined();
    cluster.apply(&object("{users: [{name: ann}]}")).unwrap();
    let request = cluster.request(
        PLURAL,
        "default",
        "a.b",
        Verb::Patch(PatchType::Apply, yaml(&object("{users: [{name: bob}]}"))),
    );
    let both = cluster.run(&Request { manager: "other".into(), force: false, ..request }).unwrap();
    assert_eq!(both["spec"]["users"].items().len(), 2);
    assert_eq!(cluster.apply(&object("{word: a}")).unwrap()["spec"]["users"], json!([{"name": "bob"}]));
}

#[test]
fn a_deleted_definition_waits_for_the_finalizers_of_its_objects() {
    let mut cluster = defined();
    let owner = cluster.apply(&object("{}")).unwrap();
    cluster.apply(&super::plain("ConfigMap", "default", "child")).unwrap();
    cluster
        .patch(
            "configmaps",
            "default",
            "child",
            json!({"metadata": {"ownerReferences": [crate::meta::owner_reference(&owner)]}}),
        )
        .unwrap();
    cluster.patch(PLURAL, "default", "a.b", json!({"metadata": {"finalizers": ["example.com/keep"]}})).unwrap();
    cluster.delete(custom::DEFINITIONS, "", PLURAL).unwrap();
    cluster.settle();
    let remains = |cluster: &Cluster| {
        [
            discover(cluster.view(), "/apis/example.com/v1", "").is_some(),
            cluster.get("configmaps", "default", "child").is_ok(),
        ]
    };
    assert_eq!(remains(&cluster), [true; 2]);
    cluster.patch(PLURAL, "default", "a.b", json!({"metadata": {"finalizers": null}})).unwrap();
    cluster.settle();
    assert_eq!(remains(&cluster), [false; 2]);
}

#[test]
fn a_client_adds_conditions_but_cannot_make_a_workload_look_ready() {
    let mut cluster = Cluster::new();
    cluster.apply(&super::deployment("default", "web", json!({})).to_string()).unwrap();
    let own = json!({"type": "Checked", "status": "True"});
    let status = json!({"status": {"readyReplicas": 1, "conditions": [own, {"type": "Available", "status": "True"}]}});
    let status = cluster.patch("deployments/status", "default", "web", status).unwrap()["status"].take();
    assert!(status["readyReplicas"].is_null() && cluster.warnings[0].contains("readyReplicas"));
    assert_eq!((status["conditions"][0]["status"].text(), status["conditions"].items().last()), ("False", Some(&own)));
}

#[test]
fn an_object_of_a_refused_kind_is_not_found_when_it_is_deleted() {
    assert_eq!(Cluster::new().delete("mutatingwebhookconfigurations", "", "hook").unwrap_err().code(), 404);
}

#[test]
fn a_built_in_kind_has_a_definition_that_gives_way_to_a_charts() {
    let mut cluster = Cluster::new();
    let name = "certificates.cert-manager.io";
    let derived = cluster.get(custom::DEFINITIONS, "", name).unwrap();
    assert_eq!(derived["status"]["conditions"][1]["type"], "Established");
    let mut own = derived.clone();
    own["metadata"] = json!({"name": name});
    let creation = cluster.request(custom::DEFINITIONS, "", "", Verb::Create(own.clone()));
    let update = cluster.request(custom::DEFINITIONS, "", name, Verb::Replace(own));
    for request in [creation, update] {
        assert_ne!(cluster.run(&request).unwrap()["metadata"]["uid"], derived["metadata"]["uid"]);
        cluster.delete(custom::DEFINITIONS, "", name).unwrap();
        assert_eq!(cluster.get(custom::DEFINITIONS, "", name).unwrap(), derived);
    }
}
