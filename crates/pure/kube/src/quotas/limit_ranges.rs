//! LimitRanges: the defaults and bounds of the resources of containers, pods and claims.

use serde_json::Value;
use skep_kubeapi::{Status, quantity};

use super::pod_specs;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::Kind;
use crate::write::Write;

const RANGES: &str = "limitranges";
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

/// Puts the defaults into a new or changed template, and checks it. An unchanged one stays, so no pod is replaced.
pub(crate) fn apply_limits(write: &Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
    let plural = write.name.resource.as_str();
    let is_claim = plural == "persistentvolumeclaims";
    let Some(spec_at) = pod_specs::pointer(plural).or(is_claim.then_some("/spec")) else { return Ok(()) };
    let is_settled = old.is_some_and(|old| plural == "pods" || old.pointer(spec_at) == object.pointer(spec_at));
    let Some(spec) = object.pointer_mut(spec_at).filter(|_| !is_settled) else { return Ok(()) };
    let ranges = write.documents(RANGES, Some(&write.name.namespace));
    let limits = || {
        ranges
            .iter()
            .flat_map(|range| range["spec"]["limits"].items())
            .filter(|limit| is_claim == (limit["type"] == CLAIM))
    };
    for list in ["containers", "initContainers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            limits().for_each(|limit| add_defaults(&mut container["resources"], limit));
        }
    }
    let checked = limits().try_for_each(|limit| match limit["type"].text() {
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
