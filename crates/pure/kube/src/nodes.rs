//! Shows the swarm's nodes as Kubernetes Nodes. Cordoning a Node sets Docker's availability `pause`, and a Node has the
//! same labels as in `docker node`.

mod leases;
pub(crate) mod show;

use serde_json::Value;
use skep_access::Intent;
use skep_kubeapi::Status;
use skep_model::Labels;
use skep_model::kubernetes::scheduling::{Taint, TaintEffect};
use skep_model::nodes::node::{Availability, Node, NodeMarks, NodeSpec, NodeState};
use skep_model::services::node_selection::WELL_KNOWN_LABELS;
use skep_store::View;

pub(crate) use self::leases::Leases;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::placement::extended;
use crate::write::Write;

const MAX_TAINTS: usize = 32;

pub(crate) struct Nodes;

impl Kind for Nodes {
    fn resource(&self) -> &'static str {
        "nodes"
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.taints spec.unschedulable", Use::Done),
            (
                "spec.configSource spec.externalID spec.podCIDR spec.podCIDRs spec.providerID",
                Use::Refused("a host's daemon and the swarm's networks decide this"),
            ),
        ]
    }

    fn write(&self, write: &mut Write<'_>, _object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        Err(write.forbidden("a host becomes a node with `docker swarm join`"))
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let wanted = show::by_name(view).into_iter().filter(|(name, _)| scope.has("", name));
        wanted.map(|(name, node)| show::object(&name, node)).collect()
    }

    fn edit_derived(&self, write: &mut Write<'_>, object: &Value, old: &Value) -> Result<(), Status> {
        let node = find(write)?;
        let mut keys = object["spec"].as_object().into_iter().flat_map(|spec| spec.keys());
        if let Some(key) = keys.find(|key| !matches!(key.as_str(), "taints" | "unschedulable")) {
            return Err(write.invalid(format!("spec.{key}"), "only a node's taints and its cordon can change"));
        }
        let availability = match (object["spec"]["unschedulable"].is_true(), node.spec.availability) {
            (false, _) => Availability::Active,
            (true, Availability::Active) => Availability::Pause,
            (true, closed) => closed,
        };
        let marks = NodeMarks {
            resources: match object["status"].get("capacity") {
                Some(capacity) => extended::of_capacity(write, capacity)?,
                None => node.extended_resources().to_vec(),
            },
            taints: taints(write, node, object)?,
            annotations: object["metadata"]["annotations"].text_map(),
        };
        if marks.taints.len() > node.taints().len()
            && write.view.services().any(|service| service.spec.workload.is_none())
        {
            write.warn("taints do not apply to Docker's services: give those a constraint, or cordon the node");
        }
        let labels = labels(write, object, old)?;
        let spec = NodeSpec { labels, availability, marks: Some(Box::new(marks)), ..node.spec.clone() };
        write.intent(Intent::UpdateNode { reference: node.id.to_string(), version: node.meta.version, spec });
        Ok(())
    }

    fn remove_derived(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        let node = find(write)?;
        // `kubectl delete --force` asks for no grace period. It gives up the node's data, and never a node that is up.
        let force = write.grace_seconds == Some(0) && node.status.state != NodeState::Ready;
        write.intent(Intent::RemoveNode { reference: node.id.to_string(), force });
        Ok(())
    }

    fn columns(&self) -> &'static [Column] {
        show::COLUMNS
    }
}

/// Returns the node that an admin is changing.
fn find<'a>(write: &mut Write<'a>) -> Result<&'a Node, Status> {
    write.needs_admin("a node");
    show::by_name(write.view).remove(&write.name.name).ok_or_else(|| Status::internal("the node has gone"))
}

fn labels(write: &Write<'_>, object: &Value, old: &Value) -> Result<Labels, Status> {
    let mut labels = object["metadata"]["labels"].text_map();
    for key in WELL_KNOWN_LABELS {
        if labels.remove(key).as_deref() != old["metadata"]["labels"][key].as_str() {
            return Err(write.invalid(format!("metadata.labels[{key}]"), "it follows from the host and its role"));
        }
    }
    Ok(labels)
}

fn taints(write: &Write<'_>, node: &Node, object: &Value) -> Result<Vec<Taint>, Status> {
    let given = object["spec"]["taints"].items();
    if given.len() > MAX_TAINTS {
        return Err(write.invalid("spec.taints", format!("must have at most {MAX_TAINTS} items")));
    }
    let taints = given.iter().enumerate().map(|(index, taint)| {
        let (key, value) = (taint["key"].text().to_owned(), taint["value"].text().to_owned());
        let Some(effect) = TaintEffect::parse(taint["effect"].text()).filter(|_| !key.is_empty()) else {
            let why = "a taint needs a key, and the effect NoSchedule, PreferNoSchedule or NoExecute";
            return Err(write.invalid(format!("spec.taints[{index}]"), why));
        };
        let earlier = node.taints().iter().find(|earlier| earlier.key == key && earlier.effect == effect);
        Ok(Taint { key, value, effect, since: earlier.map_or(write.now, |earlier| earlier.since) })
    });
    taints.collect()
}
