//! Tests of deletion: grace periods, owner references, and the order in which the leader empties a namespace.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_control::membership;
use skep_store::Change;

use super::{deployment, plain};
use crate::json::Json;
use crate::meta;
use crate::testing::{Cluster, yaml};
use crate::verbs::{Verb, sweep};

const OWN_POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: own}, spec: {containers: [{name: a, image: a}]}}";

fn delete_pod(cluster: &mut Cluster, name: &str, seconds: u64) {
    cluster.send("pods", "default", name, Verb::Delete(json!({"gracePeriodSeconds": seconds}))).unwrap();
    cluster.tick();
}

#[test]
fn the_first_deletion_sets_the_grace_period_and_later_ones_only_shorten_it() {
    for object in [OWN_POD, &deployment("default", "web", json!({})).to_string()] {
        let mut cluster = Cluster::new();
        cluster.apply(object).unwrap();
        cluster.settle();
        cluster.act_as("operator:default");
        let pod = cluster.list("pods", "default").remove(0);
        for (asked, given) in [(300, 300), (400, 300), (2, 2)] {
            delete_pod(&mut cluster, pod.name(), asked);
            let shown = cluster.get("pods", "default", pod.name()).unwrap();
            assert_eq!(shown["metadata"]["deletionGracePeriodSeconds"], given);
        }
    }
}

#[test]
fn one_forced_deletion_removes_an_own_pod_from_a_node_that_is_down() {
    let mut cluster = Cluster::new();
    cluster.apply(OWN_POD).unwrap();
    cluster.settle();
    let node = cluster.view().tasks().next().unwrap().node_id.clone().unwrap();
    cluster.commit(Vec::from_iter(membership::down(cluster.view(), &node, "heartbeat failure", cluster.now)));
    delete_pod(&mut cluster, "own", 0);
    assert_eq!(cluster.view().tasks_len(), 0);
}

#[test]
fn deleting_what_kubernetes_would_make_again_succeeds_and_leaves_nothing_to_wait_for() {
    let mut cluster = Cluster::new();
    for plural in ["configmaps", "serviceaccounts", "services", "endpoints"] {
        let object = cluster.list(plural, "default").remove(0);
        assert_eq!(cluster.delete(plural, "default", object.name()).unwrap()["details"]["uid"], Value::Null);
        assert_eq!(cluster.list(plural, "default"), [object]);
    }
}

fn deleted_shop(objects: &[&str]) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.apply(&plain("Namespace", "", "shop")).unwrap();
    cluster.apply(&objects.join("\n---\n")).unwrap();
    cluster.settle();
    cluster.delete("namespaces", "", "shop").unwrap();
    cluster
}

#[test]
fn a_deleted_namespace_keeps_its_policies_until_its_pods_have_ended() {
    let policy = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny, namespace: shop}}";
    let mut cluster = deleted_shop(&[policy, &deployment("shop", "web", json!({})).to_string()]);
    while cluster.tick() {}
    assert_eq!(["deployments", "pods", "networkpolicies"].map(|plural| cluster.list(plural, "shop").len()), [0, 1, 1]);
    cluster.settle();
    cluster.get("namespaces", "", "shop").unwrap_err();
}

#[test]
fn a_refused_deletion_does_not_hold_up_the_sweep() {
    let cluster = deleted_shop(&[&plain("Secret", "shop", "one"), &plain("Secret", "shop", "two")]);
    let (first, _) = sweep(cluster.view(), cluster.now, cluster.now, &BTreeSet::new()).unwrap();
    let (second, _) = sweep(cluster.view(), cluster.now, cluster.now, &[first].into()).unwrap();
    assert_eq!(second.name, "two");
}

#[track_caller]
fn add_owned(cluster: &mut Cluster, manifest: &str, owners: &[&Value]) -> Value {
    let mut object = yaml(manifest);
    let reference = |owner: &&Value| {
        let mut reference = meta::owner_reference(owner);
        reference.remove_member("controller");
        reference
    };
    object["metadata"]["ownerReferences"] = owners.iter().map(reference).collect();
    cluster.apply(&object.to_string()).unwrap()
}

fn secret(name: &str) -> String {
    plain("Secret", "default", name)
}

fn delete_with(cluster: &mut Cluster, plural: &str, name: &str, policy: &str) -> Value {
    cluster.send(plural, "default", name, Verb::Delete(json!({"propagationPolicy": policy}))).unwrap()
}

#[test]
fn a_foreground_deletion_waits_for_the_pods_of_its_dependents_and_spares_shared_ones() {
    let mut cluster = Cluster::new();
    let [top, other] = ["top", "other"].map(|name| cluster.apply(&secret(name)).unwrap());
    let middle = add_owned(&mut cluster, &secret("middle"), &[&top]);
    add_owned(&mut cluster, &secret("shared"), &[&top, &other]);
    add_owned(&mut cluster, OWN_POD, &[&middle]);
    cluster.settle();
    assert!(meta::is_terminating(&delete_with(&mut cluster, "secrets", "top", "Foreground")));
    while cluster.tick() {}
    assert_eq!(cluster.list("secrets", "default").len(), 4);
    cluster.settle();
    assert_eq!(Vec::from_iter(cluster.list("secrets", "default").iter().map(Json::name)), ["other", "shared"]);
}

#[test]
fn a_circle_of_owners_goes_as_a_whole() {
    for policy in ["Foreground", "Background"] {
        let mut cluster = Cluster::new();
        let mut last = cluster.apply(OWN_POD).unwrap();
        for name in ["second", "third", "own"] {
            last = add_owned(&mut cluster, &OWN_POD.replace("own", name), &[&last]);
        }
        cluster.settle();
        delete_with(&mut cluster, "pods", "own", policy);
        cluster.settle();
        assert!(cluster.list("pods", "default").is_empty(), "{policy}");
    }
}

#[test]
fn more_dependents_than_one_write_takes_are_all_dealt_with() {
    for (policy, left) in [("Foreground", 0), ("Background", 0), ("Orphan", 90)] {
        let mut cluster = Cluster::new();
        let owner = cluster.apply(&secret("owner")).unwrap();
        for number in 0..90 {
            add_owned(&mut cluster, &secret(&format!("part-{number}")), &[&owner]);
        }
        delete_with(&mut cluster, "secrets", "owner", policy);
        cluster.settle();
        assert_eq!(cluster.list("secrets", "default").len(), left, "{policy}");
    }
}

#[test]
fn what_a_pod_owns_goes_only_when_the_pod_has_ended() {
    for object in [OWN_POD, &deployment("default", "web", json!({})).to_string()] {
        let mut cluster = Cluster::new();
        cluster.apply(object).unwrap();
        cluster.settle();
        let pod = cluster.list("pods", "default").remove(0);
        add_owned(&mut cluster, &secret("lock"), &[&pod]);
        cluster.delete("pods", "default", pod.name()).unwrap();
        while cluster.tick() {}
        cluster.get("secrets", "default", "lock").unwrap();
        cluster.settle();
        cluster.get("secrets", "default", "lock").unwrap_err();
    }
}

#[test]
fn an_object_goes_with_the_last_of_its_computed_owners() {
    let mut cluster = Cluster::new();
    cluster.apply(&deployment("default", "web", json!({})).to_string()).unwrap();
    let owners = [&cluster.list("replicasets", "default")[0], &cluster.get("nodes", "", "node3").unwrap()];
    add_owned(&mut cluster, &secret("note"), &owners);
    cluster.delete("deployments", "default", "web").unwrap();
    cluster.settle();
    assert_eq!(meta::owners(&cluster.get("secrets", "default", "note").unwrap()).len(), 1);
    let node_id = cluster.view().find_node("node3").unwrap().id.clone();
    cluster.commit(vec![Change::RemoveNode { node_id }]);
    cluster.settle();
    cluster.get("secrets", "default", "note").unwrap_err();
}

#[test]
fn an_owner_that_never_existed_takes_no_claim_and_an_unknown_kind_takes_nothing() {
    let mut cluster = Cluster::new();
    let owner = |version: &str| json!({"apiVersion": version, "kind": "Job", "metadata": {"name": "a", "uid": "1"}});
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, \
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    add_owned(&mut cluster, &secret("dangling"), &[&owner("batch/v1")]);
    add_owned(&mut cluster, &secret("foreign"), &[&owner("example.com/v1")]);
    add_owned(&mut cluster, claim, &[&owner("batch/v1")]);
    assert!(cluster.warnings[0].contains("is kept"));
    cluster.settle();
    assert_eq!(Vec::from_iter(cluster.list("secrets", "default").iter().map(Json::name)), ["foreign"]);
    cluster.get("persistentvolumeclaims", "default", "data").unwrap();
}

#[test]
fn a_deletion_answers_with_the_object_only_to_those_who_may_read_it() {
    let mut cluster = Cluster::new();
    let version = "apiVersion: rbac.authorization.k8s.io/v1, metadata: {name: delete}";
    let rules = "rules: [{apiGroups: [''], resources: [secrets], verbs: [delete]}]";
    let binding = "roleRef: {kind: Role, name: delete}, subjects: [{kind: User, name: tester}]";
    cluster
        .apply(&format!("{{kind: Role, {version}, {rules}}}\n---\n{{kind: RoleBinding, {version}, {binding}}}"))
        .unwrap();
    cluster.apply(&[OWN_POD, &secret("plain"), &secret("held")].join("\n---\n")).unwrap();
    cluster.patch("secrets", "default", "held", json!({"metadata": {"finalizers": ["example.com/hold"]}})).unwrap();
    for (plural, name, kind) in [("pods", "own", "Pod"), ("secrets", "plain", "Status"), ("secrets", "held", "Secret")]
    {
        assert_eq!(cluster.delete(plural, "default", name).unwrap()["kind"], kind);
    }
    cluster.act_as("operator:other");
    assert_eq!(cluster.delete("secrets", "default", "held").unwrap()["kind"], "Status");
}

#[test]
fn a_deleted_namespace_takes_its_orphans_along() {
    let mut cluster = deleted_shop(&[&deployment("shop", "web", json!({})).to_string()]);
    cluster.send("deployments", "shop", "web", Verb::Delete(json!({"orphanDependents": true}))).unwrap();
    cluster.settle();
    assert_eq!(cluster.view().services().count(), 0);
    cluster.get("namespaces", "", "shop").unwrap_err();
}

#[test]
fn a_taint_deletes_a_users_pod() {
    let mut cluster = Cluster::new();
    cluster.apply(OWN_POD).unwrap();
    cluster.settle();
    let pod = cluster.get("pods", "default", "own").unwrap();
    let taint = yaml("spec: {taints: [{key: away, effect: NoExecute}]}");
    cluster.patch("nodes", "", pod["spec"]["nodeName"].text(), taint).unwrap();
    cluster.settle();
    assert!(cluster.list("pods", "default").is_empty());
}

#[test]
fn no_deletion_leaves_a_finalizer_to_an_older_leader() {
    let mut cluster = Cluster::in_format(skep_store::Format::RESOURCES);
    cluster.apply(&deployment("default", "web", json!({})).to_string()).unwrap();
    cluster.settle();
    delete_with(&mut cluster, "deployments", "web", "Foreground");
    assert!(cluster.warnings[0].contains("does not wait"));
    assert!(cluster.list("deployments", "default").is_empty());
}
