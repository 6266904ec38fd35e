//! Tests of where pods are placed, and of when they may be evicted.

use std::time::Duration;

use serde_json::{Value, json};
use skep_access::{Caller, Intent};
use skep_kubeapi::Status;
use skep_model::nodes::generic::GenericResource;
use skep_model::nodes::node::{NodeMarks, NodeSpec};
use skep_store::Change;

use super::{deployment, plain};
use crate::json::Json;
use crate::testing::{Cluster, yaml};
use crate::verbs::Verb;

/// A Deployment whose pods have these further fields, which are in YAML's flow style.
pub(super) fn workload(name: &str, replicas: u64, fields: &str) -> Value {
    let mut object = deployment("default", name, json!({}));
    object["spec"]["replicas"] = replicas.into();
    for (key, value) in yaml(&format!("fields: {{{fields}}}"))["fields"].as_object().unwrap() {
        object["spec"]["template"]["spec"][key] = value.clone();
    }
    object
}

pub(super) fn start(cluster: &mut Cluster, object: &Value) {
    cluster.apply(&object.to_string()).unwrap();
    cluster.settle();
}

pub(super) fn pods_of(cluster: &Cluster, app: &str) -> Vec<Value> {
    cluster.list("pods", "default").into_iter().filter(|pod| pod["metadata"]["labels"]["app"] == app).collect()
}

/// The sorted numbers of the pods' nodes, with `-` for a pod without one.
pub(super) fn places(cluster: &Cluster, app: &str) -> String {
    let pods = pods_of(cluster, app);
    let mut numbers =
        Vec::from_iter(pods.iter().map(|pod| pod["spec"]["nodeName"].text().strip_prefix("node").unwrap_or("-")));
    numbers.sort_unstable();
    numbers.concat()
}

#[track_caller]
pub(super) fn assert_event(cluster: &Cluster, text: &str) {
    let events = cluster.list("events", "default");
    let messages = Vec::from_iter(events.iter().map(|event| event["message"].text()));
    assert!(messages.iter().any(|message| message.contains(text)), "{text:?} is not in {messages:#?}");
}

pub(super) fn edit_node(cluster: &mut Cluster, number: u8, patch: &str) {
    cluster.patch("nodes", "", &format!("node{number}"), yaml(patch)).unwrap();
    cluster.settle();
}

pub(super) fn evict(cluster: &mut Cluster, pod: &str) -> Result<Value, Status> {
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
    cluster.send("pods/eviction", "default", pod, Verb::Create(eviction))
}

pub(super) fn budget(app: &str, limit: &str) -> Value {
    let mut spec = yaml(limit);
    spec["selector"] = json!({"matchLabels": {"app": app}});
    json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": app}, "spec": spec})
}

pub(super) fn required(kind: &str, app: &str, key: &str) -> String {
    let term = format!("topologyKey: {key}, labelSelector: {{matchLabels: {{app: {app}}}}}");
    format!("affinity: {{{kind}: {{requiredDuringSchedulingIgnoredDuringExecution: [{{{term}}}]}}}}")
}

/// The first two nodes are in the zone `a`.
fn with_zones() -> Cluster {
    let mut cluster = Cluster::new();
    for (number, zone) in [(1, "a"), (2, "a"), (3, "b")] {
        edit_node(
            &mut cluster,
            number,
            &format!("metadata: {{labels: {{zone: {zone}, example.org/rank: '{number}'}}}}"),
        );
    }
    cluster
}

#[test]
fn names_selectors_and_node_affinities_choose_nodes() {
    let terms = |terms: &str| {
        format!(
            "affinity: {{nodeAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: {{nodeSelectorTerms: [{terms}]}}}}}}"
        )
    };
    let high = "{matchExpressions: [{key: example.org/rank, operator: Gt, values: ['2']}]}";
    let first = "{matchFields: [{key: metadata.name, operator: In, values: [node1]}]}";
    let preferred = format!("preferredDuringSchedulingIgnoredDuringExecution: [{{weight: 1, preference: {high}}}]");
    let cases = [
        ("nodeName: node2".to_owned(), "22"),
        ("nodeSelector: {zone: a, kubernetes.io/arch: amd64}".to_owned(), "12"),
        ("nodeSelector: {node-role.kubernetes.io/control-plane: ''}".to_owned(), "11"),
        ("nodeSelector: {zone: A}".to_owned(), "--"),
        (terms(&format!("{high}, {first}")), "13"),
        (terms(&format!("{high}, {first}")) + ", nodeSelector: {zone: b}", "33"),
        (terms("{}"), "--"),
        (format!("affinity: {{nodeAffinity: {{{preferred}}}}}"), "33"),
    ];
    for (fields, expected) in cases {
        let mut cluster = with_zones();
        start(&mut cluster, &workload("web", 2, &fields));
        assert_eq!(places(&cluster, "web"), expected, "{fields}");
        edit_node(&mut cluster, 1, "metadata: {labels: {zone: null}}");
        assert_eq!(places(&cluster, "web"), expected, "a running pod stays: {fields}");
    }
}

#[test]
fn a_required_anti_affinity_holds_both_ways_and_in_a_whole_domain() {
    let mut cluster = with_zones();
    start(&mut cluster, &workload("web", 3, &required("podAntiAffinity", "web", "zone")));
    assert_eq!(places(&cluster, "web"), "-13");
    assert_event(&cluster, "pod anti-affinity not satisfied on 3 nodes");

    start(&mut cluster, &workload("shy", 1, &(required("podAntiAffinity", "loud", "zone") + ", nodeName: node1")));
    start(&mut cluster, &workload("loud", 3, ""));
    assert_eq!(places(&cluster, "loud"), "333");

    let mut namesake = workload("loud", 1, "nodeName: node1");
    namesake["metadata"]["namespace"] = "kube-system".into();
    start(&mut cluster, &namesake);
    assert_eq!(cluster.list("pods", "kube-system")[0]["status"]["phase"], "Running");
}

#[test]
fn an_affinity_waits_for_its_peer_unless_the_pod_is_one_itself() {
    let mut cluster = with_zones();
    start(&mut cluster, &workload("cache", 2, &required("podAffinity", "db", "zone")));
    assert_eq!(places(&cluster, "cache"), "--");
    start(&mut cluster, &workload("db", 1, "nodeName: node2"));
    assert_eq!(places(&cluster, "cache"), "12");
    start(&mut cluster, &workload("flock", 3, &required("podAffinity", "flock", "kubernetes.io/hostname")));
    assert_eq!(places(&cluster, "flock"), "333");
}

#[test]
fn a_spread_evens_out_domains_and_only_a_required_one_leaves_pods_pending() {
    let spread = |when: &str| {
        let rule = "maxSkew: 1, topologyKey: zone, labelSelector: {matchLabels: {app: web}}";
        workload("web", 6, &format!("topologySpreadConstraints: [{{{rule}, whenUnsatisfiable: {when}}}]"))
    };
    let cases = [
        ("DoNotSchedule", false, "112333"),
        ("ScheduleAnyway", false, "112333"),
        ("DoNotSchedule", true, "-----1"),
        ("DoNotSchedule, nodeTaintsPolicy: Honor", true, "111222"),
        ("DoNotSchedule, minDomains: 3", false, "----13"),
        ("ScheduleAnyway", true, "111222"),
    ];
    for (when, is_cordoned, expected) in cases {
        let mut cluster = with_zones();
        edit_node(&mut cluster, 3, &format!("spec: {{unschedulable: {is_cordoned}}}"));
        start(&mut cluster, &spread(when));
        assert_eq!(places(&cluster, "web"), expected, "{when}, cordoned: {is_cordoned}");
    }
}

#[test]
fn taints_keep_new_pods_away_and_only_no_execute_stops_running_ones() {
    let mut cluster = Cluster::new();
    let daemons = |name: &str| {
        let mut set = deployment("default", name, json!({}));
        set["kind"] = "DaemonSet".into();
        set
    };
    start(&mut cluster, &daemons("early"));
    edit_node(&mut cluster, 1, "spec: {taints: [{key: own, effect: NoSchedule}]}");
    edit_node(&mut cluster, 2, "spec: {taints: [{key: slow, effect: PreferNoSchedule}]}");
    start(&mut cluster, &daemons("late"));
    start(&mut cluster, &workload("web", 2, ""));
    let brief = "tolerations: [{key: own, effect: NoExecute, tolerationSeconds: 60}, {operator: Exists}]";
    start(&mut cluster, &workload("guest", 3, brief));
    assert_eq!(["early", "late", "web", "guest"].map(|app| places(&cluster, app)), ["123", "23", "33", "123"]);

    edit_node(&mut cluster, 1, "spec: {unschedulable: true, taints: [{key: own, effect: NoExecute}]}");
    assert_eq!(["early", "guest"].map(|app| places(&cluster, app)), ["23", "123"]);
    cluster.now = cluster.now.plus(Duration::from_secs(60));
    cluster.settle();
    assert_eq!(places(&cluster, "guest"), "223");
}

#[test]
fn dockers_update_of_a_node_keeps_its_taints() {
    let mut cluster = Cluster::new();
    edit_node(&mut cluster, 2, "spec: {taints: [{key: own, effect: NoSchedule}]}");
    let version = cluster.view().find_node("node2").unwrap().meta.version;
    let update = Intent::UpdateNode { reference: "node2".into(), version, spec: NodeSpec::default() };
    cluster.ask(&Caller::OWNER, &update).unwrap();
    assert_eq!(cluster.get("nodes", "", "node2").unwrap()["spec"]["taints"][0]["key"], "own");
    edit_node(&mut cluster, 2, "spec: {taints: null}");
    assert_eq!(cluster.get("nodes", "", "node2").unwrap()["spec"], json!({}));
}

#[test]
fn a_pod_waits_for_its_priority_class_and_then_makes_room() {
    for (policy, expected) in [("PreemptLowerPriority", "-23"), ("Never", "123")] {
        let mut cluster = Cluster::new();
        let large = "containers: [{name: main, image: busybox, resources: {requests: {cpu: 10}}}]";
        start(&mut cluster, &workload("batch", 3, large));
        start(&mut cluster, &workload("web", 1, &format!("{large}, priorityClassName: high")));
        assert_event(&cluster, "the priority class high does not exist");
        let class = "apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: high}\nvalue: 100000";
        start(&mut cluster, &yaml(&format!("{class}\npreemptionPolicy: {policy}")));
        assert_eq!(places(&cluster, "batch"), expected);
    }
}

#[test]
fn an_operator_steers_neither_other_namespaces_nor_a_privileged_pod() {
    let mut cluster = Cluster::new();
    let privileged = "containers: [{name: main, image: busybox, securityContext: {privileged: true}}]";
    start(&mut cluster, &workload("tool", 1, &format!("{privileged}, nodeName: node2")));
    cluster.act_as("operator:default");
    start(&mut cluster, &workload("tool", 2, &format!("{privileged}, nodeName: node2")));
    start(&mut cluster, &workload("web", 1, &required("podAntiAffinity", "web", "zone")));
    let refused = [
        workload("tool", 1, &format!("{privileged}, nodeName: node1")),
        workload("web", 1, "priorityClassName: system-node-critical"),
        workload("web", 1, &required("podAntiAffinity", "web", "zone, namespaceSelector: {}")),
        workload("web", 1, &required("podAntiAffinity", "web", "zone, namespaces: [shop]")),
    ];
    for object in refused {
        assert_eq!(cluster.apply(&object.to_string()).unwrap_err().code(), 403, "{object}");
    }
    assert_eq!(cluster.patch("nodes", "", "node1", yaml("spec: {unschedulable: true}")).unwrap_err().code(), 403);
}

#[test]
fn a_bad_rule_is_refused_with_its_path() {
    let object = workload("web", 1, &required("podAffinity", "web", "''"));
    let error = Cluster::new().apply(&object.to_string()).unwrap_err();
    let path = " spec.template.spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey";
    assert!(error.message().contains(path), "{error}");
}

#[test]
fn a_budget_allows_the_next_eviction_once_the_last_pod_is_replaced() {
    for limit in ["minAvailable: 2", "minAvailable: 50%", "maxUnavailable: 1", "maxUnavailable: 10%"] {
        let mut cluster = Cluster::new();
        start(&mut cluster, &workload("web", 3, ""));
        start(&mut cluster, &budget("web", limit));
        assert_eq!(cluster.get("poddisruptionbudgets", "default", "web").unwrap()["status"]["disruptionsAllowed"], 1);
        let pods = pods_of(&cluster, "web");
        evict(&mut cluster, pods[0].name()).unwrap();
        assert_eq!(evict(&mut cluster, pods[1].name()).unwrap_err().code(), 429, "{limit}");
        cluster.settle();
        evict(&mut cluster, pods[1].name()).unwrap();
    }
}

#[test]
fn posted_events_are_limited_and_expire() {
    let mut cluster = Cluster::new();
    for number in 0..=200 {
        let mut event = yaml(&plain("Event", "default", &format!("web.{number}")));
        event["involvedObject"] = json!({"kind": "Pod", "namespace": "default", "name": "web"});
        cluster.apply(&event.to_string()).unwrap();
    }
    assert_eq!(cluster.list("events", "default").len(), 200);
    assert_eq!(cluster.get("events", "default", "web.0").unwrap_err().code(), 404);
    cluster.now = cluster.now.plus(Duration::from_hours(1));
    cluster.settle();
    assert_eq!(cluster.list("events", "default").len(), 0);
}

#[test]
fn a_pod_takes_an_extended_resource_from_the_lowest_priorities() {
    let mut cluster = Cluster::new();
    let resources = vec![GenericResource::Discrete { kind: "example.com/seat".into(), value: 100 }];
    let spec =
        NodeSpec { marks: Some(Box::new(NodeMarks { resources, ..NodeMarks::default() })), ..NodeSpec::default() };
    let node_id = cluster.view().find_node("node2").unwrap().id.clone();
    cluster.commit(vec![Change::SetNodeSpec { node_id, spec }]);
    for (value, name, seats) in [(1, "a", 20), (2, "b", 30), (3, "c", 45), (4, "d", 50)] {
        let version = "scheduling.k8s.io/v1";
        let class = json!({"apiVersion": version, "kind": "PriorityClass", "metadata": {"name": name}, "value": value});
        start(&mut cluster, &class);
        let mut object = deployment("default", name, json!({"resources": {"limits": {"example.com/seat": seats}}}));
        object["spec"]["template"]["spec"]["priorityClassName"] = name.into();
        start(&mut cluster, &object);
    }
    assert_eq!(["a", "b", "c", "d"].map(|app| places(&cluster, app)), ["-", "-", "2", "2"]);
}
