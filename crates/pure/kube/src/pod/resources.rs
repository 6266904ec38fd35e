//! Converts pod-level CPU and memory requests and limits to requests and limits of the pod's containers. This is needed
//! because skep gives a pod no cgroup of its own.

use serde_json::Value;
use skep_kubeapi::quantity;

use super::values::{containers, requested};
use crate::json::Json;

const SHARED: [&str; 2] = ["cpu", "memory"];

/// Returns the PodSpec in which each container has at most the pod's limits, and the requests add up to the pod's.
pub(crate) fn share_resources(pod: &Value) -> Result<Value, String> {
    let mut shared = pod.clone();
    let lists = ["limits", "requests"].into_iter().filter_map(|list| pod["resources"][list].as_object());
    for (name, amount) in lists.flatten() {
        if !SHARED.contains(&name.as_str()) {
            return Err(format!("a pod has only cpu and memory: ask for {name} in a container"));
        }
        if quantity::millis(amount).is_none_or(i64::is_negative) {
            return Err(format!("{amount} is no valid amount of {name}"));
        }
    }
    for name in SHARED.into_iter().filter(|name| !requested(pod, name).is_null()) {
        let pod_limit = limit(pod, name);
        let mut rest = unshared_request(pod, name)?;
        for list in ["containers", "initContainers"] {
            for container in shared.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                let (own_request, own_limit) = (request(container, name), limit(container, name).or(pod_limit));
                if pod_limit.is_some_and(|most| own_limit > Some(most) || own_request > most) {
                    return Err(format!(
                        "the container {} has more {name} than the pod's limit",
                        container["name"].text()
                    ));
                }
                let room = own_limit.map_or(rest, |most| most.saturating_sub(own_request).clamp(0, rest));
                rest -= room;
                container["resources"]["requests"][name] = format!("{}m", own_request.saturating_add(room)).into();
                if let Some(most) = own_limit {
                    container["resources"]["limits"][name] = format!("{most}m").into();
                }
            }
        }
    }
    if let Some(name) = loose_limits(&shared).next() {
        return Err(format!("containers cannot share a limit: give them {name} limits that add up to the pod's"));
    }
    Ok(shared)
}

/// The resources of which the containers together could use more than the pod's limit.
fn loose_limits(shared: &Value) -> impl Iterator<Item = &'static str> {
    SHARED.into_iter().filter(|name| {
        let sum = running(shared).filter_map(|container| limit(container, name)).fold(0, i64::saturating_add);
        limit(shared, name).is_some_and(|most| sum > most)
    })
}

/// The part of the pod's request that no container asks for. The limit is its default only if none asks for any.
fn unshared_request(pod: &Value, name: &str) -> Result<i64, String> {
    let asked = running(pod).map(|container| request(container, name)).fold(0, i64::saturating_add);
    let is_default = pod["resources"]["requests"][name].is_null();
    let total =
        if is_default && containers(pod).any(|own| request(own, name) > 0) { asked } else { request(pod, name) };
    if total < asked || limit(pod, name).is_some_and(|most| total > most) {
        return Err(format!("its request for {name} must be at least that of its containers, and at most its limit"));
    }
    Ok(total.saturating_sub(asked))
}

/// The containers that run side by side.
fn running(pod: &Value) -> impl Iterator<Item = &Value> {
    let sidecars = pod["initContainers"].items().iter().filter(|container| container["restartPolicy"] == "Always");
    pod["containers"].items().iter().chain(sidecars)
}

fn request(holder: &Value, name: &str) -> i64 {
    quantity::millis(requested(holder, name)).unwrap_or(0)
}

fn limit(holder: &Value, name: &str) -> Option<i64> {
    quantity::millis(&holder["resources"]["limits"][name]).filter(|millis| *millis > 0)
}
