//! The group `metrics.k8s.io`, which `kubectl top` reads.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skep_kubeapi::{Status, catalog};
use skep_model::Timestamp;
use skep_model::monitoring::usage::Usage;
use skep_store::View;

use super::shape::Shape;
use super::target::{Operation, Target, unknown_path};
use super::{containers, listing};
use crate::json::Json;
use crate::{meta, names, nodes};

pub const GROUP: &str = "metrics.k8s.io";

/// Present rates, by the id of the node or task.
pub type Rates = BTreeMap<String, Usage>;

/// Answers a get or a list. Pods and nodes without a sample are left out.
pub fn answer(view: &View, target: &Target, rates: &Rates, now: Timestamp) -> Result<Value, Status> {
    let resource = target.resource;
    let measured =
        Target { resource: catalog::find("", "v1", resource.plural).ok_or_else(unknown_path)?, ..target.clone() };
    let (member, mut usage) = match resource.is_namespaced {
        true => ("containers", of_pods(view, rates)),
        false => ("usage", of_nodes(view, rates)),
    };
    let mut objects = listing::selected(view, &measured).into_iter().filter_map(|object| {
        let usage = usage.remove(&(object.namespace().to_owned(), object.name().to_owned()))?;
        let labels = &object["metadata"]["labels"];
        Some(json!({
            "kind": resource.kind,
            "apiVersion": resource.api_version(),
            "metadata": {"name": object.name(), "namespace": object.namespace(), "labels": labels},
            "timestamp": meta::time(now),
            "window": "1m0s",
            member: usage,
        }))
    });
    match target.operation {
        Operation::Get => objects.next().ok_or_else(|| Status::not_found(resource, &target.name)),
        _ => Ok(Shape::Whole.list(resource, json!({}), objects.collect(), now)),
    }
}

/// Managers keep one sum for each task, which is shown as its main container's.
fn of_pods(view: &View, rates: &Rates) -> BTreeMap<(String, String), Value> {
    let measured = view.tasks().filter_map(|task| {
        let usage = quantities(rates.get(task.id.as_str())?);
        Some((names::pod_of(view, task)?, json!([{"name": containers::main_name(task), "usage": usage}])))
    });
    measured.collect()
}

fn of_nodes(view: &View, rates: &Rates) -> BTreeMap<(String, String), Value> {
    let measured = nodes::show::by_name(view)
        .into_iter()
        .filter_map(|(name, node)| Some(((String::new(), name), quantities(rates.get(node.id.as_str())?))));
    measured.collect()
}

fn quantities(usage: &Usage) -> Value {
    json!({"cpu": format!("{:.0}m", usage.cpu * 1000.0), "memory": format!("{:.0}Ki", usage.memory / 1024.0)})
}
