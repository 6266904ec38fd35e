//! The part of a host's network configuration that sends calls between Kubernetes pods through skep's reverse proxy,
//! instead of through the kernel's load balancers.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use skep_model::NodeId;
use skep_model::kubernetes::calls::{LOCAL_PODS, NOBODY_DOMAIN, PodEndpoints, account_domain};
use skep_model::kubernetes::policies::{AllowedPeers, PortSpan};
use skep_model::routing::proxy::{MemberPort, PoolMember};
use skep_model::services::service::Protocol;
use skep_model::worker::assignment::AssignmentSet;
use skep_model::worker::plan::{PodNetworkPlan, ServicePort};

/// A firewall that allows this port to any peer also opens the resolver.
const DNS_PORT: u16 = 53;

pub(crate) fn endpoints(set: &AssignmentSet, self_node: &NodeId) -> PodEndpoints {
    let mut pods = PodEndpoints::default();
    let routed = set.routed.values().find(|routed| routed.name == LOCAL_PODS);
    let Some(network) = routed.and_then(|routed| set.networks.get(routed.network.as_ref()?)) else { return pods };
    pods.own = set.nodes.get(self_node).and_then(|node| node.proxy_addresses.get(&network.id).copied());
    for ((_, id), endpoint) in set.endpoints.iter().filter(|((on, _), _)| *on == network.id) {
        let address = endpoint.address;
        pods.proxied.extend(set.proxied_pods.get(id).map(|pod| (address, pod.clone())));
        pods.firewalls.extend(set.firewalls.get(id).map(|firewall| (address, firewall.clone())));
        if let Some(task) = set.tasks.get(id) {
            let domain = task.identity().map(|pod| account_domain(&pod.namespace, &pod.account));
            pods.callers.insert(address, domain.unwrap_or_else(|| NOBODY_DOMAIN.to_owned()));
        }
    }
    if crate::host_pods::exist(set) {
        let of_host = crate::host_pods::addresses(set, network).remove(self_node);
        pods.callers.extend(of_host.map(|address| (address, NOBODY_DOMAIN.to_owned())));
    }
    let containers = network.attachments.values().filter(|attachment| attachment.node_id == *self_node);
    pods.callers.extend(containers.filter_map(|container| Some((container.address?, NOBODY_DOMAIN.to_owned()))));
    pods
}

/// Each port of this host's pods that other proxies may call. A pod that stops stays, since they hear of it later.
pub(crate) fn local_pool(pods: &PodEndpoints) -> Vec<PoolMember> {
    let local = pods.proxied.iter().filter(|(_, pod)| pod.proxy == pods.own);
    let ports = local.flat_map(|(address, pod)| pod.ports.iter().map(|port| (*address, MemberPort::OnOverlay(*port))));
    ports
        .map(|(address, port)| PoolMember {
            address,
            serving: true,
            is_local: true,
            proxy: None,
            release: 0,
            port: Some(port),
        })
        .collect()
}

/// Takes the proxy's ports from the kernel's balancers, and fits the firewalls to it. Returns the addresses of the
/// Services for which the proxy answers.
pub(crate) fn divert(set: &AssignmentSet, self_node: &NodeId, plan: &mut PodNetworkPlan) -> BTreeSet<Ipv4Addr> {
    let pods = endpoints(set, self_node);
    let from_proxy = AllowedPeers { addresses: pods.own.into_iter().collect(), ..AllowedPeers::default() };
    for (address, pod) in &pods.proxied {
        if pod.guard.is_some() {
            plan.firewalls.entry(*address).or_default().ingress = Some(Vec::new());
        }
        if let Some(rules) = plan.firewalls.get_mut(address).and_then(|firewall| firewall.ingress.as_mut()) {
            rules.push(from_proxy.clone());
        }
    }
    let sets = set.routed.values().filter_map(|routed| routed.routes.as_ref());
    let listeners: Vec<&SocketAddrV4> = sets.flat_map(|routes| &routes.listeners).collect();
    if pods.own.is_none() || listeners.is_empty() {
        return BTreeSet::new();
    }
    for listener in &listeners {
        plan.ports.remove(&ServicePort { address: *listener.ip(), protocol: Protocol::Tcp, port: listener.port() });
    }
    let spans = [(1, DNS_PORT - 1), (DNS_PORT + 1, u16::MAX)];
    let to_proxy = AllowedPeers {
        addresses: listeners.iter().map(|listener| *listener.ip()).collect(),
        ranges: Vec::new(),
        ports: spans.map(|(first, last)| PortSpan { protocol: Protocol::Tcp, first, last }).into(),
    };
    for rules in plan.firewalls.values_mut().filter_map(|firewall| firewall.egress.as_mut()) {
        rules.push(to_proxy.clone());
    }
    to_proxy.addresses
}
