//! An index of the pods that have an address, by namespace.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::Labels;
use skep_model::kubernetes::pod_identity::NamedPort;
use skep_model::nodes::node::NodeState;
use skep_model::services::task::Task;
use skep_store::View;

#[derive(PartialEq)]
pub(super) struct Pod {
    pub(super) task: Arc<Task>,
    /// On the host's network it is the node's.
    pub(super) address: Ipv4Addr,
    pub(super) labels: Labels,
    pub(super) is_reachable: bool,
}

/// Each namespace's pods are ordered by their tasks' ids.
pub(super) struct Pods(pub(super) BTreeMap<String, Vec<Pod>>);

impl Pod {
    pub(super) fn ports(&self) -> &[NamedPort] {
        self.task.identity().map_or(&[], |identity| &identity.ports)
    }

    pub(super) fn is_on_overlay(&self) -> bool {
        !self.task.networks.is_empty()
    }
}

impl Pods {
    pub(super) fn of(view: &View) -> Arc<Self> {
        view.derived(Self::find)
    }

    pub(super) fn in_namespace(&self, namespace: &str) -> &[Pod] {
        self.0.get(namespace).map_or(&[], Vec::as_slice)
    }

    /// The pods of a namespace that `other` lacks, or has in another state.
    pub(super) fn not_in<'a>(&'a self, other: &'a Self, namespace: &str) -> Vec<&'a Pod> {
        let others = other.in_namespace(namespace);
        let is_same = |pod: &Pod| {
            others.binary_search_by_key(&&pod.task.id, |other| &other.task.id).is_ok_and(|index| others[index] == *pod)
        };
        self.in_namespace(namespace).iter().filter(|pod| !is_same(pod)).collect()
    }

    fn find(view: &View) -> Self {
        let mut found: BTreeMap<String, Vec<Pod>> = BTreeMap::new();
        for task in view.tasks().filter(|task| !task.status.state.is_terminal()) {
            let Some((identity, address)) = task.identity().zip(address_of(view, task)) else { continue };
            let pod = Pod {
                task: task.clone(),
                address,
                labels: view.pod_labels(task),
                is_reachable: is_reachable(view, task),
            };
            found.entry(identity.namespace.clone()).or_default().push(pod);
        }
        Self(found)
    }
}

fn address_of(view: &View, task: &Task) -> Option<Ipv4Addr> {
    let node = view.node(task.node_id.as_ref()?)?;
    let of_host = || node.status.vtep().filter(|_| task.ran_since.is_some());
    task.networks.first().map(|attachment| attachment.address.addr()).or_else(of_host)
}

pub(super) fn is_reachable(view: &View, task: &Task) -> bool {
    task.node_id.as_ref().and_then(|id| view.node(id)).is_some_and(|node| node.status.state != NodeState::Down)
}
