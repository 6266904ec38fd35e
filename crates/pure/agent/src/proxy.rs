//! Finds the addresses that skep's reverse proxy on this host needs: the proxy's own address on each overlay network,
//! and the addresses of its backends.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use skep_model::kubernetes::calls::LOCAL_PODS;
use skep_model::kubernetes::route_set::RouteBackend;
use skep_model::routing::proxy::{Endpoints, MemberPort, PoolMember, identity_domain};
use skep_model::routing::take_over::{CededPorts, Stage};
use skep_model::services::service::Protocol;
use skep_model::worker::assignment::AssignmentSet;
use skep_model::{NetworkId, NodeId};

use crate::pod_calls;

/// The address of a node's proxy on an overlay. The ingress network has none: the proxy uses the host's own there.
pub(crate) fn address(set: &AssignmentSet, node: &NodeId, network: &NetworkId) -> Option<Ipv4Addr> {
    set.nodes.get(node)?.proxy_addresses.get(network).copied()
}

pub fn endpoints(set: &AssignmentSet, self_node: &NodeId) -> Endpoints {
    let east_west: BTreeSet<&NetworkId> = set.routed.values().flat_map(|service| service.virtual_ips.keys()).collect();
    let own = east_west.iter().filter_map(|network| address(set, self_node, network)).collect();
    let mut all = Endpoints { own, pods: pod_calls::endpoints(set, self_node), ..Endpoints::default() };
    if all.pods.own.is_some() {
        all.pools.insert(LOCAL_PODS.to_owned(), pod_calls::local_pool(&all.pods));
    }
    for service in set.routed.values().filter(|service| service.network.is_some()) {
        if let Some(container) = service.container {
            let member = PoolMember {
                address: container.address,
                serving: true,
                is_local: true,
                proxy: None,
                port: None,
                release: 0,
            };
            all.pools.insert(service.name.clone(), vec![member]);
        }
        for backend in service.routes.iter().flat_map(|routes| routes.backends()) {
            let pool = service.network.as_ref().and_then(|network| pool(set, self_node, network, backend));
            all.pools.extend(pool.map(|members| (backend.to_string(), members)));
        }
    }
    all.stopped.extend(set.routed.values().filter(|service| service.is_stopped).map(|service| service.name.clone()));
    let counted = set.meters.iter().filter(|(_, meter)| meter.counts_requests);
    all.meters.extend(counted.filter_map(|(id, meter)| Some((set.routed.get(id)?.name.clone(), meter.clone()))));
    for ((network, task_id), task) in &set.endpoints {
        let is_local = task.node_id == *self_node;
        if let Some(service) =
            set.routed.get(&task.service_id).filter(|service| service.network.as_ref() == Some(network))
        {
            let member = PoolMember {
                address: task.address,
                serving: task.serving,
                is_local,
                proxy: address(set, &task.node_id, network),
                port: None,
                release: task.release,
            };
            all.pools.entry(service.name.clone()).or_default().push(member);
            all.canaries.extend(set.is_canary(&task.service_id, task_id).then_some(task.address));
        }
        if is_local && east_west.contains(network) {
            all.callers.extend(
                set.services.get(&task.service_id).map(|service| (task.address, identity_domain(&service.name))),
            );
        }
    }
    all
}

/// The backends of a Kubernetes Service's port; `None` if there is no such port or subset.
fn pool(
    set: &AssignmentSet,
    self_node: &NodeId,
    pod_network: &NetworkId,
    wanted: &RouteBackend,
) -> Option<Vec<PoolMember>> {
    let service = set.cluster_services.get(&wanted.service)?;
    let mut ports = service.spec.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    let port = ports.find(|port| match wanted.port.parse::<u16>() {
        Ok(number) => port.port == number,
        Err(_) if wanted.port.is_empty() => service.spec.ports.len() == 1,
        Err(_) => port.name == wanted.port,
    })?;
    let subset = match &wanted.subset {
        Some(name) => Some(service.subsets.get(name)?),
        None => None,
    };
    let subnet = set.networks.get(pod_network)?.spec.subnet?;
    let chosen = service.backends.iter().filter(|backend| subset.is_none_or(|all| all.contains(&backend.address)));
    let members = chosen.filter_map(|backend| {
        let place = if subnet.contains(&backend.address) { MemberPort::OnOverlay } else { MemberPort::Outside };
        Some(PoolMember {
            address: backend.address,
            serving: backend.is_ready,
            is_local: backend.node.as_ref() == Some(self_node),
            proxy: None,
            release: 0,
            port: Some(place(*backend.ports.get(&port.name)?)),
        })
    });
    Some(members.collect())
}

/// Returns the ports that the proxy takes over from another one.
pub(crate) fn ceded(set: &AssignmentSet) -> CededPorts {
    let Some((owner, stage)) = Stage::of(&set.proxy_settings).filter(|(_, stage)| *stage != Stage::Prepared) else {
        return CededPorts::default();
    };
    let ports = set.proxy_ports.iter().filter(|(_, other)| other.is_none()).map(|(port, _)| *port);
    CededPorts { owner: owner.to_owned(), ports: ports.collect(), keeps_rules: stage == Stage::Listening }
}
