//! Computes a host's wanted network configuration (its data plane) from the leader's assignments: overlay networks,
//! load balancers, DNS names and the routing mesh.
//!
//! The resulting plan says which containers are reachable under which name, and which containers get new connections.
//! This module must not know how links or firewall rules are made.
//!
//! The same assignments give the same plan on every host, with two exceptions. Each host has its own addresses. Each
//! host also starts every round robin at a different backend, to spread the load.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::kubernetes::POD_NETWORK;
use skep_model::networking::anywhere::hosts_network_id;
use skep_model::networking::network::mac_of;
use skep_model::services::service::PublishMode;
use skep_model::worker::assignment::AssignmentSet;
use skep_model::worker::plan::{Backend, Guard, HostPlan, IngressPlan, MeshPort, OverlayPlan, PodNetworkPlan, Ring};
use skep_model::{NetworkId, NodeId};

mod anywhere;
mod cluster_zone;
mod members;
mod names;
mod pod_network;
mod ring;

use cluster_zone::ClusterNames;
use members::{Members, Source};

use crate::host_pods;
use crate::{pod_calls, proxy};

/// Parts of one host's last plan, from which the next is made.
#[derive(Default)]
pub struct PlanCache {
    networks: BTreeMap<NetworkId, Members>,
    cluster_names: ClusterNames,
}

/// Returns the wanted data plane of this host.
pub fn plan(set: &AssignmentSet, self_node: &NodeId, vxlan_port: u16) -> HostPlan {
    next_plan(set, self_node, vxlan_port, &mut PlanCache::default())
}

/// Returns the same as [`plan`], and is faster if `cache` has been used for similar assignments.
pub fn next_plan(set: &AssignmentSet, self_node: &NodeId, vxlan_port: u16, cache: &mut PlanCache) -> HostPlan {
    let own = set.nodes.get(self_node);
    // A new node's first assignments can lack its own address, without which the tunnel does not open.
    if own.is_none() && set.tasks.is_empty() && !set.tunnel_hosts.is_empty() {
        return HostPlan::default();
    }
    let members: BTreeSet<Ipv4Addr> =
        set.nodes.iter().filter(|(id, _)| *id != self_node).map(|(_, node)| node.vtep).collect();
    let paths = anywhere::paths(set, self_node);
    let mut plan = HostPlan {
        vtep: own.map(|node| node.vtep),
        vxlan_port,
        members: members.into_iter().collect(),
        overlays: paths.iter().map(|paths| (hosts_network_id(), anywhere::hosts_network(paths))).collect(),
        paths,
        ceded: proxy::ceded(set),
        ingress: None,
        zones: BTreeMap::new(),
    };
    cache.networks.retain(|id, _| set.networks.contains_key(id));
    for (id, network) in &set.networks {
        let source = Source { set, self_node, network };
        let members = cache.networks.entry(id.clone()).or_default();
        members.follow(source);
        if network.allocation.is_some() {
            plan.overlays.insert(id.clone(), overlay(source, members, &mut cache.cluster_names));
        }
        if network.spec.ingress {
            plan.ingress = ingress(source, members);
        }
        if network.spec.is_node_local() {
            plan.zones.insert(id.clone(), members.zone(network));
        }
    }
    for ((network, _), task) in set.endpoints.iter().filter(|(_, task)| task.is_abandoned && task.node_id != *self_node)
    {
        if let Some(overlay) = plan.overlays.get_mut(network) {
            overlay.abandoned.insert(task.address);
        }
    }
    plan
}

fn overlay(source: Source<'_>, members: &mut Members, names: &mut ClusterNames) -> OverlayPlan {
    let Source { set, self_node, network } = source;
    let id = &network.id;
    let allocation = network.allocation.as_ref();
    let (mut local, mut remote) = (BTreeSet::new(), Vec::new());
    let tasks = members.nodes.iter().map(|(address, node)| (node, Some(*address)));
    let others = network.attachments.values().map(|attachment| (&attachment.node_id, attachment.address));
    let proxies = set.nodes.keys().map(|node| (node, proxy::address(set, node, id)));
    for (node_id, address) in tasks.chain(others).chain(proxies) {
        let Some(address) = address else { continue };
        if node_id == self_node {
            local.insert(address);
        } else if let Some(host) = set.address_of(node_id) {
            remote.push((address, host));
        }
    }
    if network.spec.ingress {
        let legs = set.nodes.iter().filter(|(node, _)| *node != self_node);
        remote.extend(legs.filter_map(|(id, node)| node.ingress_address.zip(set.address_of(id))));
    }
    let mut balancers = members.balancers.clone();
    // The proxy answers for the VIPs of east-west services, by IPv4 only.
    let mut zone = members.zone(network);
    let mut proxy = Vec::from_iter(proxy::address(set, self_node, id));
    for vip in set.routed.values().filter_map(|service| service.virtual_ips.get(id)) {
        zone.ipv6.remove(vip);
        if !proxy.is_empty() {
            balancers.remove(vip);
            proxy.push(*vip);
        }
    }
    let mut pods = PodNetworkPlan::default();
    if network.spec.name == POD_NETWORK && !set.cluster_services.is_empty() {
        pods = pod_network::plan(set, self_node, id);
        let mut hosts = host_pods::addresses(set, network);
        pods.host_address = hosts.remove(self_node);
        remote.extend(hosts.into_iter().filter_map(|(node, address)| Some((address, set.address_of(node)?))));
        balancers.append(&mut pods.ports.keys().map(|port| (port.address, Ring::default())).collect());
        for address in pod_calls::divert(set, self_node, &mut pods) {
            balancers.remove(&address);
            proxy.push(address);
        }
        zone.cluster = Some(names.follow(set));
    }
    let encrypted = network.spec.is_encrypted();
    let narrowest_link = set.nodes.values().filter_map(|node| node.link_mtu).min();
    OverlayPlan {
        name: network.spec.name.clone(),
        vni: allocation.map_or(0, |a| a.vni),
        subnet: allocation.map(|a| a.subnet),
        gateway: allocation.map(|a| a.gateway),
        dual_stack: allocation.and_then(|a| a.dual_stack()),
        mtu: network.spec.mtu(narrowest_link),
        internal: network.spec.internal,
        local,
        remote: remote.into_iter().collect(),
        abandoned: BTreeSet::new(),
        balancers,
        guards: guards(source, members),
        proxy,
        zone,
        pods,
        // Without keys, as after a restart without a manager, the network is still encrypted.
        keys: encrypted.then(|| network.keys.clone().unwrap_or_default()).or_else(|| anywhere::keys(set)),
    }
}

/// Services on a network that restrict their clients. Every endpoint counts, whatever its state: a client that starts
/// needs its servers before it serves. A name without a service matches nobody. Proxies reach the services that they
/// route to.
///
/// The ingress network has guards, too: tasks of other services have an address there, and clients of published ports
/// come from outside or through a host. So a service with a port on the loopback admits no task there.
fn guards(Source { set, network, .. }: Source<'_>, members: &Members) -> Vec<Guard> {
    let nobody = Default::default();
    let restricted = set.services.iter().filter_map(|(id, record)| {
        let is_private = network.spec.ingress && record.ports.iter().any(|port| port.is_on_loopback());
        Some((id, record.traffic.allow_from.as_ref().or(is_private.then_some(&nobody))?))
    });
    let by_name = LazyCell::new(|| BTreeMap::from_iter(set.services.iter().map(|(id, record)| (&record.name, id))));
    let addresses = |service| members.tasks_of(service).map(|(_, task)| task.address);
    let mut guards = Vec::new();
    for (id, names) in restricted {
        let clients = names.iter().filter_map(|name| by_name.get(name).copied()).flat_map(addresses).collect();
        let mut guard = Guard { tasks: addresses(id).collect(), clients, outside: network.spec.ingress };
        if network.spec.ingress {
            guard.clients.extend(set.nodes.values().filter_map(|node| node.ingress_address));
        }
        if set.routed.contains_key(id) {
            guard.clients.extend(set.nodes.keys().filter_map(|node| proxy::address(set, node, &network.id)));
        }
        if !guard.tasks.is_empty() {
            guards.push(guard);
        }
    }
    guards
}

fn ingress(source: Source<'_>, members: &Members) -> Option<IngressPlan> {
    let Source { set, self_node, network } = source;
    let own = set.nodes.get(self_node)?;
    let subnet = network.allocation.as_ref()?.subnet;
    let address = own.ingress_address.and_then(|a| Ipv4Net::new(a, subnet.prefix_len()).ok());
    let node_macs = set.nodes.values().filter_map(|n| Some((n.mesh_index?, mac_of(n.ingress_address?)))).collect();

    let mut ports = pod_network::mesh_ports(set, self_node, &network.id);
    let ceded = proxy::ceded(set);
    for (id, record) in &set.services {
        for port in record.ports.iter().filter(|p| p.mode == PublishMode::Ingress && p.published_port != 0) {
            let is_ceded = port.protocol == skep_model::services::service::Protocol::Tcp
                && ceded.includes(&record.name, port.published_port);
            if is_ceded && !ceded.keeps_rules {
                continue;
            }
            let ring = members.ring(source, id, record, |task| {
                let is_allowed = !record.traffic.local || task.node_id == *self_node;
                is_allowed.then_some(Backend { address: task.address, port: port.target_port })
            });
            let traffic = &record.traffic;
            let published = MeshPort {
                ring,
                masquerade: traffic.masquerade,
                proxy_protocol: traffic.proxy_protocol,
                // Only a loopback address is valid in ingress mode, and no other may open the port to all.
                loopback_only: port.host_ip.is_some(),
                is_ceded,
                ..MeshPort::default()
            };
            ports.insert((port.protocol, port.published_port), published);
        }
    }
    Some(IngressPlan {
        network_id: Some(network.id.clone()),
        address,
        mesh_index: own.mesh_index.unwrap_or(0),
        node_macs,
        ports,
    })
}

#[cfg(test)]
mod tests;
