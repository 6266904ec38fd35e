//! The limits of Kubernetes' objects, from the request to the hosts' assignments.

use serde_json::{Value, json};
use skep_kube::verbs::Verb;
use skep_kubeapi::patch::PatchType;

use super::{assert_linear, list, named};
use crate::swarm::Swarm;

/// With their entries in `managedFields`, these nearly fill the 512 KiB of a stored object.
const MAX_KEYS: usize = 16_000;
const MAX_VARIABLES: usize = 4000;
const MAX_PATCH_OPERATIONS: usize = 10_000;
const MAX_ROUTERS: usize = 2000;
const PROXY_PORTS: usize = 2;
const MAX_VOLUMES: usize = 256;
const MAX_CONTAINERS: usize = 32;

fn swarm() -> Swarm {
    let mut swarm = Swarm::new(3);
    swarm.enable_kubernetes();
    swarm
}

fn apply(swarm: &mut Swarm, object: &Value) {
    swarm.kubectl(object, Verb::Patch(PatchType::Apply, object.clone()));
}

/// The second apply merges with the stored object.
#[track_caller]
fn assert_two_applies_are_linear(limit: usize, object: impl Fn(usize) -> Value) {
    assert_linear(
        limit,
        |size| (swarm(), object(size)),
        |(mut swarm, mut object)| {
            apply(&mut swarm, &object);
            object["metadata"]["labels"] = json!({"round": "2"});
            apply(&mut swarm, &object);
        },
    );
}

fn config_map(data: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": data})
}

fn deployment(pod: &Value) -> Value {
    let labels = json!({"app": "web"});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
}

#[test]
fn values_of_an_object() {
    assert_two_applies_are_linear(MAX_KEYS, |count| config_map(&named("k", count, |_| json!("")).into()));
}

#[test]
fn items_of_a_list_that_is_merged_by_name() {
    assert_two_applies_are_linear(MAX_VARIABLES, |count| {
        let env = list(count, |number| json!({"name": format!("V{number}"), "value": "1"}));
        deployment(&json!({"containers": [{"name": "main", "image": "app", "env": env}]}))
    });
}

#[test]
fn volumes_of_a_pod() {
    assert_two_applies_are_linear(MAX_VOLUMES - 1, |count| {
        let volumes = list(count, |number| json!({"name": format!("v{number}"), "emptyDir": {}}));
        let mounts = list(count, |number| json!({"name": format!("v{number}"), "mountPath": format!("/{number}")}));
        deployment(
            &json!({"volumes": volumes, "containers": [{"name": "main", "image": "app", "volumeMounts": mounts}]}),
        )
    });
}

#[test]
fn containers_of_a_pod() {
    assert_two_applies_are_linear(MAX_CONTAINERS, |count| {
        deployment(&json!({"containers": list(count, |number| json!({"name": format!("c{number}"), "image": "app"}))}))
    });
}

#[test]
fn routers_of_an_ingress() {
    assert_two_applies_are_linear(MAX_ROUTERS / PROXY_PORTS, |count| {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let paths =
            list(count, |number| json!({"path": format!("/{number}"), "pathType": "Prefix", "backend": backend}));
        let spec = json!({"rules": [{"host": "shop.test", "http": {"paths": paths}}]});
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "web"}, "spec": spec})
    });
}

#[test]
fn operations_of_a_json_patch() {
    let object = config_map(&json!({"first": ""}));
    let input = |count| {
        let mut swarm = swarm();
        apply(&mut swarm, &object);
        (swarm, list(count, |number| json!({"op": "add", "path": format!("/data/k{number}"), "value": ""})))
    };
    assert_linear(MAX_PATCH_OPERATIONS, input, |(mut swarm, patch)| {
        swarm.kubectl(&object, Verb::Patch(PatchType::Json, patch));
    });
}

#[test]
fn items_of_a_strategic_patch() {
    let pod = |count, value| {
        let env = list(count, |number| json!({"name": format!("V{number}"), "value": value}));
        deployment(&json!({"containers": [{"name": "main", "image": "app", "env": env}]}))
    };
    let input = |count| {
        let mut swarm = swarm();
        apply(&mut swarm, &pod(count, "old"));
        (swarm, pod(count, "new"))
    };
    assert_linear(MAX_VARIABLES, input, |(mut swarm, patch)| {
        swarm.kubectl(&patch, Verb::Patch(PatchType::Strategic, patch.clone()));
    });
}
