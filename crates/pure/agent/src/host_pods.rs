//! Finds the Kubernetes pods that use their host's network, and the addresses that hosts have on the pod network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::kubernetes::services::{ClusterPort, ServiceBackend, host_addresses};
use skep_model::networking::network::Network;
use skep_model::services::task::Task;
use skep_model::worker::assignment::AssignmentSet;

fn local(set: &AssignmentSet) -> impl Iterator<Item = &Arc<Task>> {
    let pods = set.tasks.values().filter(|task| task.identity().is_some());
    pods.filter(|pod| pod.networks.is_empty() && !pod.status.state.is_terminal())
}

pub(crate) fn exist(set: &AssignmentSet) -> bool {
    local(set).next().is_some()
}

/// Returns the host whose own address the backend has.
pub(crate) fn host_of<'a>(set: &'a AssignmentSet, backend: &'a ServiceBackend) -> Option<&'a NodeId> {
    let has_address = |id: &&NodeId| set.nodes.get(*id).is_some_and(|node| node.vtep == backend.address);
    match &backend.node {
        Some(node) => Some(node).filter(has_address),
        None => set.nodes.keys().find(has_address),
    }
}

/// Returns the numbers that the port's target has on this host's network. A pod counts before it is ready or runs.
pub(crate) fn targets(set: &AssignmentSet, self_node: &NodeId, key: &str, port: &ClusterPort) -> BTreeSet<u16> {
    let Some((service, (namespace, _))) = set.cluster_services.get(key).zip(key.split_once('/')) else {
        return BTreeSet::new();
    };
    let selected = local(set).filter(|pod| service.spec.selects(&pod.first_pod_labels()));
    let identities = selected.filter_map(|pod| pod.identity()).filter(|identity| identity.namespace == namespace);
    let of_pods = identities.filter_map(|identity| port.target.number_in(&identity.ports, port.protocol));
    let backends = service.backends.iter().filter(|backend| host_of(set, backend) == Some(self_node));
    backends.filter_map(|backend| backend.ports.get(&port.name).copied()).chain(of_pods).collect()
}

pub(crate) fn addresses<'a>(set: &'a AssignmentSet, network: &Network) -> BTreeMap<&'a NodeId, Ipv4Addr> {
    let of_services = BTreeSet::from_iter(set.cluster_services.values().filter_map(|service| service.spec.address));
    let numbered = set.nodes.iter().filter_map(|(id, node)| Some((id, usize::from(node.mesh_index?))));
    let count = numbered.clone().map(|(_, number)| number + 1).max().unwrap_or(0);
    let addresses = Vec::from_iter(host_addresses(&network.spec, &of_services).take(count));
    numbered.filter_map(|(id, number)| Some((id, *addresses.get(number)?))).collect()
}
