//! The part of a host's network plan for Kubernetes pods: load balancers, published ports and firewalls.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::kubernetes::POD_NETWORK;
use skep_model::kubernetes::policies::AddressRange;
use skep_model::kubernetes::services::{API_SERVICE, ClusterPort, ResolvedService, ServiceBackend, pod_gateway};
use skep_model::services::service::Protocol;
use skep_model::worker::assignment::AssignmentSet;
use skep_model::worker::plan::{Backend, MeshPort, PodNetworkPlan, Ring, ServicePort};
use skep_model::{NetworkId, NodeId, TaskId};

use super::ring::{self, Candidate, fnv};
use crate::host_pods;

fn address_on(set: &AssignmentSet, network: &NetworkId, task: &TaskId) -> Option<Ipv4Addr> {
    set.endpoints.get(&(network.clone(), task.clone())).map(|endpoint| endpoint.address)
}

pub(super) fn plan(set: &AssignmentSet, self_node: &NodeId, network: &NetworkId) -> PodNetworkPlan {
    let api = set.cluster_services.get(API_SERVICE).and_then(|service| service.spec.address);
    let kube_dns = set.networks.get(network).and_then(|network| network.spec.subnet).map(pod_gateway);
    let mut ports = Vec::new();
    let mut affinities = BTreeMap::new();
    for service in set.cluster_services.values() {
        // Each pod's resolver answers for `kube-dns`, without a balancer.
        let Some(address) = service.spec.address.filter(|address| Some(*address) != kube_dns) else { continue };
        let reach = |backend: &ServiceBackend| {
            (!service.spec.is_local_inside || backend.node.as_ref() == Some(self_node)).then_some(backend.address)
        };
        for port in &service.spec.ports {
            let destination = ServicePort { address, protocol: port.protocol, port: port.port };
            affinities.extend(service.spec.affinity_seconds.map(|seconds| (destination, seconds)));
            ports.push((destination, ring_of(set, self_node, service, port, &reach)));
        }
    }
    let mut plan = PodNetworkPlan {
        ports: ports.into_iter().collect(),
        api,
        affinities,
        has_host_pods: host_pods::exist(set),
        ..PodNetworkPlan::default()
    };
    for (task, firewall) in &set.firewalls {
        plan.firewalls.extend(address_on(set, network, task).map(|address| (address, firewall.clone())));
    }
    if let Some(ingress) = set.networks.values().find(|network| network.spec.ingress) {
        let pods = set.tasks.values().filter(|task| task.identity().is_some());
        plan.mesh_addresses.extend(
            pods.filter_map(|pod| address_on(set, network, &pod.id).zip(address_on(set, &ingress.id, &pod.id))),
        );
    }
    plan
}

pub(super) fn mesh_ports(
    set: &AssignmentSet,
    self_node: &NodeId,
    ingress: &NetworkId,
) -> BTreeMap<(Protocol, u16), MeshPort> {
    let mut ports = BTreeMap::new();
    for (key, service) in &set.cluster_services {
        let spec = &service.spec;
        let reach = |backend: &ServiceBackend| {
            let host = host_pods::host_of(set, backend);
            if spec.is_local_outside && host.or(backend.node.as_ref()) != Some(self_node) {
                return None;
            }
            match host {
                Some(host) => set.nodes.get(host)?.ingress_address,
                None => address_on(set, ingress, backend.task.as_ref()?),
            }
        };
        let mesh_port = |port: &ClusterPort| MeshPort {
            ring: ring_of(set, self_node, service, port, &reach),
            outside: outside_backends(set, service, port),
            affinity_seconds: spec.affinity_seconds,
            clients: spec.source_ranges.clone(),
            ..MeshPort::default()
        };
        let mut publish = |published @ (_, number): (Protocol, u16), port: &ClusterPort, addresses: &[Ipv4Addr]| {
            let planned = if host_pods::targets(set, self_node, key, port).contains(&number) {
                port_of_host_pod(set, self_node, service, number)
            } else {
                MeshPort { addresses: addresses.to_vec(), ..mesh_port(port) }
            };
            ports.insert(published, planned);
        };
        for (published, port) in spec.node_ports() {
            publish(published, port, &[]);
        }
        if service.obstacle.is_none() {
            for (published, port) in spec.balancer_ports() {
                publish(published, port, &spec.external_addresses);
            }
        }
    }
    ports
}

/// The listed backends that are neither pods nor hosts.
fn outside_backends(set: &AssignmentSet, service: &ResolvedService, port: &ClusterPort) -> Vec<Backend> {
    let ready = service.backends.iter().filter(|backend| backend.is_ready);
    let subnet = pod_subnet(set);
    let listed = ready.filter(|backend| service.spec.relays(backend, port.protocol, subnet));
    let outside = listed.filter(|backend| host_pods::host_of(set, backend).is_none());
    outside
        .filter_map(|backend| Some(Backend { address: backend.address, port: *backend.ports.get(&port.name)? }))
        .collect()
}

/// A published port on which a pod of this host listens itself. The pod has the socket, and gets all connections.
fn port_of_host_pod(set: &AssignmentSet, self_node: &NodeId, service: &ResolvedService, port: u16) -> MeshPort {
    let leg = set.nodes.get(self_node).and_then(|node| node.ingress_address);
    // Probes and the clients of the cluster IP call the same port.
    let clients = service.spec.source_ranges.clone().map(|ranges| [ranges, cluster_ranges(set)].concat());
    let ring = Vec::from_iter(leg.map(|address| Backend { address, port })).into();
    MeshPort { ring, clients, is_ceded: true, ..MeshPort::default() }
}

fn pod_subnet(set: &AssignmentSet) -> Option<Ipv4Net> {
    set.networks.values().find(|network| network.spec.name == POD_NETWORK)?.spec.subnet
}

/// The addresses of the hosts and their pods.
fn cluster_ranges(set: &AssignmentSet) -> Vec<AddressRange> {
    let hosts = set.nodes.values().map(|node| node.vtep).chain([Ipv4Addr::LOCALHOST]);

    let subnets = hosts.map(Ipv4Net::from).chain(pod_subnet(set));
    subnets.map(|subnet| AddressRange { first: subnet.network(), last: subnet.broadcast() }).collect()
}

/// `reach` returns the address at which a backend gets these connections, if it gets any.
fn ring_of(
    set: &AssignmentSet,
    self_node: &NodeId,
    service: &ResolvedService,
    port: &ClusterPort,
    reach: &dyn Fn(&ServiceBackend) -> Option<Ipv4Addr>,
) -> Ring<Backend> {
    let ready = service.backends.iter().filter(|backend| backend.is_ready);
    let key =
        |backend: &ServiceBackend| if service.spec.by_client { backend.address.to_string() } else { String::new() };
    let keyed = Vec::from_iter(ready.map(|backend| (key(backend), backend)));
    let candidates = keyed.iter().filter_map(|(key, backend)| {
        let weight = backend.node.as_ref().and_then(|node| set.nodes.get(node)).map_or(1, |node| node.weight);
        Some(Candidate {
            backend: Backend { address: reach(backend)?, port: *backend.ports.get(&port.name)? },
            weight,
            key,
        })
    });
    ring::ring(&Vec::from_iter(candidates), service.spec.by_client, fnv(self_node.as_str().bytes()))
}
