//! Explains in swarmkit's words why no node fits: how many nodes failed at which filter, the most frequent first.

use std::collections::BTreeMap;

use super::filter::Refusal;
use super::node_loads::{NodeLoads, ServicePlacement};
use super::requirements::Requirements;

impl Refusal {
    pub(super) fn phrase(self) -> &'static str {
        match self {
            Self::NotReady => "not available for new tasks",
            Self::Resources => "insufficient resources",
            Self::Plugin => "missing plugin",
            Self::Constraint => "scheduling constraints not satisfied",
            Self::Platform => "unsupported platform",
            Self::Kernel => "missing kernel feature",
            Self::HostPort => "host-mode port already in use",
            Self::MaxReplicas => "max replicas per node limit exceed",
            Self::Disk => "disk nearly full",
        }
    }

    /// Returns whether a pending task's error names this reason. A task's status stores its error as text only.
    pub(crate) fn is_in(self, error: &str) -> bool {
        error.contains(self.phrase())
    }
}

fn text(refusal: Refusal, nodes: usize) -> String {
    let nodes = if nodes == 1 { "1 node".to_owned() } else { format!("{nodes} nodes") };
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
