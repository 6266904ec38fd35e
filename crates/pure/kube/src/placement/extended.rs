//! Extended resources, such as `example.com/dongle`. An admin writes them into a node's `status.capacity`, and the
//! scheduler counts them as generic resources.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_kubeapi::{Status, quantity};
use skep_model::nodes::generic::GenericResource;
use skep_model::nodes::node::Node;
use skep_store::View;

use crate::json::Json;
use crate::write::Write;

const MAX_KINDS: usize = 32;
/// No sum of such amounts overflows.
const MAX_AMOUNT: i64 = 1 << 50;

/// The kinds that some node has.
pub(crate) fn offered(view: &View) -> BTreeSet<&str> {
    view.nodes().flat_map(|node| node.extended_resources()).map(GenericResource::kind).collect()
}

pub(crate) fn add_capacity(node: &Node, capacity: &mut Value) {
    for resource in node.extended_resources() {
        if let GenericResource::Discrete { kind, value } = resource {
            capacity[kind] = value.to_string().into();
        }
    }
}

/// Reads a node's `status.capacity`. Its host reports the names without a domain.
pub(crate) fn of_capacity(write: &Write<'_>, capacity: &Value) -> Result<Vec<GenericResource>, Status> {
    let mut resources = Vec::new();
    for (kind, amount) in capacity.as_object().into_iter().flatten().filter(|(kind, _)| kind.contains('/')) {
        let Some(value @ 0..=MAX_AMOUNT) = quantity::units(amount) else {
            return Err(write.invalid(format!("status.capacity[{kind}]"), "must be a number from 0 to 1Pi"));
        };
        resources.push(GenericResource::Discrete { kind: kind.clone(), value });
    }
    if resources.len() > MAX_KINDS {
        return Err(write.invalid("status.capacity", format!("must have at most {MAX_KINDS} extended resources")));
    }
    resources.sort();
    Ok(resources)
}

/// The resources that a pod reserves. Its init containers run one at a time, beside the sidecars.
pub(super) fn of_pod(view: &View, pod: &Value) -> Vec<GenericResource> {
    let (sidecars, steps): (Vec<_>, Vec<_>) =
        pod["initContainers"].items().iter().partition(|container| container["restartPolicy"] == "Always");
    let reserved = offered(view).into_iter().filter_map(|kind| {
        let amount = |container: &Value| {
            let resources = &container["resources"];
            let asked = resources["requests"].get(kind).unwrap_or(&resources["limits"][kind]);
            quantity::units(asked).unwrap_or(0).clamp(0, MAX_AMOUNT + 1)
        };
        let running: i64 = pod["containers"].items().iter().map(amount).sum();
        let beside: i64 = sidecars.iter().copied().map(amount).sum();
        let value = steps.iter().copied().map(amount).fold(running, i64::max) + beside;
        (value > 0).then(|| GenericResource::Discrete { kind: kind.to_owned(), value })
    });
    reserved.collect()
}
