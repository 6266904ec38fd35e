//! Computes the status of Kubernetes Services, and finds the Services whose published ports do not work. Also builds
//! the objects for built-in Services, such as the one for DNS.

use serde_json::{Value, json};
use skep_control::pod_network::Services;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::selector::Selector;
use skep_model::kubernetes::services::{DNS_SERVICE, PortTarget, ResolvedService, ServiceBackend};
use skep_model::nodes::node::NodeState;
use skep_store::View;

use super::exposure::is_own_balancer;
use super::ports::key_of;
use crate::json::Json;
use crate::kind::{Column, Scope};
use crate::{meta, namespaces, selectors};

/// Number of hosts that a load balancer's status names. All hosts answer.
const MAX_SHOWN_HOSTS: usize = 10;

pub(super) const COLUMNS: &[Column] = &[
    Column { name: "Type", is_wide: false, cell: |object, _| object["spec"]["type"].clone() },
    Column {
        name: "Cluster-IP",
        is_wide: false,
        cell: |object, _| or_none(object["spec"]["clusterIP"].text().to_owned()),
    },
    Column { name: "External-IP", is_wide: false, cell: |object, _| or_none(external_addresses(object)) },
    Column { name: "Port(s)", is_wide: false, cell: |object, _| or_none(ports(object)) },
    Column {
        name: "Selector",
        is_wide: true,
        cell: |object, _| or_none(selectors::to_text(&Selector::of_labels(object["spec"]["selector"].text_map()))),
    },
];

pub(super) fn or_none(text: String) -> Value {
    if text.is_empty() { "<none>".into() } else { text.into() }
}

fn external_addresses(object: &Value) -> String {
    match (object["spec"]["type"].text(), object["status"]["loadBalancer"]["ingress"].items()) {
        ("ExternalName", _) => object["spec"]["externalName"].text().to_owned(),
        ("LoadBalancer", []) => "<pending>".to_owned(),
        (_, []) => object["spec"]["externalIPs"].texts().join(","),
        (_, hosts) => Vec::from_iter(hosts.iter().map(|host| host["ip"].text())).join(","),
    }
}

fn ports(object: &Value) -> String {
    let shown = object["spec"]["ports"].items().iter().map(|port| match port.get("nodePort") {
        Some(node_port) => format!("{}:{node_port}/{}", port["port"], port["protocol"].text()),
        None => format!("{}/{}", port["port"], port["protocol"].text()),
    });
    Vec::from_iter(shown).join(",")
}

pub(super) fn add(view: &View, object: &mut Value) {
    object["status"] = json!({"loadBalancer": {}});
    let has_ports = || Services::of(view).0.get(&key_of(object)).is_some_and(|service| service.obstacle.is_none());
    if is_own_balancer(&object["spec"]) && has_ports() {
        let hosts =
            view.nodes().filter(|node| node.status.state != NodeState::Down).filter_map(|node| node.status.vtep());
        object["status"]["loadBalancer"]["ingress"] =
            hosts.take(MAX_SHOWN_HOSTS).map(|address| json!({"ip": address})).collect();
    }
}

pub(super) fn derived(view: &View, scope: Scope<'_>) -> Vec<Value> {
    let show = |key: &str, service: &ResolvedService| {
        let (namespace, name) = key.split_once('/').filter(|(namespace, name)| scope.has(namespace, name))?;
        if view.document(&ObjectName::new("services", namespace, name)).is_some() {
            return None;
        }
        let (created, index) = namespaces::origin(view, namespace);
        let mut object = meta::derived("services", namespace, name, &format!("service {key}"), created, index);
        let address = service.spec.address.map_or_else(|| "None".to_owned(), |address| address.to_string());
        let ports = service.spec.ports.iter().filter_map(|port| {
            let PortTarget::Number(target) = port.target else { return None };
            Some(json!({"name": port.name, "protocol": port.protocol.as_str().to_uppercase(), "port": port.port, "targetPort": target}))
        });
        object["spec"] = json!({"type": "ClusterIP", "clusterIP": address, "clusterIPs": [address], "ports": Value::from_iter(ports)});
        if key == DNS_SERVICE {
            object["metadata"]["labels"] = json!({"k8s-app": "kube-dns"});
        }
        add(view, &mut object);
        Some(object)
    };
    Services::of(view).0.iter().filter_map(|(key, service)| show(key, service)).collect()
}

/// The Services whose published ports do not work, each with the reason and the message of an event.
pub(crate) fn problems(view: &View) -> Vec<(ObjectName, &'static str, String)> {
    let is_outside_mesh = |backend: &&ServiceBackend| {
        let task = backend.task.as_ref().and_then(|id| view.task(id));
        let has_joined = task.zip(view.ingress_network()).is_some_and(|(task, ingress)| task.joins(&ingress.id));
        backend.is_ready && !has_joined && view.nodes().all(|node| node.status.vtep() != Some(backend.address))
    };
    let pod_subnet = view.pod_network().and_then(|network| network.spec.subnet);
    let mut found = Vec::new();
    for (key, service) in Services::of(view).0.iter().filter(|(_, service)| service.spec.is_published()) {
        let Some(name) = ObjectName::parse(&format!("services/{key}")) else { continue };
        found.extend(service.obstacle.clone().map(|why| (name.clone(), "PortInUse", why)));
        let spec = &service.spec;
        let is_relayed =
            |backend: &ServiceBackend| spec.ports.iter().all(|port| spec.relays(backend, port.protocol, pod_subnet));
        if let Some(backend) = service.backends.iter().filter(is_outside_mesh).find(|backend| !is_relayed(backend)) {
            let reason = match backend.task {
                Some(_) => "the network ingress is full",
                None if spec.is_local_outside => "externalTrafficPolicy is Local",
                None => "they lead to this namespace's pods, and by TCP and UDP to other machines",
            };
            let why = format!("published ports do not lead to {}: {reason}", backend.address);
            found.push((name, "NotInMesh", why));
        }
    }
    found
}
