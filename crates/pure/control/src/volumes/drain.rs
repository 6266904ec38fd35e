//! Predicts what draining a node would do with the node's volumes: where each volume would move, or why it would stay.

use skep_model::NodeId;
use skep_model::nodes::node::Availability;
use skep_store::{Batch, Change, Store, View};

use super::moves::{Verdict, choose};
use super::record::{Record, Records};
use super::uses::Uses;
use crate::fit::Destinations;

/// A volume whose home is the node that would be drained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drained {
    pub name: String,
    pub bytes: Option<u64>,
    /// The node that it would move to, or the reason why it would stay.
    pub to: Result<NodeId, String>,
}

/// Decides as the leader would, on a copy of the state in which the node is drained.
pub fn plan_drain(view: &View, node: &NodeId) -> Vec<Drained> {
    let Some(mut spec) = view.node(node).map(|node| node.spec.clone()) else { return Vec::new() };
    spec.availability = Availability::Drain;
    let mut scratch = Store::from(view.clone());
    let drain = Batch::new(Default::default(), vec![Change::SetNodeSpec { node_id: node.clone(), spec }]);
    let view = if scratch.apply(view.index(), 0, &drain).is_ok() { scratch.read() } else { view };
    let (uses, records) = (Uses::of(view), Records::of(view));
    let mut destinations = Destinations::new(view);
    let mut drained = Vec::new();
    for group in uses.groups(view) {
        let volumes = records.with_home(&*group.names);
        let here: Vec<_> = volumes.iter().filter(|volume| volume.status.home.node() == Some(node)).collect();
        let to = match here.iter().find_map(|volume| volume.status.moving.as_ref()) {
            _ if here.is_empty() => continue,
            Some(moving) => Ok(moving.to.clone()),
            None => match choose(view, &group, &volumes, &mut destinations) {
                Verdict::Move(to, _) => Ok(to),
                Verdict::Stay => Err("no service uses it".to_owned()),
                Verdict::Wait => Err("a node has not reported to the leader yet".to_owned()),
                Verdict::Impossible(reason) => Err(format!("{reason}; its tasks stop and wait")),
            },
        };
        if let Ok(to) = &to {
            destinations.take(&group.slots(), to);
        }
        let line = |volume: &&Record| Drained { name: volume.name.clone(), bytes: volume.bytes(view), to: to.clone() };
        drained.extend(here.iter().map(line));
    }
    drained.sort_by(|a, b| a.name.cmp(&b.name));
    drained
}
