//! The options of a deletion, and the order in which the leader empties a namespace.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_control::membership;

use super::{deployment, plain};
use crate::json::Json;
use crate::testing::Cluster;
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
    let (first, _) = sweep(cluster.view(), cluster.now, &BTreeSet::new()).unwrap();
    let (second, _) = sweep(cluster.view(), cluster.now, &[first].into()).unwrap();
    assert_eq!(second.name, "two");
}
