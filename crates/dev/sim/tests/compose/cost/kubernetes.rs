//! Tests that memory allocations grow only linearly with the size of a Kubernetes object, from the API request until
//! the hosts are assigned their tasks.

use serde_json::{Value, json};
use skep_agent::spec::values::PodValues;
use skep_control::dispatch::assignments;
use skep_kube::serving::listing;
use skep_kube::serving::query::Query;
use skep_kube::serving::target::Target;
use skep_kube::verbs::Verb;
use skep_kubeapi::patch::PatchType;
use skep_kubeapi::{catalog, decode};

use super::{assert_linear, assert_linear_in_bytes, list, named, nested};
use crate::swarm::{Swarm, node_id};

/// With their entries in `managedFields`, these nearly fill the 512 KiB of a stored object.
const MAX_KEYS: usize = 16_000;
const MAX_VARIABLES: usize = 4000;
const MAX_PATCH_OPERATIONS: usize = 10_000;
const MAX_ROUTERS: usize = 2000;
const PROXY_PORTS: usize = 2;
const MAX_VOLUMES: usize = 256;
const MAX_CONTAINERS: usize = 32;
const MAX_VALUES: usize = 100_000;
const MAX_LEVELS: usize = 64;
const MAX_SELECTOR_BYTES: usize = 16 << 10;
const MAX_PLACEMENT_RULES: usize = 32;
const MAX_DATA_BYTES: usize = 1 << 20;
const MAX_PROJECTED_BYTES: usize = 16 << 20;
/// A projected file counts as this much more than its content.
const PAGE_BYTES: usize = 4096;
const MAX_EVENTS: usize = 200;
const MAX_COPIED_BYTES: usize = 3 << 20;

/// A process does this once. Counted with the small input, it would hide growth.
fn load_schemas() {
    let pods = catalog::by_kind("v1", "Pod").expect("the kind is known");
    decode::conform(pods, &mut json!({})).expect("no type is wrong");
}

pub(super) fn swarm() -> Swarm {
    load_schemas();
    let mut swarm = Swarm::new(3);
    swarm.enable_kubernetes();
    swarm
}

pub(super) fn apply(swarm: &mut Swarm, object: &Value) {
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

pub(super) fn deployment(pod: &Value) -> Value {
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

/// Each operation takes a value that counts as one KiB.
#[test]
fn bytes_that_a_json_patch_copies_and_moves() {
    let object = config_map(&json!({"a": "x".repeat(1024 - size_of::<Value>())}));
    let operations = [
        json!({"op": "copy", "from": "/data/a", "path": "/data/b"}),
        json!({"op": "move", "from": "/data/b", "path": "/data/c"}),
    ];
    let input = |bytes: usize| {
        let mut swarm = swarm();
        apply(&mut swarm, &object);
        (swarm, list(bytes / 1024, |number| operations[number % 2].clone()))
    };
    assert_linear_in_bytes(MAX_COPIED_BYTES, input, |(mut swarm, patch)| {
        swarm.kubectl(&object, Verb::Patch(PatchType::Json, patch));
    });
}

/// The body is decoded and its types are checked. A stored object also has defaults, so it cannot have as many.
#[test]
fn values_of_a_body() {
    let input = |count| json!({"spec": {"containers": [{"args": vec!["a"; count - 5]}]}}).to_string();
    let pods = catalog::by_kind("v1", "Pod").unwrap();
    load_schemas();
    assert_linear(MAX_VALUES, input, |body| {
        decode::conform(pods, &mut decode::body("", body.as_bytes()).unwrap()).unwrap();
    });
}

/// The innermost value is a level, too.
#[test]
fn levels_of_a_body() {
    assert_linear(MAX_LEVELS - 1, nested, |body| drop(decode::body("", body.as_bytes()).unwrap()));
    assert!(decode::body("", nested(MAX_LEVELS).as_bytes()).is_err());
}

fn count_listed(swarm: &Swarm, plural: &str, query: &Query) -> usize {
    let target = Target::parse(swarm.view(), "GET", &format!("/api/v1/namespaces/default/{plural}"), query);
    listing::selected(swarm.view(), &target.expect("the query is valid").expect("the path names objects")).len()
}

#[test]
fn bytes_of_a_selector() {
    let mut swarm = swarm();
    apply(&mut swarm, &config_map(&json!({"a": ""})));
    for (parameter, start, piece, end) in [
        ("labelSelector", "", "a!=b,", "a!=b"),
        ("labelSelector", "a notin (", "b,", "bc)"),
        ("fieldSelector", "", "metadata.name!=a,", "metadata.name!=a"),
    ] {
        let input = |bytes: usize| {
            let selector = [start, &piece.repeat((bytes - start.len() - end.len()) / piece.len()), end].concat();
            Query([(parameter.to_owned(), vec![selector])].into())
        };
        assert_linear_in_bytes(MAX_SELECTOR_BYTES, input, |query| {
            assert_ne!(count_listed(&swarm, "configmaps", &query), 0)
        });
    }
}

/// Returns a Deployment with every list of placement rules.
fn placed(terms: usize, expressions: usize) -> Value {
    let expression = |number| json!({"key": format!("k{number}"), "operator": "DoesNotExist"});
    let selector = json!({"matchExpressions": list(expressions, expression)});
    let peers = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": selector});
    let affinity = |required: Value, preferred: Value| {
        json!({
            "requiredDuringSchedulingIgnoredDuringExecution": required,
            "preferredDuringSchedulingIgnoredDuringExecution": vec![preferred; terms],
        })
    };
    let nodes =
        affinity(json!({"nodeSelectorTerms": vec![&selector; terms]}), json!({"weight": 1, "preference": selector}));
    let pods = affinity(json!(vec![&peers; terms]), json!({"weight": 1, "podAffinityTerm": peers}));
    let spread = |number| {
        let key = format!("k{number}");
        json!({"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector})
    };
    let mut object = deployment(&json!({
        "containers": [{"name": "main", "image": "app"}],
        "affinity": {"nodeAffinity": nodes, "podAffinity": pods, "podAntiAffinity": pods},
        "topologySpreadConstraints": list(terms, spread),
        "tolerations": list(terms, |number| json!({"key": format!("k{number}"), "operator": "Exists"})),
    }));
    object["spec"]["replicas"] = json!(3);
    object
}

#[test]
fn terms_and_expressions_of_placement_rules() {
    assert_two_applies_are_linear(MAX_PLACEMENT_RULES, |terms| placed(terms, 1));
    assert_two_applies_are_linear(MAX_PLACEMENT_RULES, |expressions| placed(1, expressions));
}

#[test]
fn bytes_of_a_config_map() {
    let input = |bytes| (swarm(), config_map(&json!({"a": "x".repeat(bytes)})));
    assert_linear_in_bytes(MAX_DATA_BYTES, input, |(mut swarm, object)| apply(&mut swarm, &object));
}

/// Mounts the data several times in a pod, and makes the files as the pod's host does.
fn project_files((mut swarm, data, mounts): (Swarm, Value, usize)) {
    apply(&mut swarm, &config_map(&data));
    let volume = |number| json!({"name": format!("v{number}"), "configMap": {"name": "settings"}});
    let mount = |number| json!({"name": format!("v{number}"), "mountPath": format!("/{number}")});
    let pod = json!({
        "nodeName": "node1",
        "automountServiceAccountToken": false,
        "volumes": list(mounts, volume),
        "containers": [{"name": "main", "image": "app", "volumeMounts": list(mounts, mount)}],
    });
    apply(&mut swarm, &deployment(&pod));
    let set = assignments(swarm.view(), &node_id(1));
    let task = set.tasks.values().next().expect("the pod is placed");
    let values = PodValues::of(task, &set).expect("the host has the pod's values");
    let folders = values.files(task.spec.setup().expect("the task is a pod"));
    assert_eq!(folders.iter().flatten().count(), mounts);
}

#[test]
fn projected_files_of_a_pod() {
    let input = |count| (swarm(), named("k", count, |_| json!("")).into(), 1);
    assert_linear(MAX_PROJECTED_BYTES / PAGE_BYTES, input, project_files);
}

#[test]
fn projected_bytes_of_a_pod() {
    let mounts = 64;
    let input = |bytes: usize| (swarm(), json!({"a": "x".repeat(bytes / mounts - PAGE_BYTES)}), mounts);
    assert_linear_in_bytes(MAX_PROJECTED_BYTES, input, project_files);
}

/// At the limit, the last one replaces the oldest.
#[test]
fn events_of_a_namespace() {
    let about = json!({"kind": "Pod", "namespace": "default", "name": "web"});
    let input = |count| (swarm(), count);
    assert_linear(MAX_EVENTS + 1, input, |(mut swarm, count)| {
        for number in 0..count {
            let metadata = json!({"name": format!("e{number}")});
            let event = json!({"apiVersion": "v1", "kind": "Event", "metadata": metadata, "involvedObject": about});
            apply(&mut swarm, &event);
        }
        let query = Query([("fieldSelector".to_owned(), vec!["involvedObject.name=web".to_owned()])].into());
        assert_eq!(count_listed(&swarm, "events", &query), count.min(MAX_EVENTS));
    });
}
