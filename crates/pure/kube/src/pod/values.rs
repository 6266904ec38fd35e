//! Reads values from a `PodSpec`: numbers, paths, and the sources of environment variables and mounted files, such as a
//! `ConfigMap`.

use std::time::Duration;

use serde_json::Value;
use skep_kubeapi::quantity;
use skep_model::kubernetes::pod_setup::{DataRef, Import, ValueSource, Variable};
use skep_model::path::clean;

use crate::json::Json;

/// Longer times are cut to a year, so that no sum of them overflows.
const MAX_SECONDS: u64 = 365 * 86_400;

pub(super) fn number<T: TryFrom<u64>>(value: &Value) -> Option<T> {
    value.as_u64()?.try_into().ok()
}

pub(super) fn seconds(value: &Value, default: u64) -> Duration {
    Duration::from_secs(value.as_u64().unwrap_or(default).min(MAX_SECONDS))
}

pub(crate) fn deadline(pod: &Value) -> Option<Duration> {
    pod.get("activeDeadlineSeconds").map(|given| seconds(given, MAX_SECONDS))
}

pub(super) fn absolute(path: &str) -> String {
    clean(&format!("/{path}"))
}

pub(super) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    pod["containers"].items().iter().chain(pod["initContainers"].items())
}

/// A container's request for a resource, which is by default its limit.
pub(super) fn requested<'a>(container: &'a Value, name: &str) -> &'a Value {
    container["resources"]["requests"].get(name).unwrap_or(&container["resources"]["limits"][name])
}

/// Finds the member of `holder` that names a ConfigMap or a Secret: `configMap` or `secret`, with the suffix.
pub(super) fn data_in<'a>(holder: &'a Value, suffix: &str) -> Option<(DataRef, &'a Value)> {
    let secret = holder.get(format!("secret{suffix}"));
    let given = secret.or_else(|| holder.get(format!("configMap{suffix}")))?;
    let name = given.get("secretName").unwrap_or(&given["name"]).text().to_owned();
    Some((DataRef { is_secret: secret.is_some(), name, is_optional: given["optional"].is_true() }, given))
}

pub(super) fn imports(container: &Value) -> Vec<Import> {
    let import =
        |entry: &Value| Some(Import { data: data_in(entry, "Ref")?.0, prefix: entry["prefix"].text().to_owned() });
    container["envFrom"].items().iter().filter_map(import).collect()
}

pub(super) fn variables(namespace: &str, pod: &Value, container: &Value) -> Result<Vec<Variable>, String> {
    let variable = |entry: &Value| {
        let from = &entry["valueFrom"];
        let source = match data_in(from, "KeyRef") {
            Some((data, given)) => ValueSource::Key { data, key: given["key"].text().to_owned() },
            None if from.is_null() => ValueSource::Text(entry["value"].text().to_owned()),
            None => downward(namespace, pod, container, from)?,
        };
        Ok(Variable { name: entry["name"].text().to_owned(), source })
    };
    container["env"].items().iter().map(variable).collect()
}

pub(super) fn account(pod: &Value) -> &str {
    let names = [pod["serviceAccountName"].text(), pod["serviceAccount"].text()];
    names.into_iter().find(|name| !name.is_empty()).unwrap_or("default")
}

/// Reads the `fieldRef` or `resourceFieldRef` of `from`.
pub(super) fn downward(namespace: &str, pod: &Value, container: &Value, from: &Value) -> Result<ValueSource, String> {
    if let Some(selector) = from.get("resourceFieldRef") {
        return resource(pod, container, selector);
    }
    let path = from["fieldRef"]["fieldPath"].text();
    let indexed = path.strip_suffix("']").and_then(|rest| rest.split_once("['"));
    Ok(match indexed.map_or((path, None), |(field, key)| (field, Some(key.to_owned()))) {
        ("metadata.labels", key) => ValueSource::Labels(key),
        ("metadata.annotations", key) => ValueSource::Annotations(key),
        ("metadata.name", None) => ValueSource::PodName,
        ("metadata.namespace", None) => ValueSource::Text(namespace.to_owned()),
        ("metadata.uid", None) => ValueSource::PodUid,
        ("spec.nodeName", None) => ValueSource::NodeName,
        ("spec.serviceAccountName", None) => ValueSource::Text(account(pod).to_owned()),
        ("status.hostIP" | "status.hostIPs", None) => ValueSource::NodeAddress,
        ("status.podIP" | "status.podIPs", None) => ValueSource::PodAddress,
        _ => return Err(format!("field label not supported: {path}")),
    })
}

fn resource(pod: &Value, own: &Value, selector: &Value) -> Result<ValueSource, String> {
    let container = match selector["containerName"].text() {
        "" => own,
        name => {
            containers(pod).find(|other| other["name"] == name).ok_or(format!("the pod has no container {name}"))?
        }
    };
    let path = selector["resource"].text();
    let (list, name) = path.split_once('.').unwrap_or((path, ""));
    let (read, unit): (fn(&Value) -> Option<i64>, _) =
        if name == "cpu" { (quantity::millis, 1000) } else { (quantity::units, 1) };
    let amount = |value: &Value| read(value).filter(|amount| *amount > 0).map(i64::unsigned_abs);
    let divisor = amount(&selector["divisor"]).unwrap_or(unit);
    let divided = |amount: u64| ValueSource::Text(amount.div_ceil(divisor).to_string());
    match (list, name, amount(&container["resources"]["limits"][name])) {
        ("requests", ..) => Ok(divided(amount(requested(container, name)).unwrap_or(0))),
        ("limits", _, Some(limit)) => Ok(divided(limit)),
        ("limits", "cpu", None) => Ok(ValueSource::NodeCpu { divisor }),
        ("limits", "memory", None) => Ok(ValueSource::NodeMemory { divisor }),
        _ => Err(format!("the container has no {path}: set it")),
    }
}
