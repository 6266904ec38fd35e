//! Fills in the values that Kubernetes gives to fields that a client has left out. The types of the object's fields
//! have already been checked.

mod fill;
mod pods;
mod workloads;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use self::fill::{each, fill};
use crate::catalog::Resource;

const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
const AFFINITY_SECONDS: u32 = 3 * 3600;

pub fn apply(resource: &Resource, object: &mut Value) {
    match resource.kind {
        _ if resource.custom.is_some() => {}
        "CustomResourceDefinition" => of_definition(object),
        "PodTemplate" => each(object, "template.spec", &pods::of_template),
        "LimitRange" => each(object, "spec.limits", &of_limit),
        "Pod" => each(object, "spec", &pods::of_pod),
        "Service" => {
            fill(object, "spec.type", "ClusterIP");
            each(object, "spec", &of_service);
        }
        "Secret" => of_secret(object),
        "Namespace" if object["metadata"].is_object() => {
            object["metadata"]["labels"]["kubernetes.io/metadata.name"] = object["metadata"]["name"].clone();
        }
        "Endpoints" => each(object, "subsets.ports", &|port| fill(port, "protocol", "TCP")),
        "EndpointSlice" => each(object, "ports", &|port| {
            fill(port, "name", "");
            fill(port, "protocol", "TCP");
        }),
        "NetworkPolicy" => of_network_policy(object),
        "PersistentVolumeClaim" => fill(object, "spec.volumeMode", "Filesystem"),
        "PersistentVolume" => {
            fill(object, "spec.volumeMode", "Filesystem");
            fill(object, "spec.persistentVolumeReclaimPolicy", "Retain");
            each(object, "spec.hostPath", &|source| fill(source, "type", ""));
        }
        "StorageClass" => {
            fill(object, "reclaimPolicy", "Delete");
            fill(object, "volumeBindingMode", "Immediate");
        }
        "PriorityClass" => fill(object, "preemptionPolicy", "PreemptLowerPriority"),
        "RoleBinding" | "ClusterRoleBinding" => {
            fill(object, "roleRef.apiGroup", RBAC_GROUP);
            each(object, "subjects", &|subject| {
                if subject["kind"] != "ServiceAccount" {
                    fill(subject, "apiGroup", RBAC_GROUP);
                }
            });
        }
        _ => workloads::apply(resource, object),
    }
}

fn of_service(spec: &mut Value) {
    fill(spec, "sessionAffinity", "None");
    if spec["sessionAffinity"] == "ClientIP" {
        fill(spec, "sessionAffinityConfig.clientIP.timeoutSeconds", AFFINITY_SECONDS);
    } else if let Some(members) = spec.as_object_mut() {
        members.shift_remove("sessionAffinityConfig");
    }
    each(spec, "ports", &|port| {
        fill(port, "protocol", "TCP");
        if port["targetPort"].is_null() || port["targetPort"] == 0 || port["targetPort"] == "" {
            port["targetPort"] = port["port"].clone();
        }
    });
    if spec["type"] != "ExternalName" {
        fill(spec, "internalTrafficPolicy", "Cluster");
    }
    if spec["type"] == "NodePort" || spec["type"] == "LoadBalancer" || spec["externalIPs"].is_array() {
        fill(spec, "externalTrafficPolicy", "Cluster");
    }
    if spec["type"] == "LoadBalancer" {
        fill(spec, "allocateLoadBalancerNodePorts", true);
    }
}

fn of_secret(secret: &mut Value) {
    fill(secret, "type", "Opaque");
    if let Some(Value::Object(texts)) = secret.as_object_mut().and_then(|members| members.shift_remove("stringData")) {
        for (key, text) in texts {
            secret["data"][key] = STANDARD.encode(text.as_str().unwrap_or("")).into();
        }
    }
}

fn of_network_policy(policy: &mut Value) {
    fill(policy, "spec.podSelector", json!({}));
    let has_egress = policy["spec"]["egress"].get(0).is_some();
    fill(policy, "spec.policyTypes", if has_egress { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) });
    each(policy, "spec.ingress|egress.ports", &|port| fill(port, "protocol", "TCP"));
}

/// The table does not describe this kind, so its fields may have any type here.
fn of_definition(definition: &mut Value) {
    let Some(kind) = definition["spec"]["names"]["kind"].as_str().map(str::to_owned) else { return };
    let spec = &mut definition["spec"];
    fill(spec, "names.singular", kind.to_lowercase());
    fill(spec, "names.listKind", format!("{kind}List"));
    fill(spec, "conversion", json!({"strategy": "None"}));
    let versions = spec.get_mut("versions").and_then(Value::as_array_mut).into_iter().flatten();
    for version in versions.filter(|version| version.is_object()) {
        fill(version, "served", false);
        fill(version, "storage", false);
    }
}

fn of_limit(limit: &mut Value) {
    if limit["type"] != "Container" {
        return;
    }
    for (from, to) in [("max", "default"), ("default", "defaultRequest"), ("min", "defaultRequest")] {
        for (name, amount) in limit.get(from).and_then(Value::as_object).cloned().unwrap_or_default() {
            if limit[to][&name].is_null() {
                limit[to][name] = amount;
            }
        }
    }
}
