//! Routing mesh rules for backends that are pods on a host's own network. The mesh reaches such a pod at the address of
//! its host's *leg*, which is that host's interface on the ingress network.
//!
//! ```text
//!   client -> other host:30080 --dnat, masquerade--> leg of the pod's host:8123 --dnat--> the pod's host:8123
//!   client -> the pod's host:30080 --dnat--> the pod's host:8123
//! ```
//!
//! If a client connects to a host that runs such a pod, the connection always goes to that pod. The pod then sees the
//! client's real address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use skep_model::services::service::Protocol;
use skep_model::worker::plan::IngressPlan;

use super::alias;
use crate::nft::{Address, Chain, ChainType, DataType, Element, Hook, HookPoint, Rule, Set, Table, Verdict};

const PREFIX: &str = "host-pods-";
/// The chain that leads published ports to this host's pods.
pub(super) const DELIVER: &str = "host-pods-deliver";
/// The chain that accepts the connections that other hosts pass on.
pub(super) const PASSED_ON: &str = "host-pods-passed-on";
/// The chain that accepts connections to the published ports on which a pod itself listens.
pub(super) const OWN_PORTS: &str = "host-pods-own-ports";

/// The set of all hosts' legs. A task on the ingress network could otherwise get round a port's limits.
const LEGS: &str = "host-pods-legs";

type Port = (Protocol, u16);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct HostPods {
    /// The address of this host, and so of its pods.
    pub(super) address: Ipv4Addr,
    leg_address: Ipv4Addr,
    /// The ports of this host's pods, by the published port.
    targets: BTreeMap<Port, BTreeSet<u16>>,
    /// The legs of the other hosts that have pods.
    other_legs: BTreeSet<Ipv4Addr>,
    all_legs: BTreeSet<Ipv4Addr>,
}

/// Adds the chains that the mesh's rules jump to.
pub(super) fn prepare(table: &mut Table) {
    for name in [DELIVER, PASSED_ON, OWN_PORTS] {
        table.chain(name, Chain::default());
    }
}

impl HostPods {
    pub(super) fn of(plan: &IngressPlan, address: Ipv4Addr, leg_address: Ipv4Addr) -> Self {
        // A leg's MAC ends with its address.
        let all_legs = plan.node_macs.values().map(|&[_, _, address @ ..]| Ipv4Addr::from(address)).collect();
        let mut pods = Self { address, leg_address, targets: BTreeMap::new(), other_legs: BTreeSet::new(), all_legs };
        for (published, port) in &plan.ports {
            for backend in &port.ring.backends {
                if backend.address == leg_address {
                    pods.targets.entry(*published).or_default().insert(backend.port);
                } else if pods.all_legs.contains(&backend.address) {
                    pods.other_legs.insert(backend.address);
                }
            }
        }
        pods
    }

    /// Returns whether a UDP port that leads to a pod of this host leads elsewhere in `next`.
    pub(super) fn loses_datagrams(&self, next: &Self) -> bool {
        let mut by_udp = self.targets.iter().filter(|((protocol, _), _)| *protocol == Protocol::Udp);
        by_udp.any(|(published, targets)| next.targets.get(published) != Some(targets))
    }

    pub(super) fn write(&self, table: &mut Table, leg: &str) {
        table.remove_prefixed(PREFIX);
        self.write_delivery(table);
        self.write_arrival(table, leg);
        // Unlike a task, a host does not remember who passed a connection on.
        let masquerade = |other: &Ipv4Addr| Rule::new().output(leg).destination(alias::of(*other)).masquerade();
        translate(table, "leaving", HookPoint::Postrouting, 100, self.other_legs.iter().map(masquerade).collect());
    }

    fn write_delivery(&self, table: &mut Table) {
        let (mut deliver, mut own_ports) = (Vec::new(), Vec::new());
        for (&published, targets) in &self.targets {
            let (_, number) = published;
            if targets.contains(&number) {
                own_ports.push(to_port(published).verdict(Verdict::Accept));
            } else if let Some(target) = targets.first() {
                deliver.push(to_port(published).dnat_port(self.address, *target));
            }
        }
        deliver.extend(own_ports.iter().cloned());
        table.chain(DELIVER, Chain::regular(deliver));
        table.chain(OWN_PORTS, Chain::regular(own_ports));
    }

    fn write_arrival(&self, table: &mut Table, leg: &str) {
        let mut ports = BTreeSet::new();
        for ((protocol, _), targets) in &self.targets {
            ports.extend(targets.iter().map(|target| (*protocol, *target)));
        }
        if !ports.is_empty() {
            let elements = self.all_legs.iter().map(|leg| (alias::of(*leg).bytes(), Element::Present)).collect();
            table.sets.insert(LEGS.to_owned(), Set { elements, ..Set::plain(DataType::IPV4) });
        }
        let (mut accepted, mut destinations, mut sources) = (Vec::new(), Vec::new(), Vec::new());
        for port @ (protocol, _) in ports {
            let passed_on =
                || to_port(port).input(leg).source_in::<Ipv4Addr>(LEGS).destination(alias::of(self.leg_address));
            accepted.push(passed_on().state_new().verdict(Verdict::Accept));
            destinations.push(passed_on().dnat(self.address));
            if protocol == Protocol::Udp {
                // A socket on all addresses would answer another leg from this leg's address, which was not asked.
                sources.push(to_port(port).input(leg).snat(self.address));
            }
        }
        table.chain(PASSED_ON, Chain::regular(accepted));
        // This comes before the published ports, whose limits the first host has checked.
        translate(table, "arriving", HookPoint::Prerouting, -101, destinations);
        translate(table, "datagrams", HookPoint::Input, 100, sources);
    }
}

fn to_port((protocol, number): Port) -> Rule {
    Rule::new().l4proto(protocol.number()).destination_port(number)
}

/// Adds a NAT chain, unless it would be empty.
fn translate(table: &mut Table, name: &str, point: HookPoint, priority: i32, rules: Vec<Rule>) {
    if !rules.is_empty() {
        table.chain(format!("{PREFIX}{name}"), Chain::base(Hook::new(ChainType::Nat, point, priority), rules));
    }
}

#[cfg(test)]
mod tests {
    use skep_model::networking::network::mac_of;
    use skep_model::worker::plan::{Backend, MeshPort};

    use super::*;
    use crate::nft::{Family, Ownership};

    #[test]
    fn only_hosts_pass_connections_on() {
        let [own, other] = [2, 3].map(|last| Ipv4Addr::new(10, 0, 0, last));
        let mut plan =
            IngressPlan { node_macs: [(0, mac_of(own)), (1, mac_of(other))].into(), ..IngressPlan::default() };
        let ring = vec![Backend { address: own, port: 80 }].into();
        plan.ports.insert((Protocol::Tcp, 30080), MeshPort { ring, ..MeshPort::default() });
        let mut table = Table::new(Family::Ip, "mesh", Ownership::Shared);
        HostPods::of(&plan, Ipv4Addr::new(192, 0, 2, 1), own).write(&mut table, "leg");

        let from_host = to_port((Protocol::Tcp, 80)).input("leg").source_in::<Ipv4Addr>(LEGS);
        assert_eq!(
            table.chains[PASSED_ON].rules,
            [from_host.destination(alias::of(own)).state_new().verdict(Verdict::Accept)]
        );
        assert!(table.sets[LEGS].elements.keys().eq(&[own, other].map(|leg| alias::of(leg).bytes())));
    }
}
