//! The rolling update of a `DaemonSet`'s pods. The nodes that get a pod are chosen as for any global service.

use std::collections::BTreeMap;

use skep_model::NodeId;
use skep_model::kubernetes::workload::{RolloutRules, RolloutStrategy};
use skep_model::services::service::Service;
use skep_store::SlotKey;

use super::Pod;
use crate::census::takes_new_tasks;
use crate::orchestrate::{ServiceReconciler, TaskStart};

/// The pods of one node.
#[derive(Default)]
struct Pair {
    old: Option<Pod>,
    new: Option<Pod>,
}

impl ServiceReconciler<'_> {
    pub(super) fn daemons(&mut self, service: &Service, rules: &RolloutRules) {
        self.global(service);
        let pairs = self.pairs(service, rules);
        let (surge, unavailable) = match rules.strategy {
            RolloutStrategy::Rolling { surge, unavailable } => {
                (surge.rounded_up(pairs.len()), unavailable.rounded_up(pairs.len()))
            }
            RolloutStrategy::Recreate | RolloutStrategy::OnDelete => (0, 1),
        };
        // An old pod that is ready serves, even if it is younger than `minReadySeconds`.
        let is_busy = |pair: &&Pair| match &pair.new {
            Some(new) => !new.is_available,
            None => pair.old.as_ref().is_some_and(|old| !old.task.is_ready()),
        };
        let mut room = surge.max(unavailable).max(1).saturating_sub(pairs.values().filter(is_busy).count());
        for (node, Pair { old, new }) in pairs {
            let Some(old) = old else { continue };
            let is_serving = old.task.is_ready();
            if let Some(new) = new {
                if new.is_available {
                    self.stop(&old.task);
                }
            } else if self.plan.view().node(&node).is_some_and(takes_new_tasks) && (room > 0 || !is_serving) {
                room -= usize::from(is_serving);
                let start = if surge > 0 && is_serving {
                    TaskStart::at_once()
                } else {
                    self.stop(&old.task);
                    TaskStart::after(&old.task.id)
                };
                self.create(service, &SlotKey::Node(node), start);
            }
        }
        self.start_due(service);
    }

    /// Leaves out the nodes that are down. An update during a surge leaves two old pods on a node: the worse one stops.
    fn pairs(&mut self, service: &Service, rules: &RolloutRules) -> BTreeMap<NodeId, Pair> {
        let mut pods = self.pods(service, rules);
        pods.retain(|pod| !self.plan.view().is_lost(&pod.task));
        pods.sort_by_key(|pod| (pod.is_available, pod.task.is_ready()));
        let mut pairs: BTreeMap<NodeId, Pair> = BTreeMap::new();
        for pod in pods {
            let Some(node) = pod.task.node_id.clone() else { continue };
            let pair = pairs.entry(node).or_default();
            let place = if pod.is_outdated { &mut pair.old } else { &mut pair.new };
            if let Some(worse) = place.replace(pod) {
                self.stop(&worse.task);
            }
        }
        pairs
    }
}
