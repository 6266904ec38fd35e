//! The defaults of pods and of their templates.

use serde_json::{Value, json};

use super::fill::{each, fill};
use crate::quantity;

const CONTAINERS: &str = "initContainers|containers";

/// A pod gets more than a template does.
pub(super) fn of_pod(spec: &mut Value) {
    fill(spec, "enableServiceLinks", true);
    if spec["serviceAccount"].is_null() {
        fill(spec, "serviceAccountName", "default");
    }
    of_template(spec);
    if spec["hostNetwork"] == true {
        each(spec, &format!("{CONTAINERS}.ports"), &|port| {
            let number = port["containerPort"].clone();
            fill(port, "hostPort", number);
        });
    }
    each(spec, &format!("{CONTAINERS}.resources"), &|resources| {
        for (name, limit) in resources["limits"].as_object().cloned().into_iter().flatten() {
            if resources["requests"][&name].is_null() {
                resources["requests"][name] = limit;
            }
        }
    });
}

pub(super) fn of_template(spec: &mut Value) {
    fill(spec, "restartPolicy", "Always");
    fill(spec, "terminationGracePeriodSeconds", 30);
    fill(spec, "dnsPolicy", "ClusterFirst");
    fill(spec, "securityContext", json!({}));
    fill(spec, "schedulerName", "default-scheduler");
    if let Some(account) = spec.get("serviceAccountName").or_else(|| spec.get("serviceAccount")).cloned() {
        spec["serviceAccountName"] = account.clone();
        spec["serviceAccount"] = account;
    }
    each(spec, CONTAINERS, &of_container);
    each(spec, "volumes", &of_volume);
}

fn pull_policy(image: &Value) -> &'static str {
    let image = image.as_str().unwrap_or("");
    let (name, digest) = image.split_once('@').unwrap_or((image, ""));
    let tag = name.rsplit_once(':').map(|(_, tag)| tag).filter(|tag| !tag.contains('/'));
    if tag == Some("latest") || (tag.is_none() && digest.is_empty()) { "Always" } else { "IfNotPresent" }
}

fn of_container(container: &mut Value) {
    let policy = pull_policy(&container["image"]);
    fill(container, "resources", json!({}));
    fill(container, "terminationMessagePath", "/dev/termination-log");
    fill(container, "terminationMessagePolicy", "File");
    fill(container, "imagePullPolicy", policy);
    each(container, "ports", &|port| fill(port, "protocol", "TCP"));
    each(container, "resources.limits|requests", &|amounts| {
        amounts.as_object_mut().into_iter().flatten().for_each(|(_, amount)| quantity::round_to_millis(amount));
    });
    each(container, "env.valueFrom", &of_references);
    each(container, "lifecycle.postStart|preStop", &of_handler);
    each(container, "livenessProbe|readinessProbe|startupProbe", &|probe| {
        of_handler(probe);
        for (key, default) in
            [("timeoutSeconds", 1), ("periodSeconds", 10), ("successThreshold", 1), ("failureThreshold", 3)]
        {
            fill(probe, key, default);
        }
    });
}

fn of_handler(handler: &mut Value) {
    each(handler, "grpc", &|call| fill(call, "service", ""));
    each(handler, "httpGet", &|request| {
        fill(request, "path", "/");
        fill(request, "scheme", "HTTP");
    });
}

fn of_references(source: &mut Value) {
    each(source, "fieldRef", &|reference| fill(reference, "apiVersion", "v1"));
    each(source, "resourceFieldRef", &|reference| fill(reference, "divisor", "0"));
}

fn of_volume(volume: &mut Value) {
    if volume.as_object().is_some_and(|members| members.keys().all(|key| key == "name")) {
        fill(volume, "emptyDir", json!({}));
    }
    each(volume, "configMap|secret|projected|downwardAPI", &|source| fill(source, "defaultMode", 0o644));
    each(volume, "downwardAPI.items", &of_references);
    each(volume, "projected.sources.downwardAPI.items", &of_references);
    each(volume, "projected.sources.serviceAccountToken", &|token| fill(token, "expirationSeconds", 3600));
    each(volume, "hostPath", &|source| fill(source, "type", ""));
    each(volume, "image", &|source| {
        let policy = pull_policy(&source["reference"]);
        fill(source, "pullPolicy", policy);
    });
}
