//! Builds the IPv4 firewall for bridge networks: one nftables table, computed from the networks and the published
//! ports.
//!
//! The table has these base chains:
//!
//! ```text
//! raw          drops packets that come from a bridge and have an address in 127.0.0.0/8 (bridges accept such
//!              packets, see `driver`)
//! prerouting   forwards a published port to its container (DNAT); a port published on one address of the host
//!              comes before a port published on all addresses
//! output       does the same for the host's own connections, including those to 127.0.0.1
//! forward      accepts replies; otherwise lets only published ports into a bridge, and nothing into or out of the
//!              bridge of an internal network
//! postrouting  masquerades packets that leave a bridge, return to it by a published port, or come from 127.0.0.1
//! ```
//!
//! Published ports are elements of two maps, so a starting container changes one element and no rule. The user's own
//! rules stay untouched and still apply, because an `accept` in this table ends only the chain that it is in.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::Ipv4Net;
use skep_model::services::service::Protocol;

use crate::nft::expr::{Compare, CtKey, Expr, FibOf, MetaKey, PayloadBase, SetRef};
use crate::nft::{
    Chain, ChainType, DataType, Element, Family, Hook, HookPoint, Ownership, Reg, Rule, Set, Table, Verdict,
};

/// Properties of a bridge that its rules depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bridge {
    pub(crate) link: String,
    /// `None` on a network without IPv4.
    pub(crate) subnet: Option<Ipv4Net>,
    /// Source address for the outside, in place of that of the outgoing interface.
    pub(crate) source: Option<Ipv4Addr>,
    pub(crate) internal: bool,
    pub(crate) masquerade: bool,
}

/// A published port and the container's port behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Published {
    pub(crate) protocol: Protocol,
    /// `0.0.0.0` is every IPv4 address of the host, `::` every IPv6 address.
    pub(crate) host_ip: IpAddr,
    pub(crate) host_port: u16,
    pub(crate) address: Option<Ipv4Addr>,
    pub(crate) address6: Option<Ipv6Addr>,
    pub(crate) port: u16,
}

const ANY: &str = "published";
const FROM_BRIDGE: &str = "from-bridge";
const BY_ADDRESS: &str = "published-by-address";
/// `inet_proto . inet_service`, and the same with an address in between. Each part is padded to four bytes.
const PROTO_PORT: DataType = DataType { id: (12 << 6) | 13, length: 8, host_order: false };
const PROTO_IPV4_PORT: DataType = DataType { id: (((12 << 6) | 7) << 6) | 13, length: 12, host_order: false };
const LOOPBACK: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8);
/// `NF_CT_STATE_BIT(ESTABLISHED) | NF_CT_STATE_BIT(RELATED)`.
const ESTABLISHED_OR_RELATED: u32 = 2 | 4;

pub(crate) fn table_name(tag: &str) -> String {
    format!("skep-bridge-{tag}")
}

pub(crate) fn table<'a>(
    tag: &str,
    bridges: impl Iterator<Item = &'a Bridge> + Clone,
    published: impl Iterator<Item = Published>,
) -> Table {
    let mut table = Table::new(Family::Ip, table_name(tag), Ownership::Shared);
    let (any, by_address) = maps(published);
    table.sets.insert(ANY.to_owned(), any);
    table.sets.insert(BY_ADDRESS.to_owned(), by_address);

    let mut loopback = Vec::new();
    let mut forward = vec![replies()];
    let mut source = Vec::new();
    for bridge in bridges {
        loopback.push(Rule::new().input(&bridge.link).verdict(Verdict::Drop));
        forward.extend(passing(&bridge.link, bridge.internal));

        let Some(subnet) = bridge.subnet else { continue };
        let own = || source_in(Rule::new(), subnet);
        if bridge.masquerade && !bridge.internal {
            let out = not_to(own(), &bridge.link);
            source.push(match bridge.source {
                Some(address) => out.snat(address),
                None => out.masquerade(),
            });
        }
        // A container may reach itself or a neighbour by a published port; the reply must then come back through the
        // host.
        source.push(own().output(&bridge.link).was_dnat().masquerade());
        source.push(source_in(Rule::new(), LOOPBACK).output(&bridge.link).masquerade());
    }

    let nat = || {
        vec![
            Rule::new().local(FibOf::Destination).with(by_address_expr()),
            Rule::new().local(FibOf::Destination).with(any_expr()),
        ]
    };
    // Every packet of the host passes here and through `forward`, so the conditions that most packets fail come first.
    let raw = [destination_in(Rule::new(), LOOPBACK), source_in(Rule::new(), LOOPBACK)];
    let raw = raw.map(|rule| rule.verdict(Verdict::Jump(FROM_BRIDGE.to_owned()))).into();
    table.chain(FROM_BRIDGE, Chain::regular(loopback));
    let mut base = |name: &str, kind, point, priority, rules| {
        table.chain(name, Chain::base(Hook::new(kind, point, priority), rules));
    };
    base("raw", ChainType::Filter, HookPoint::Prerouting, -300, raw);
    base("prerouting", ChainType::Nat, HookPoint::Prerouting, -100, nat());
    base("output", ChainType::Nat, HookPoint::Output, -100, nat());
    base("forward", ChainType::Filter, HookPoint::Forward, 0, forward);
    base("postrouting", ChainType::Nat, HookPoint::Postrouting, 100, source);
    table
}

/// Rules for packets forwarded into and out of a bridge, the same for both IP versions.
pub(super) fn passing(link: &str, internal: bool) -> Vec<Rule> {
    let into = || not_from(Rule::new().output(link), link);
    let closed = into().verdict(Verdict::Drop);
    if internal {
        vec![closed, not_to(Rule::new().input(link), link).verdict(Verdict::Drop)]
    } else {
        vec![into().was_dnat().verdict(Verdict::Accept), closed]
    }
}

/// `ct state established,related accept`. Comes before all other rules.
pub(super) fn replies() -> Rule {
    let known = [
        Expr::Ct { key: CtKey::State, original: false, to: Reg(0) },
        Expr::Bitwise {
            from: Reg(0),
            to: Reg(0),
            mask: ESTABLISHED_OR_RELATED.to_ne_bytes().to_vec(),
            xor: vec![0; 4],
        },
        Expr::Cmp { from: Reg(0), compare: Compare::NotEqual, value: vec![0; 4] },
    ];
    Rule::new().with(known).verdict(Verdict::Accept)
}

fn maps(published: impl Iterator<Item = Published>) -> (Set, Set) {
    let mut any = Set::map(PROTO_PORT, DataType::IPV4_PORT);
    let mut by_address = Set::map(PROTO_IPV4_PORT, DataType::IPV4_PORT);
    for port in published {
        let (IpAddr::V4(host_ip), Some(address)) = (port.host_ip, port.address) else { continue };
        let mut key = vec![port.protocol.number(), 0, 0, 0];
        let set = if host_ip.is_unspecified() {
            &mut any
        } else {
            key.extend(host_ip.octets());
            &mut by_address
        };
        key.extend(port.host_port.to_be_bytes());
        key.extend([0, 0]);
        let mut value = address.octets().to_vec();
        value.extend(port.port.to_be_bytes());
        value.extend([0, 0]);
        set.elements.insert(key.into(), Element::Value(value.into()));
    }
    (any, by_address)
}

/// `dnat to meta l4proto . th dport map @published`
fn any_expr() -> [Expr; 4] {
    [
        Expr::Meta { key: MetaKey::L4Proto, to: Reg(0) },
        Expr::Payload { base: PayloadBase::Transport, offset: 2, length: 2, to: Reg(1) },
        Expr::Lookup { set: SetRef::Named(ANY.to_owned()), from: Reg(0), to: Some(Reg(0)), vmap: false },
        destination_nat(),
    ]
}

/// `dnat to meta l4proto . ip daddr . th dport map @published-via-address`
fn by_address_expr() -> [Expr; 5] {
    [
        Expr::Meta { key: MetaKey::L4Proto, to: Reg(0) },
        Expr::Payload { base: PayloadBase::Network, offset: 16, length: 4, to: Reg(1) },
        Expr::Payload { base: PayloadBase::Transport, offset: 2, length: 2, to: Reg(2) },
        Expr::Lookup { set: SetRef::Named(BY_ADDRESS.to_owned()), from: Reg(0), to: Some(Reg(0)), vmap: false },
        destination_nat(),
    ]
}

fn destination_nat() -> Expr {
    Expr::Nat { address: Some(Reg(0)), port: Some(Reg(1)) }
}

fn source_in(rule: Rule, subnet: Ipv4Net) -> Rule {
    in_subnet(rule, 12, subnet)
}

fn destination_in(rule: Rule, subnet: Ipv4Net) -> Rule {
    in_subnet(rule, 16, subnet)
}

fn in_subnet(rule: Rule, offset: u32, subnet: Ipv4Net) -> Rule {
    rule.with([
        Expr::Payload { base: PayloadBase::Network, offset, length: 4, to: Reg(0) },
        Expr::Bitwise { from: Reg(0), to: Reg(0), mask: subnet.netmask().octets().to_vec(), xor: vec![0; 4] },
        Expr::Cmp { from: Reg(0), compare: Compare::Equal, value: subnet.network().octets().to_vec() },
    ])
}

fn not_from(rule: Rule, link: &str) -> Rule {
    other_link(rule, MetaKey::InputName, link)
}

pub(super) fn not_to(rule: Rule, link: &str) -> Rule {
    other_link(rule, MetaKey::OutputName, link)
}

fn other_link(rule: Rule, key: MetaKey, link: &str) -> Rule {
    let mut name = link.as_bytes().to_vec();
    name.resize(16, 0);
    rule.with([Expr::Meta { key, to: Reg(0) }, Expr::Cmp { from: Reg(0), compare: Compare::NotEqual, value: name }])
}
