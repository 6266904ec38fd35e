//! Tests of Kubernetes Services and `NetworkPolicies`: addresses, published ports, and the traffic that a policy
//! allows.

use std::net::Ipv4Addr;
use std::sync::Arc;

use serde_json::{Value, json};
use skep_control::dispatch::assignments;
use skep_control::pod_network::Services;
use skep_model::kubernetes::policies::{AllowedPeers, PodFirewall};
use skep_model::services::service::Protocol;
use skep_model::worker::plan::HostPlan;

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
fn only_an_admin_publishes_a_port_or_lists_a_foreign_backend() {
    let mut cluster = Cluster::new();
    cluster.act_as("operator:default");
    cluster.apply(&service("web", "ports: [{port: 80}]")).unwrap();
    let endpoints =
        "{apiVersion: v1, kind: Endpoints, metadata: {name: db}, subsets: [{addresses: [{ip: 192.0.2.9}]}]}";
    for requested in [&service("web", "type: NodePort, ports: [{port: 80}]"), endpoints] {
        cluster.act_as("operator:default");
        assert_eq!(cluster.apply(requested).unwrap_err().code(), 403);
        cluster.act_as("admin");
        cluster.apply(requested).unwrap();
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

/// The plan of the pod's host.
fn plan_at(cluster: &Cluster, pod: &str) -> HostPlan {
    let node = find_task(cluster.view(), "default", pod).unwrap().node_id.clone().unwrap();
    skep_agent::dataplane::plan(&assignments(cluster.view(), &node), &node, 0)
}

fn backends(cluster: &Cluster, service: &str) -> Vec<Ipv4Addr> {
    Services::of(cluster.view()).0[&format!("default/{service}")]
        .backends
        .iter()
        .map(|backend| backend.address)
        .collect()
}

#[test]
fn a_pod_on_the_hosts_network_gives_its_host_the_services_and_their_names() {
    let mut cluster = Cluster::new();
    let spec = "{hostNetwork: true, dnsPolicy: ClusterFirstWithHostNet, containers: [{name: main, image: busybox}]}";
    cluster.apply(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: one}}, spec: {spec}}}")).unwrap();
    cluster.settle();
    let dns = find_task(cluster.view(), "default", "one").unwrap().spec.container.dns.clone().unwrap();
    assert_eq!(dns.search[0], "default.svc.cluster.local");
    let overlay = plan_at(&cluster, "one").overlays.remove(&cluster.view().pod_network().unwrap().id).unwrap();
    assert!(overlay.pods.has_host_pods);
    assert_eq!(
        overlay.zone.cluster.unwrap().names["kube-dns.kube-system.svc.cluster.local"],
        [overlay.gateway.unwrap()]
    );
    let of_host = format!("clusterIP: {}, ports: [{{port: 80}}]", overlay.pods.host_address.unwrap());
    assert_eq!(cluster.apply(&service("web", &of_host)).unwrap_err().code(), 422);
}

#[test]
fn an_operator_lists_an_own_pod_and_the_entry_ends_with_that_pod() {
    let mut cluster = with_pods();
    let one = address(&cluster, "one");
    cluster
        .apply("{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {type: NodePort, ports: [{port: 80}]}}")
        .unwrap();
    cluster.apply("{apiVersion: v1, kind: Namespace, metadata: {name: other}}").unwrap();
    let endpoints = |namespace: &str| {
        let subset = json!({"addresses": [{"ip": one}], "ports": [{"port": 81}]});
        let metadata = json!({"name": "db", "namespace": namespace});
        json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata, "subsets": [subset]}).to_string()
    };
    cluster.act_as("operator:other");
    assert_eq!(cluster.apply(&endpoints("other")).unwrap_err().code(), 403);
    cluster.act_as("operator:default");
    cluster.apply(&endpoints("default")).unwrap();
    cluster.settle();
    assert_eq!(backends(&cluster, "db"), [one]);
    assert_eq!(plan_at(&cluster, "one").ingress.unwrap().ports.pop_first().unwrap().1.ring.backends.len(), 1);

    cluster.delete("pods", "default", "one").unwrap();
    cluster.settle();
    assert!(backends(&cluster, "db").is_empty());
    cluster.patch("endpoints", "default", "db", json!({"metadata": {"annotations": {"leader": "none"}}})).unwrap();
    assert!(backends(&cluster, "db").is_empty());
}

#[test]
fn a_slice_adds_its_ready_addresses_to_the_service_that_its_label_names() {
    let mut cluster = Cluster::new();
    for name in ["first", "second"] {
        cluster.apply(&service(name, "ports: [{port: 80}]")).unwrap();
    }
    for (name, other) in [("first", "second"), ("second", "first")] {
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": "own", "labels": {"kubernetes.io/service-name": name}}, "ports": [{"port": 81}],
            "endpoints": [{"addresses": ["192.0.2.1"]}, {"addresses": ["192.0.2.2"], "conditions": {"ready": false}}],
        });
        cluster.apply(&slice.to_string()).unwrap();
        assert_eq!([backends(&cluster, name), backends(&cluster, other)], [vec![Ipv4Addr::new(192, 0, 2, 1)], vec![]]);
        assert!(!cluster.list("endpointslices", "default").iter().any(|slice| slice.name().starts_with(name)));
    }
    cluster.delete("endpointslices", "default", "own").unwrap();
    assert!(backends(&cluster, "second").is_empty());
}

#[test]
fn a_terminating_pod_stays_only_in_a_service_that_publishes_unready_ones() {
    let mut cluster = with_pods();
    cluster.apply(&service("ready", "ports: [{port: 80}]")).unwrap();
    cluster.apply(&service("all", "publishNotReadyAddresses: true, ports: [{port: 80}]")).unwrap();
    cluster.delete("pods", "default", "one").unwrap();
    while cluster.tick() {}
    assert_eq!(["ready", "all"].map(|name| backends(&cluster, name).len()), [1, 2]);
}

#[test]
fn the_guards_of_a_published_port_reach_the_hosts_and_only_an_admin_changes_them() {
    let mut cluster = with_pods();
    let ranges = "type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], ports: [{port: 81, nodePort: 30081}]";
    cluster.apply(&service("ranges", ranges)).unwrap();
    cluster.apply(&service("external", "externalIPs: [192.0.2.7], ports: [{port: 82}]")).unwrap();
    cluster.apply(&service("class", "type: LoadBalancer, loadBalancerClass: vpn, ports: [{port: 83}]")).unwrap();
    let ports = plan_at(&cluster, "one").ingress.unwrap().ports;
    for number in [81, 30081] {
        assert_eq!(ports[&(Protocol::Tcp, number)].clients.as_ref().unwrap()[0].last, Ipv4Addr::new(192, 0, 2, 255));
    }
    assert_eq!(ports[&(Protocol::Tcp, 82)].addresses, [Ipv4Addr::new(192, 0, 2, 7)]);
    assert!(!ports.contains_key(&(Protocol::Tcp, 83)));

    cluster.act_as("operator:default");
    for (name, spec) in [
        ("ranges", json!({"loadBalancerSourceRanges": null})),
        ("external", json!({"externalIPs": ["192.0.2.8"]})),
        ("class", json!({"loadBalancerClass": null})),
    ] {
        assert_eq!(
            cluster.patch("services", "default", name, json!({"spec": spec})).unwrap_err().code(),
            403,
            "{name}"
        );
    }
}

#[test]
fn a_pod_on_the_hosts_network_shares_its_port_only_with_a_load_balancer_that_leads_there() {
    let mut cluster = Cluster::new();
    let spec = "{hostNetwork: true, containers: [{name: main, image: busybox, ports: [{containerPort: 81}]}]}";
    let metadata = "{name: one, labels: {app: web}}";
    cluster.apply(&format!("{{apiVersion: v1, kind: Pod, metadata: {metadata}, spec: {spec}}}")).unwrap();
    for (target, is_shared) in [(82, false), (81, true)] {
        let spec = format!("type: LoadBalancer, ports: [{{port: 81, targetPort: {target}}}]");
        cluster.apply(&service("web", &spec)).unwrap();
        cluster.settle();
        assert_eq!(Services::of(cluster.view()).0["default/web"].obstacle.is_none(), is_shared);
    }
}
