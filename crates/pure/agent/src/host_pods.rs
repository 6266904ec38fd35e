//! Pods on their host's network, and the addresses with which hosts are on the pods' network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use skep_model::NodeId;
use skep_model::assignment::AssignmentSet;
use skep_model::kubernetes::services::host_addresses;
use skep_model::network::Network;

pub(crate) fn exist(set: &AssignmentSet) -> bool {
    let mut pods = set.tasks.values().filter(|task| task.identity().is_some());
    pods.any(|pod| pod.networks.is_empty() && !pod.status.state.is_terminal())
}

pub(crate) fn addresses<'a>(set: &'a AssignmentSet, network: &Network) -> BTreeMap<&'a NodeId, Ipv4Addr> {
    let of_services = BTreeSet::from_iter(set.cluster_services.values().filter_map(|service| service.spec.address));
    let numbered = set.nodes.iter().filter_map(|(id, node)| Some((id, usize::from(node.mesh_index?))));
    let count = numbered.clone().map(|(_, number)| number + 1).max().unwrap_or(0);
    let addresses = Vec::from_iter(host_addresses(&network.spec, &of_services).take(count));
    numbered.filter_map(|(id, number)| Some((id, *addresses.get(number)?))).collect()
}
