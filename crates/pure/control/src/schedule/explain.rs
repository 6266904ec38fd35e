//! Explains in swarmkit's words why no node fits: how many nodes failed at which filter, the most frequent first.

use std::collections::BTreeMap;

use crate::fit::{NodeLoads, Refusal, Requirements, ServicePlacement};

fn text(refusal: Refusal, nodes: usize) -> String {
    let nodes = skep_model::text::count(nodes, "node");
    match refusal {
        Refusal::NotReady => format!("{nodes} {}", refusal.phrase()),
        Refusal::MaxReplicas => refusal.phrase().to_owned(),
        _ => format!("{} on {nodes}", refusal.phrase()),
    }
}

pub(super) fn one(refusal: Refusal) -> String {
    text(refusal, 1)
}

/// Empty if there are no nodes.
pub(super) fn all(nodes: &NodeLoads, placement: &ServicePlacement, requirements: &Requirements) -> String {
    let mut counts: BTreeMap<Refusal, usize> = BTreeMap::new();
    for (load, own) in nodes.loads().iter().zip(&placement.own) {
        if let Some(refusal) = requirements.refusal(load, *own) {
            *counts.entry(refusal).or_default() += 1;
        }
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(refusal, count)| (std::cmp::Reverse(*count), *refusal));
    counts.into_iter().map(|(refusal, count)| text(refusal, count)).collect::<Vec<_>>().join("; ")
}
