//! The balancers, published ports and firewalls of Kubernetes' pods.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use skep_model::assignment::AssignmentSet;
use skep_model::kubernetes::services::{API_SERVICE, ClusterPort, ResolvedService, ServiceBackend, pod_gateway};
use skep_model::plan::{Backend, MeshPort, PodNetworkPlan, Ring, ServicePort};
use skep_model::service::Protocol;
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
    for service in set.cluster_services.values() {
        let spec = &service.spec;
        let reach = |backend: &ServiceBackend| {
            let is_near = !spec.is_local_outside || backend.node.as_ref() == Some(self_node);
            address_on(set, ingress, backend.task.as_ref().filter(|_| is_near)?)
        };
        let mesh_port = |port: &ClusterPort| MeshPort {
            ring: ring_of(set, self_node, service, port, &reach),
            affinity_seconds: spec.affinity_seconds,
            clients: spec.source_ranges.clone(),
            ..MeshPort::default()
        };
        ports.extend(spec.node_ports().map(|(published, port)| (published, mesh_port(port))));
        if service.obstacle.is_none() {
            for (published, port) in spec.balancer_ports() {
                ports.insert(published, MeshPort { addresses: spec.external_addresses.clone(), ..mesh_port(port) });
            }
        }
    }
    ports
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
