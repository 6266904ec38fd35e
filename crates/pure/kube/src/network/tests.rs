use std::net::Ipv4Addr;
use std::sync::Arc;

use serde_json::{Value, json};
use skep_control::dispatch::assignments;
use skep_control::pod_network::Services;
use skep_model::kubernetes::policies::{AllowedPeers, PodFirewall};

use crate::json::Json;
use crate::names::find_task;
use crate::testing::{Cluster, yaml};
use crate::verbs::Verb;

fn service(name: &str, spec: &str) -> String {
    format!("{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{selector: {{app: web}}, {spec}}}}}")
}

/// The pods `one` and `two` have the port `http`, as 81 and 82. `other` has neither that nor their label.
fn with_pods() -> Cluster {
    let mut cluster = Cluster::new();
    for (name, app, port, number) in
        [("one", "web", "http", 81), ("two", "web", "http", 82), ("other", "other", "admin", 83)]
    {
        let container = json!({"name": "main", "image": "busybox", "ports": [{"name": port, "containerPort": number}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": app}}, "spec": {"containers": [container]}});
        cluster.apply(&pod.to_string()).unwrap();
    }
    cluster.settle();
    cluster
}

fn address(cluster: &Cluster, pod: &str) -> Ipv4Addr {
    find_task(cluster.view(), "default", pod).unwrap().networks[0].address.addr()
}

fn firewall(cluster: &mut Cluster, pod: &str, spec: &str) -> PodFirewall {
    cluster
        .apply(&format!(
            "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: only}}, spec: {spec}}}"
        ))
        .unwrap();
    let task = find_task(cluster.view(), "default", pod).unwrap();
    assignments(cluster.view(), task.node_id.as_ref().unwrap()).firewalls.remove(&task.id).unwrap_or_default()
}

fn allows(allowed: Option<&Vec<AllowedPeers>>, peer: Ipv4Addr, port: u16) -> bool {
    allowed.unwrap().iter().any(|rule| {
        let has_port = rule.ports.is_empty() || rule.ports.iter().any(|span| (span.first..=span.last).contains(&port));
        has_port && (rule.addresses.contains(&peer) || rule.ranges.iter().any(|range| range.contains(peer)))
    })
}

#[test]
fn an_update_keeps_the_address_and_the_node_port_and_nobody_else_gets_them() {
    let mut cluster = Cluster::new();
    let web = service("web", "type: NodePort, ports: [{port: 80}]");
    let spec = cluster.apply(&web).unwrap()["spec"].take();
    assert_eq!(cluster.send("services", "default", "web", Verb::Replace(yaml(&web))).unwrap()["spec"], spec);
    let (address, port) = (&spec["clusterIP"], &spec["ports"][0]["nodePort"]);
    for taken in [
        format!("clusterIP: {address}, ports: [{{port: 1}}]"),
        format!("type: NodePort, ports: [{{port: 1, nodePort: {port}}}]"),
    ] {
        assert_eq!(cluster.apply(&service("second", &taken)).unwrap_err().code(), 422);
    }
    let closed = cluster.patch("services", "default", "web", json!({"spec": {"type": "ClusterIP"}})).unwrap();
    assert_eq!(closed["spec"]["ports"][0]["nodePort"], Value::Null);
}

#[test]
fn the_second_load_balancer_of_a_port_waits_for_the_first() {
    let mut cluster = Cluster::new();
    let has_ports = |cluster: &Cluster, name| {
        cluster.get("services", "default", name).unwrap()["status"]["loadBalancer"]["ingress"].is_array()
    };
    for name in ["old", "new"] {
        cluster.apply(&service(name, "type: LoadBalancer, ports: [{port: 80}]")).unwrap();
        cluster.settle();
    }
    assert!(has_ports(&cluster, "old") && !has_ports(&cluster, "new"));
    assert!(
        cluster
            .list("events", "default")
            .iter()
            .any(|event| event["message"].text().contains("default/old uses port 80"))
    );
    cluster.delete("services", "default", "old").unwrap();
    assert!(has_ports(&cluster, "new"));
}

#[test]
fn only_an_admin_publishes_a_port_or_lists_backends() {
    let mut cluster = Cluster::new();
    cluster.act_as("operator:default");
    cluster.apply(&service("web", "ports: [{port: 80}]")).unwrap();
    let endpoints =
        "{apiVersion: v1, kind: Endpoints, metadata: {name: db}, subsets: [{addresses: [{ip: 192.0.2.9}]}]}";
    for wish in [&service("web", "type: NodePort, ports: [{port: 80}]"), endpoints] {
        cluster.act_as("operator:default");
        assert_eq!(cluster.apply(wish).unwrap_err().code(), 403);
        cluster.act_as("admin");
        cluster.apply(wish).unwrap();
    }
}

#[test]
fn only_published_pods_join_the_mesh_and_they_keep_running() {
    let mut cluster = with_pods();
    let before = address(&cluster, "one");
    cluster.apply(&service("web", "type: NodePort, ports: [{port: 80, targetPort: http}]")).unwrap();
    cluster.settle();
    assert_eq!(
        ["one", "two", "other"].map(|pod| find_task(cluster.view(), "default", pod).unwrap().networks.len()),
        [2, 2, 1]
    );
    let subsets = cluster.get("endpoints", "default", "web").unwrap()["subsets"].take();
    assert_eq!([&subsets[0]["ports"][0]["port"], &subsets[1]["ports"][0]["port"]], [81, 82]);
    assert_eq!(subsets[0]["addresses"][0]["ip"], before.to_string());
}

#[test]
fn a_named_port_that_the_server_lacks_allows_nothing() {
    let mut cluster = with_pods();
    let [one, two, other] = ["one", "two", "other"].map(|pod| address(&cluster, pod));
    let found =
        firewall(&mut cluster, "other", "{ingress: [{ports: [{port: http}]}], egress: [{ports: [{port: http}]}]}");
    assert_eq!(found.ingress, Some(Vec::new()));
    let verdicts =
        [(one, 81), (two, 82), (one, 82), (other, 83)].map(|(peer, port)| allows(found.egress.as_ref(), peer, port));
    assert_eq!(verdicts, [true, true, false, false]);
}

#[test]
fn a_policy_allows_its_pods_and_blocks_without_their_exceptions() {
    let mut cluster = with_pods();
    let spec = "{podSelector: {matchLabels: {app: web}}, ingress: [{from: [{podSelector: {matchLabels: {app: other}}}, \
        {namespaceSelector: {matchLabels: {team: none}}}, {ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.8/30]}}]}]}";
    assert_eq!(firewall(&mut cluster, "other", spec), PodFirewall::default());
    let found = firewall(&mut cluster, "one", spec);
    assert_eq!(["other", "two"].map(|pod| allows(found.ingress.as_ref(), address(&cluster, pod), 81)), [true, false]);
    assert_eq!(
        [7, 8, 11, 12].map(|last| allows(found.ingress.as_ref(), Ipv4Addr::new(192, 0, 2, last), 81)),
        [true, false, false, true]
    );
    assert_eq!(found.egress, None);
}

#[test]
fn a_change_of_a_pod_resolves_only_the_services_that_select_it() {
    let mut cluster = with_pods();
    let web = service("web", "ports: [{port: 80}]");
    cluster.apply(&web).unwrap();
    cluster.apply(&web.replace("web", "other")).unwrap();
    let node = find_task(cluster.view(), "default", "one").unwrap().node_id.clone().unwrap();
    let older = cluster.view().without_cache();
    let before = assignments(cluster.view(), &node);
    for (app, backends) in [("none", 1), ("web", 2), ("none", 1)] {
        cluster.patch("pods", "default", "two", json!({"metadata": {"labels": {"app": app}}})).unwrap();
        let now = assignments(cluster.view(), &node);
        assert_eq!(now.cluster_services["default/web"].backends.len(), backends);
        assert!(Arc::ptr_eq(&now.cluster_services["default/other"], &before.cluster_services["default/other"]));
        assert!(Arc::ptr_eq(&now.service_variables["default"], &before.service_variables["default"]));
    }
    assert_eq!(Services::of(&older).0, before.cluster_services);

    cluster.apply(&web.replace("80", "81")).unwrap();
    let now = assignments(cluster.view(), &node);
    assert_eq!(now.cluster_services["default/web"].spec.ports[0].port, 81);
    assert!(now.service_variables["default"].contains(&"WEB_SERVICE_PORT=81".to_owned()));
}

#[test]
fn a_pod_on_the_hosts_network_is_warned_that_it_reaches_no_service() {
    let mut cluster = Cluster::new();
    let spec = "{hostNetwork: true, containers: [{name: main, image: busybox}]}";
    cluster.apply(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: one}}, spec: {spec}}}")).unwrap();
    assert!(cluster.warnings.concat().contains("with hostNetwork a pod reaches no Service"));
}
