//! nftables rules of the routing mesh in the host's namespace. They send connections to a published port on to a task.
//!
//! ```text
//! map ports-tcp { 8080 : jump tcp-8080 }
//! chain tcp-8080 { … }     # see `balance::rings`
//! chain ports { meta l4proto tcp th dport vmap @ports-tcp; … and once more }
//! chain prerouting { type nat hook prerouting priority -100;
//!     meta l4proto tcp th dport @loopback-tcp accept; fib daddr type local jump ports }
//! chain output { … the same, for this host's own clients; those of 127.0.0.0/8 also reach @loopback-tcp }
//! chain postrouting { type nat hook postrouting priority 100;
//!     oifname ing ct status dnat ip saddr @endpoints masquerade    # an address of the host's network too
//!     oifname ing ct status dnat meta l4proto tcp ct original proto-dst @masqueraded-tcp masquerade   # set by a label
//!     oifname ing ct status dnat fib saddr type local masquerade }        # 127.0.0.1 means nothing to a task
//! chain refuse { type filter hook input priority 0;
//!     meta l4proto udp th dport @published-udp goto rejected }            # no backend
//! chain guard { type filter hook prerouting priority -150; iifname ing ct state invalid,new drop }
//! ```
//!
//! `ing` stands for the host's interface on the ingress network. `@endpoints` holds the addresses of the backends. The
//! chain `ports` repeats its lookup, so that no packet is lost while the map is updated.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::Range;

use ipnet::Ipv4Net;
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{Backend, MeshPort};

use super::{Ports, alias, host_pods, limits};
use crate::balance::affinity::{self, Sticky};
use crate::balance::rings::{Destination, Rings, elements};
use crate::balance::{REJECTED, rejected};
use crate::config::POD_LINK_PREFIX;
use crate::nft::expr::{Choice, Compare, Expr, FibOf, MetaKey};
use crate::nft::{
    Address, Bytes, Chain, ChainType, DataType, Element, Hook, HookPoint, Reg, Rule, Set, Table, Verdict,
};

const PORTS: &str = "ports";
/// Endpoints of the ingress network that get connections.
const ENDPOINTS: &str = "endpoints";
const LOOPBACK: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8);
const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

/// Source address that a task sees for connections through the mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SourceMode {
    /// The client's own address.
    #[default]
    Preserve,
    /// The same on kernels without the netdev egress hook: tasks have a route for each host that forwards connections.
    PreserveByRoutes,
    /// The ingress address of the host that forwards the connection, for kernels that lack what the return route needs.
    Masquerade,
}

/// Rules for published ports.
#[derive(Clone, Debug, Default)]
pub struct MeshRules {
    rings: Rings<Published>,
    masqueraded: BTreeSet<(Protocol, u16)>,
    loopback_only: BTreeSet<(Protocol, u16)>,
    /// Number of ports that have a backend at the address.
    endpoints: BTreeMap<Ipv4Addr, usize>,
    prepared: Option<(SourceMode, Ipv4Addr)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Published(Protocol, u16);

impl Destination for Published {
    type Backend = Backend;
    const BACKEND: DataType = DataType::IPV4_PORT;

    fn chains(self) -> String {
        map_name(self.0)
    }

    fn chain(self) -> String {
        format!("{}-{}", self.0, self.1)
    }

    fn key(self) -> Bytes {
        Bytes::from_slice(&self.1.to_be_bytes())
    }

    fn value(backend: Backend) -> Bytes {
        let mut value = alias::of(backend.address).bytes();
        value.extend_from_slice(&backend.port.to_be_bytes());
        value.extend_from_slice(&[0, 0]);
        value
    }

    // The protocol is known at this point, but `nft` cannot read a rule with a port and no protocol.
    fn to_only(self, backend: Backend) -> Rule {
        Rule::new().l4proto(self.0.number()).dnat_port(alias::of(backend.address), backend.port)
    }

    fn to_numbered(self, by: Choice, numbers: Range<u32>, map: &str) -> Rule {
        Rule::new().l4proto(self.0.number()).dnat_port_numbered(by, numbers, map)
    }
}

impl MeshRules {
    /// Adds the base chains and maps to the table. `address` is the leg's on the ingress network.
    pub fn prepare(&mut self, table: &mut Table, leg: &str, address: Ipv4Addr, mode: SourceMode) {
        if self.prepared == Some((mode, address)) {
            return;
        }
        self.prepared = Some((mode, address));
        host_pods::prepare(table);
        let jump = |chain: &str| Verdict::Jump(chain.to_owned());
        table.sets.entry(ENDPOINTS.to_owned()).or_insert_with(|| Set::plain(DataType::IPV4));
        for protocol in PROTOCOLS {
            table.sets.entry(map_name(protocol)).or_insert_with(|| Set::map(DataType::PORT, DataType::VERDICT));
            for set in [published(protocol), masqueraded(protocol), loopback(protocol)] {
                table.sets.entry(set).or_insert_with(|| Set::plain(DataType::PORT));
            }
        }
        let refuse = PROTOCOLS.iter().map(|protocol| {
            Rule::new()
                .l4proto(protocol.number())
                .destination_port_in(&published(*protocol))
                // Connections that the proxy accepted before the port was published may finish.
                .state_new_or_invalid()
                .verdict(Verdict::Goto(REJECTED.to_owned()))
        });
        // A loopback port does not exist at other addresses, where a process of the host may have the same number.
        let on_loopback =
            PROTOCOLS.map(|protocol| Rule::new().l4proto(protocol.number()).destination_port_in(&loopback(protocol)));
        let pass = |rule: Rule| rule.verdict(Verdict::Accept);
        let elsewhere = on_loopback.clone().map(|rule| pass(rule.destination_subnet(Compare::NotEqual, LOOPBACK)));
        // A packet that was not sent to a task, and would reach a process of this host, has no backend.
        let hook = Hook::new(ChainType::Filter, HookPoint::Input, 0);
        table.chain("refuse", Chain::base(hook, elsewhere.iter().cloned().chain(refuse).collect()));
        let mut refusal = rejected();
        refusal.rules.insert(0, Rule::new().verdict(jump(host_pods::OWN_PORTS)));
        table.chain(REJECTED, refusal);
        let of_protocol =
            |protocol: &Protocol| Rule::new().l4proto(protocol.number()).destination_port_vmap(&map_name(*protocol));
        let mut ports =
            vec![limits::prepare(table), Rule::new().verdict(jump(host_pods::DELIVER)), affinity::prepare(table)];
        ports.extend([PROTOCOLS, PROTOCOLS].as_flattened().iter().map(of_protocol));
        table.chain(PORTS, Chain::regular(ports));
        let dispatch = Rule::new().local(FibOf::Destination).verdict(jump(PORTS));
        let from_outside = on_loopback.map(pass).into_iter().chain([dispatch.clone()]).collect();
        let from_host = elsewhere.into_iter().chain([dispatch]).collect();
        let nat = |point, priority| Hook::new(ChainType::Nat, point, priority);
        table.chain("prerouting", Chain::base(nat(HookPoint::Prerouting, -100), from_outside));
        table.chain("output", Chain::base(nat(HookPoint::Output, -100), from_host));
        table.chain("postrouting", Chain::base(nat(HookPoint::Postrouting, 100), source_rules(leg, address, mode)));
        // Tasks only answer through the leg. Without this rule, they could connect to the host's 127.0.0.1. A packet
        // of a connection that is no longer tracked is not translated back, and would leave with its alias as source.
        let unasked = Rule::new().input(leg).state_new_or_invalid();
        let guard = vec![unasked.clone().verdict(jump(host_pods::PASSED_ON)), unasked.verdict(Verdict::Drop)];
        table.chain("guard", Chain::base(Hook::new(ChainType::Filter, HookPoint::Prerouting, -150), guard));
    }

    /// Brings the port chains in line with `wanted`. Returns the backends that some UDP port no longer uses.
    pub fn update(&mut self, table: &mut Table, wanted: &Ports) -> BTreeSet<Ipv4Addr> {
        let translated = || wanted.iter().filter(|((protocol, _), plan)| is_translated(*protocol, plan));
        let now: BTreeSet<_> = translated().filter(|(_, plan)| plan.masquerade).map(|(port, _)| *port).collect();
        for (protocol, port) in self.masqueraded.symmetric_difference(&now) {
            contain(table, &masqueraded(*protocol), *port, now.contains(&(*protocol, *port)));
        }
        self.masqueraded = now;
        let now: BTreeSet<_> = wanted.iter().filter(|(_, plan)| plan.loopback_only).map(|(port, _)| *port).collect();
        for (protocol, port) in self.loopback_only.symmetric_difference(&now) {
            contain(table, &loopback(*protocol), *port, now.contains(&(*protocol, *port)));
        }
        self.loopback_only = now;
        limits::write(table, wanted);
        let sticky = translated().filter_map(|((protocol, port), plan)| {
            let seconds = plan.affinity_seconds?;
            let matches = Rule::new().l4proto(protocol.number()).destination_port(*port);
            Some(Sticky { destination: Published(*protocol, *port), matches, ring: &plan.ring, seconds })
        });
        affinity::write(table, sticky);
        let rings = translated().map(|((protocol, port), plan)| (Published(*protocol, *port), &plan.ring));
        let ring_changes = self.rings.update(table, rings, |Published(_, port)| usize::from(port));
        for Published(protocol, port) in ring_changes.removed {
            contain(table, &published(protocol), port, false);
        }
        for Published(protocol, port) in ring_changes.added {
            contain(table, &published(protocol), port, true);
        }
        for (_, backend) in &ring_changes.joined {
            *self.endpoints.entry(backend.address).or_default() += 1;
            elements(table, ENDPOINTS).insert(backend.address.bytes(), Element::Present);
        }
        for (_, backend) in &ring_changes.dropped {
            let count = self.endpoints.entry(backend.address).or_default();
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.endpoints.remove(&backend.address);
                elements(table, ENDPOINTS).remove(backend.address.bytes().as_slice());
            }
        }
        let datagrams = ring_changes.dropped.iter().filter(|(Published(protocol, _), _)| *protocol == Protocol::Udp);
        datagrams.map(|(_, backend)| backend.address).collect()
    }
}

/// Returns whether the kernel forwards the port's connections. It cannot add a PROXY protocol header, and most hosts'
/// firewalls forward nothing from one outside machine to another.
fn is_translated(protocol: Protocol, plan: &MeshPort) -> bool {
    plan.outside.is_empty() && (protocol != Protocol::Tcp || !plan.proxy_protocol)
}

fn map_name(protocol: Protocol) -> String {
    format!("ports-{protocol}")
}

fn published(protocol: Protocol) -> String {
    format!("published-{protocol}")
}

/// Set of ports whose tasks do not see the client's address.
fn masqueraded(protocol: Protocol) -> String {
    format!("masqueraded-{protocol}")
}

/// Set of ports that answer only at 127.0.0.0/8.
fn loopback(protocol: Protocol) -> String {
    format!("loopback-{protocol}")
}

/// Adds a port to a set, or removes it.
fn contain(table: &mut Table, set: &str, port: u16, contained: bool) {
    let key = Bytes::from_slice(&port.to_be_bytes());
    if contained {
        elements(table, set).insert(key, Element::Present);
    } else {
        elements(table, set).remove(key.as_slice());
    }
}

/// Rules for connections whose source is replaced. All others keep the client's address and port, because the task's
/// namespace remembers which host forwarded them.
fn source_rules(leg: &str, address: Ipv4Addr, mode: SourceMode) -> Vec<Rule> {
    let translated = || Rule::new().output(leg).was_dnat();
    match mode {
        SourceMode::Masquerade => vec![translated().masquerade()],
        SourceMode::Preserve | SourceMode::PreserveByRoutes => {
            let mut rules = vec![translated().local(FibOf::Source).masquerade()];
            // A container of this host has its bridge address, which may be the task's own address on the task's host.
            rules.push(from_interfaces(translated(), "docker").masquerade());
            // A pod may be the backend itself.
            rules.push(from_interfaces(translated(), POD_LINK_PREFIX).masquerade());
            // A client in the host's network that has the address of a task or of this leg could not be answered.
            rules.push(translated().source_in::<Ipv4Addr>(ENDPOINTS).masquerade());
            rules.push(translated().source(address).masquerade());
            for protocol in PROTOCOLS {
                let asked = translated().l4proto(protocol.number());
                rules.push(asked.original_port_in(&masqueraded(protocol)).masquerade());
            }
            rules
        }
    }
}

/// `iifname "<prefix>*"`
fn from_interfaces(rule: Rule, prefix: &str) -> Rule {
    rule.with([
        Expr::Meta { key: MetaKey::InputName, to: Reg(0) },
        Expr::Cmp { from: Reg(0), compare: Compare::Equal, value: prefix.as_bytes().to_vec() },
    ])
}
