//! LimitRanges: the defaults and bounds of the resources of containers, pods and claims.

use serde_json::Value;
use skep_kubeapi::{Status, quantity};

use super::pod_specs;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::Kind;
use crate::names;
use crate::write::Write;

pub(super) const RANGES: &str = "limitranges";
const CLAIM: &str = "PersistentVolumeClaim";

pub(crate) struct LimitRanges;

impl Kind for LimitRanges {
    fn resource(&self) -> &'static str {
        RANGES
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.limits", Use::Done),
            ("spec.limits.type", Use::Only(&["Container", "Pod", CLAIM], "only these have resources")),
        ]
    }

    fn write(&self, _write: &mut Write<'_>, _object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        Ok(())
    }
}

fn entries(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.as_object().into_iter().flatten()
}

/// Gives a user's new pod its defaults, and checks it or a claim.
pub(crate) fn apply_limits(write: &Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
    match write.name.resource.as_str() {
        "pods" if old.is_none() => enforce(write, &mut object["spec"], false),
        "persistentvolumeclaims" if old.is_none_or(|old| old["spec"] != object["spec"]) => {
            enforce(write, &mut object["spec"], true)
        }
        _ => Ok(()),
    }
}

/// Gives the template of a workload's service the defaults, and checks it. An unchanged one keeps those that it got, so
/// that no pod is replaced. The workload itself stays as its client wrote it.
pub(crate) fn limit_template(write: &Write<'_>, template: &mut Value) -> Result<(), Status> {
    /// The member of a template with defaults that has the hash of that template without them.
    const WRITTEN: &str = "hashWithoutDefaults";
    if write.name.resource == "pods" {
        return Ok(());
    }
    let service = names::service_of(write.view, &write.name);
    let present =
        service.and_then(|service| service.spec.task.pod.as_ref()?.identity.as_ref()?.template.parse::<Value>().ok());
    let mut written = template.clone();
    written.sort_all_objects();
    let hash = names::short_hash(&written.to_string());
    match present {
        Some(present) if present == written => {}
        Some(present) if present[WRITTEN] == hash => *template = present,
        _ => {
            enforce(write, &mut template["spec"], false)?;
            if *template != written {
                template[WRITTEN] = hash.into();
            }
        }
    }
    Ok(())
}

fn limits(ranges: &[Value]) -> impl Iterator<Item = &Value> {
    ranges.iter().flat_map(|range| range["spec"]["limits"].items())
}

pub(super) fn with_defaults(ranges: &[Value], pod: &Value) -> Value {
    let mut pod = pod.clone();
    for list in ["containers", "initContainers"] {
        for container in pod.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            limits(ranges)
                .filter(|limit| limit["type"] == "Container")
                .for_each(|limit| add_defaults(&mut container["resources"], limit));
        }
    }
    pod
}

fn enforce(write: &Write<'_>, spec: &mut Value, is_claim: bool) -> Result<(), Status> {
    let ranges = write.documents(RANGES, Some(&write.name.namespace));
    *spec = with_defaults(&ranges, spec);
    let checked =
        limits(&ranges).filter(|limit| is_claim == (limit["type"] == CLAIM)).try_for_each(|limit| match limit["type"]
            .text()
        {
            "Pod" => check(limit, &|list, name| pod_specs::of_pod(spec, list, name)),
            CLAIM => check(limit, &|_, name| pod_specs::amount(spec, "requests", name)),
            _ => pod_specs::containers(spec)
                .try_for_each(|container| check(limit, &|list, name| pod_specs::amount(container, list, name))),
        });
    checked.map_err(|why| write.forbidden(format!("{why}: see `kubectl describe limitranges`")))
}

fn add_defaults(resources: &mut Value, limit: &Value) {
    for (defaults, list) in [("defaultRequest", "requests"), ("default", "limits")] {
        for (name, amount) in entries(&limit[defaults]) {
            if resources[list].get(name).is_none() && resources["limits"].get(name).is_none() {
                resources[list][name] = amount.clone();
            }
        }
    }
}

/// `amount` takes `requests` or `limits`, and the name of a resource.
fn check(limit: &Value, amount: &dyn Fn(&str, &str) -> Option<i64>) -> Result<(), String> {
    for (name, default) in entries(&limit["default"]) {
        if amount("requests", name) > amount("limits", name) {
            return Err(format!("a request for {name} is above the default limit of {}", default.text()));
        }
    }
    for (key, words) in
        [("min", "minimum"), ("max", "maximum"), ("maxLimitRequestRatio", "maximum ratio of limit to request of")]
    {
        for (name, given) in entries(&limit[key]) {
            let bound = quantity::millis(given).unwrap_or(0);
            let is_within = match (key, amount("requests", name), amount("limits", name)) {
                ("min", Some(request), _) => request >= bound,
                ("max", Some(request), Some(most)) => request.max(most) <= bound,
                (_, Some(request), Some(most)) => i128::from(most) * 1000 <= i128::from(request) * i128::from(bound),
                _ => false,
            };
            if !is_within {
                return Err(format!("{words} {name} usage per {} is {}", limit["type"].text(), given.text()));
            }
        }
    }
    Ok(())
}
