//! The nftables rules that enforce a pod's Kubernetes network policies. The rules are in the pod's network namespace,
//! and apply to all its interfaces.
//!
//! ```text
//! chain policy-in   { type filter hook input; iifname lo accept; ct direction reply accept
//!                     ip saddr @policy-in-0 jump policy-in-0; ip saddr <range> jump policy-in-0; …; drop }
//! chain policy-in-0 { meta l4proto tcp th dport 80-80 accept }
//! ```
//!
//! Each group of allowed peers has a number, here 0. The set `@policy-in-0` has the group's addresses, and the chain
//! `policy-in-0` accepts the ports that the group may use.
//!
//! The chain `policy-out` filters outgoing traffic in the same way. It runs after address translation, so it sees the
//! address of a Service's backend. Health probes come from inside the network namespace, and always pass.
//!
//! Forbidden packets are dropped instead of rejected. A new pod's first packet may arrive before this host has learned
//! of that pod, and after a drop the pod's retry can succeed.

use std::net::Ipv4Addr;

use skep_model::kubernetes::policies::{AllowedPeers, PodFirewall};

use crate::dns::RESOLVER_ADDRESS;
use crate::guard::addresses;
use crate::nft::expr::{Compare, FibOf};
use crate::nft::{Chain, ChainType, Hook, HookPoint, Rule, Table, Verdict};

const PREFIX: &str = "policy-";
const DNS_PORT: u16 = 53;

struct Direction {
    chain: &'static str,
    point: HookPoint,
    /// Matches the pod's traffic to itself.
    own: Rule,
    peer_in: fn(Rule, &str) -> Rule,
    peer_between: fn(Rule, Ipv4Addr, Ipv4Addr) -> Rule,
}

/// Replaces the firewall's chains and sets in the table.
pub(crate) fn write(table: &mut Table, firewall: &PodFirewall) {
    table.remove_prefixed(PREFIX);
    if let Some(allowed) = &firewall.ingress {
        let direction = Direction {
            chain: "policy-in",
            point: HookPoint::Input,
            own: Rule::new().input("lo"),
            peer_in: Rule::source_in::<Ipv4Addr>,
            peer_between: Rule::source_between,
        };
        direction.write(table, allowed);
    }
    if let Some(allowed) = &firewall.egress {
        let direction = Direction {
            chain: "policy-out",
            point: HookPoint::Output,
            own: to_itself(allowed),
            peer_in: Rule::destination_in::<Ipv4Addr>,
            peer_between: Rule::destination_between,
        };
        direction.write(table, allowed);
    }
}

/// The resolver asks outside, so it counts as the pod's own only if a rule allows DNS to somebody.
fn to_itself(allowed: &[AllowedPeers]) -> Rule {
    let has_dns = |peers: &AllowedPeers| {
        peers.ports.is_empty() || peers.ports.iter().any(|span| (span.first..=span.last).contains(&DNS_PORT))
    };
    let local = Rule::new().local(FibOf::Destination);
    if allowed.iter().any(has_dns) {
        local
    } else {
        local.destination_subnet(Compare::NotEqual, RESOLVER_ADDRESS.into())
    }
}

impl Direction {
    fn write(self, table: &mut Table, allowed: &[AllowedPeers]) {
        let accept = |rule: Rule| rule.verdict(Verdict::Accept);
        let mut rules = vec![accept(Rule::new().direction_reply()), accept(self.own)];
        for (index, peers) in allowed.iter().enumerate() {
            let name = format!("{}-{index}", self.chain);
            let ports = peers.ports.iter().map(|span| {
                Rule::new().l4proto(span.protocol.number()).destination_port_between(span.first, span.last)
            });
            let ports = ports.chain(peers.ports.is_empty().then(Rule::new));
            table.chain(name.clone(), Chain::regular(ports.map(accept).collect()));
            table.sets.insert(name.clone(), addresses(&peers.addresses));

            let in_ranges = peers.ranges.iter().map(|range| (self.peer_between)(Rule::new(), range.first, range.last));
            let matches = in_ranges.chain([(self.peer_in)(Rule::new(), &name)]);
            rules.extend(matches.map(|rule| rule.verdict(Verdict::Jump(name.clone()))));
        }
        rules.push(Rule::new().verdict(Verdict::Drop));
        // After the rule that refuses a Service without backends.
        table.chain(self.chain, Chain::base(Hook::new(ChainType::Filter, self.point, 1), rules));
    }
}
