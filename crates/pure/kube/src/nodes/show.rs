//! Builds the Kubernetes Node object for a swarm node, and its row in `kubectl get nodes`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skep_model::kubernetes::scheduling::Taint;
use skep_model::nodes::disk;
use skep_model::nodes::node::{Availability, Node, NodeState, normal_architecture};
use skep_model::services::node_selection::WELL_KNOWN_LABELS;
use skep_store::View;

use crate::json::Json;
use crate::kind::Column;
use crate::meta;
use crate::placement::extended;

/// A node has no limit of pods, but clients divide by it.
const SHOWN_PODS: &str = "1k";

pub(super) const COLUMNS: &[Column] = &[
    Column { name: "Status", is_wide: false, cell: |node, _| status_cell(node) },
    Column { name: "Roles", is_wide: false, cell: |node, _| roles_cell(node) },
    Column { name: "Age", is_wide: false, cell: |node, now| meta::age(node, now).into() },
    Column { name: "Version", is_wide: false, cell: |node, _| info_cell(node, "kubeletVersion") },
    Column { name: "Internal-IP", is_wide: true, cell: |node, _| node["status"]["addresses"][0]["address"].clone() },
    Column { name: "Container-Runtime", is_wide: true, cell: |node, _| info_cell(node, "containerRuntimeVersion") },
];

/// A host that joins again leaves a node with its name behind. The older nodes of a name get their id added.
pub(crate) fn by_name(view: &View) -> BTreeMap<String, &Node> {
    let mut nodes = Vec::from_iter(view.nodes());
    nodes.sort_by_key(|node| node.meta.created_at);
    let mut named = BTreeMap::new();
    for node in nodes.into_iter().rev() {
        let name = node.kubernetes_name();
        let name = if named.contains_key(&name) { format!("{name}-{}", node.id) } else { name };
        named.insert(name, &**node);
    }
    named
}

pub(super) fn object(name: &str, node: &Node) -> Value {
    let mut object = meta::derived("nodes", "", name, node.id.as_str(), node.meta.created_at, node.meta.version);
    let keys = node.spec.labels.keys().map(String::as_str).chain(WELL_KNOWN_LABELS);
    let labels = BTreeMap::from_iter(keys.filter_map(|key| Some((key, node.kubernetes_label(key)?))));
    object["metadata"]["labels"] = json!(labels);
    if let Some(marks) = node.spec.marks.as_ref().filter(|marks| !marks.annotations.is_empty()) {
        object["metadata"]["annotations"] = json!(marks.annotations);
    }
    object["spec"] = json!({});
    if node.spec.availability != Availability::Active {
        object["spec"]["unschedulable"] = true.into();
    }
    if !node.taints().is_empty() {
        object["spec"]["taints"] = node.taints().iter().map(taint).collect();
    }
    object["status"] = status(node);
    object
}

fn taint(taint: &Taint) -> Value {
    let mut shown = json!({"key": taint.key, "effect": taint.effect.as_str()});
    if !taint.value.is_empty() {
        shown["value"] = taint.value.as_str().into();
    }
    shown
}

fn status(node: &Node) -> Value {
    let host = &node.description;
    let millis = host.nano_cpus / 1_000_000;
    let cpu = if millis % 1000 == 0 { (millis / 1000).to_string() } else { format!("{millis}m") };
    let mut capacity = json!({"cpu": cpu, "memory": format!("{}Ki", host.memory_bytes >> 10), "pods": SHOWN_PODS});
    extended::add_capacity(node, &mut capacity);
    let mut addresses =
        Vec::from_iter(node.status.address.map(|address| json!({"type": "InternalIP", "address": address})));
    addresses.push(json!({"type": "Hostname", "address": host.hostname}));
    json!({
        "capacity": capacity,
        "allocatable": capacity,
        "conditions": conditions(node),
        "addresses": addresses,
        "daemonEndpoints": {"kubeletEndpoint": {"Port": skep_access::KUBELET_PORT}},
        // Generated clients demand every member.
        "nodeInfo": {
            "architecture": normal_architecture(&host.architecture),
            "operatingSystem": host.os,
            "containerRuntimeVersion": format!("skep://{}", host.engine_version),
            "kubeletVersion": skep_kubeapi::discovery::GIT_VERSION,
            "machineID": node.id.as_str(),
            "bootID": "",
            "kernelVersion": "",
            "kubeProxyVersion": "",
            "osImage": "",
            "systemUUID": "",
        },
    })
}

fn conditions(node: &Node) -> [Value; 2] {
    let condition = |kind: &str, (status, reason, message): (&str, &str, &str)| {
        json!({
            "type": kind,
            "status": status,
            "reason": reason,
            "message": message,
            "lastHeartbeatTime": meta::time(node.meta.updated_at),
            "lastTransitionTime": meta::time(node.status.since),
        })
    };
    let disk = match disk::is_nearly_full(node) {
        true => ("True", "KubeletHasDiskPressure", "its disk is nearly full"),
        false => ("False", "KubeletHasNoDiskPressure", "its disk has room"),
    };
    let ready = match node.status.state {
        NodeState::Ready => ("True", "KubeletReady", "it has a session with the leader"),
        _ => ("Unknown", "NodeStatusUnknown", node.status.message.as_str()),
    };
    [condition("DiskPressure", disk), condition("Ready", ready)]
}

fn status_cell(node: &Value) -> Value {
    let mut conditions = node["status"]["conditions"].items().iter();
    let is_ready = conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
    let cordon = if node["spec"]["unschedulable"].is_true() { ",SchedulingDisabled" } else { "" };
    format!("{}{cordon}", if is_ready { "Ready" } else { "NotReady" }).into()
}

fn roles_cell(node: &Value) -> Value {
    let labels = node["metadata"]["labels"].text_map();
    let roles = Vec::from_iter(labels.keys().filter_map(|key| key.strip_prefix("node-role.kubernetes.io/")));
    if roles.is_empty() { "<none>".into() } else { roles.join(",").into() }
}

fn info_cell(node: &Value, key: &str) -> Value {
    node["status"]["nodeInfo"][key].clone()
}
