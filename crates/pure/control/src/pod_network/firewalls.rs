//! Combines the network policies that select a pod into that pod's firewall.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use skep_model::kubernetes::pod_identity::NamedPort;
use skep_model::kubernetes::policies::{AllowedPeers, NetworkPolicy, PodFirewall, PolicyRule, PortSpan};
use skep_model::{Labels, NodeId, STACK_LABEL, TaskId};
use skep_store::View;

use super::pods::{Pod, Pods};

/// The namespace in which policies see skep's proxy, as a pod without labels.
const PROXY_NAMESPACE: &str = "kube-system";

/// A client or server on the pods' network.
struct Peer {
    address: Ipv4Addr,
    labels: Labels,
    ports: Vec<NamedPort>,
}

/// By namespace.
struct Peers(BTreeMap<String, Vec<Peer>>);

pub(super) fn of_node(view: &View, node_id: &NodeId) -> BTreeMap<TaskId, PodFirewall> {
    let mut firewalls: BTreeMap<TaskId, PodFirewall> = BTreeMap::new();
    let pods = Pods::of(view);
    let is_local = |pod: &&Pod| pod.is_on_overlay() && pod.task.node_id.as_ref() == Some(node_id);
    for policy in view.all::<NetworkPolicy>().map(|stored| stored.spec) {
        for pod in
            pods.in_namespace(&policy.namespace).iter().filter(is_local).filter(|pod| policy.pods.matches(&pod.labels))
        {
            let peers = view.derived(Peers::of);
            let selected = |rule: &PolicyRule| peers.selected(view, &policy.namespace, rule);
            let firewall = firewalls.entry(pod.task.id.clone()).or_default();
            if let Some(rules) = &policy.ingress {
                let allowed = rules.iter().filter_map(|rule| allow(rule, &selected(rule), pod.ports()));
                firewall.ingress.get_or_insert_default().extend(allowed);
            }
            if let Some(rules) = &policy.egress {
                let allowed = rules.iter().flat_map(|rule| allow_egress(rule, &selected(rule), &peers));
                firewall.egress.get_or_insert_default().extend(allowed);
            }
        }
    }
    firewalls
}

/// The rule's ports on a server with these named ports.
fn spans(rule: &PolicyRule, named: &[NamedPort]) -> Vec<PortSpan> {
    let spans = rule.ports.iter().filter_map(|port| {
        let first = port.first.number_in(named, port.protocol)?;
        Some(PortSpan { protocol: port.protocol, first, last: port.last.unwrap_or(first) })
    });
    spans.collect()
}

/// Returns `None` if the server has none of the rule's ports. No ports would mean all.
fn allow(rule: &PolicyRule, peers: &[&Peer], named: &[NamedPort]) -> Option<AllowedPeers> {
    let ports = spans(rule, named);
    let addresses = peers.iter().map(|peer| peer.address).collect();
    (ports.is_empty() == rule.ports.is_empty()).then(|| AllowedPeers { addresses, ranges: rule.ranges.clone(), ports })
}

/// A port's name means another number on each server.
fn allow_egress(rule: &PolicyRule, selected: &[&Peer], all: &Peers) -> Vec<AllowedPeers> {
    let numbered = spans(rule, &[]);
    let mut by_ports: BTreeMap<Vec<PortSpan>, BTreeSet<Ipv4Addr>> = BTreeMap::new();
    if numbered.len() < rule.ports.len() {
        let in_ranges =
            all.0.values().flatten().filter(|peer| rule.ranges.iter().any(|range| range.contains(peer.address)));
        for peer in selected.iter().copied().chain(in_ranges) {
            by_ports.entry(spans(rule, &peer.ports)).or_default().insert(peer.address);
        }
        by_ports.remove(&numbered);
    }
    let named = by_ports.into_iter().map(|(ports, addresses)| AllowedPeers { addresses, ranges: Vec::new(), ports });
    allow(rule, selected, &[]).into_iter().chain(named).collect()
}

impl Peers {
    fn of(view: &View) -> Self {
        let mut peers: BTreeMap<String, Vec<Peer>> = BTreeMap::new();
        for (namespace, pods) in &Pods::of(view).0 {
            let peer =
                |pod: &Pod| Peer { address: pod.address, labels: pod.labels.clone(), ports: pod.ports().to_vec() };
            peers.insert(namespace.clone(), pods.iter().filter(|pod| pod.is_on_overlay()).map(peer).collect());
        }
        let Some(network) = view.pod_network() else { return Self(peers) };
        let of_docker = view.tasks().filter(|task| task.identity().is_none() && !task.status.state.is_terminal());
        let of_stacks = of_docker.filter_map(|task| {
            let attachment = task.networks.iter().find(|attachment| attachment.network_id == network.id)?;
            Some((task.service_labels.get(STACK_LABEL)?.as_str(), attachment.address.addr()))
        });
        let proxies = view.nodes().filter_map(|node| Some((PROXY_NAMESPACE, *node.attachments.get(&network.id)?)));
        for (namespace, address) in of_stacks.chain(proxies) {
            peers.entry(namespace.to_owned()).or_default().push(Peer {
                address,
                labels: Labels::new(),
                ports: Vec::new(),
            });
        }
        Self(peers)
    }

    fn selected(&self, view: &View, own_namespace: &str, rule: &PolicyRule) -> Vec<&Peer> {
        let mut found = Vec::new();
        for wanted in &rule.pods {
            let is_wanted = |namespace: &str| match &wanted.namespaces {
                Some(selector) => selector.matches(&view.namespace_labels(namespace)),
                None => namespace == own_namespace,
            };
            let peers = self.0.iter().filter(|(namespace, _)| is_wanted(namespace)).flat_map(|(_, peers)| peers);
            found.extend(peers.filter(|peer| wanted.pods.matches(&peer.labels)));
        }
        found
    }
}
