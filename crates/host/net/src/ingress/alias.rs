//! Stateless address translation between the host and the ingress network. The host reaches each endpoint of that
//! network by an *alias*: an address in 240.0.0.0/4, which no network uses.
//!
//! If the host had a route to the ingress network's real subnet, it could no longer reach anything else with an address
//! in that subnet: a gateway, a name server, another interface of the host. So the addresses in packets and ARP
//! messages are rewritten as they pass the host's interface on the ingress network:
//!
//! ```text
//!   host's namespace                               ingress network 10.0.0.0/24
//!   10.0.1.9   -> 250.0.0.21   --ep-host->    10.0.1.9  -> 10.0.0.21   a client and a task
//!   250.0.0.7  -> 250.0.0.21   --ep-host->    10.0.0.7  -> 10.0.0.21   the host itself and a task
//!   250.0.0.21 -> 10.0.1.9     <-ing-<tag>-   10.0.0.21 -> 10.0.1.9    the answer
//! ```
//!
//! Each row shows a packet's source and destination on both sides of that interface. The interface is a veth pair, and
//! the arrow names the end that rewrites the packet. `ing-<tag>` is the end in the host's namespace, and `ep-host` is
//! the end in the ingress network.
//!
//! An ICMP error quotes the packet that caused it; the quoted addresses are rewritten, too. All this keeps no state.
//!
//! This module computes the aliases and the rewriting rules. It must not know what the endpoints belong to.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::link::Namespace;
use crate::nft::expr::{Checksum, Compare, Expr, MetaKey, PayloadBase, SetRef};
use crate::nft::{
    Bytes, Chain, DataType, Element, Family, Hook, NftError, NftSocket, Ownership, Reg, Rule, Set, Table, Verdict,
    difference,
};

const R: Reg = Reg(0);
const ARP: &str = "neighbours";
const ERRORS: &str = "errors";
const ICMP: u8 = 1;
/// ICMP types that quote a packet: unreachable, time exceeded, parameter problem.
const QUOTING: [u8; 3] = [3, 11, 12];
const ICMP_TYPE: DataType = DataType { id: 14, length: 1, host_order: false };

/// New kernels let no rule rewrite a packet in a user namespace. Each address is its own alias there.
fn is_possible() -> bool {
    !skep_os::machine::is_in_user_namespace()
}

/// Alias of an endpoint.
pub fn of(address: Ipv4Addr) -> Ipv4Addr {
    if is_possible() { address | Ipv4Addr::new(240, 0, 0, 0) } else { address }
}

/// Alias with the same prefix length.
pub(super) fn of_net(net: Ipv4Net) -> Ipv4Net {
    Ipv4Net::new_assert(of(net.addr()), net.prefix_len())
}

/// Direction in which packets pass the leg.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    ToHost,
    ToNetwork,
}

/// Position of an address in a packet.
#[derive(Clone, Copy)]
struct Field {
    base: PayloadBase,
    offset: u32,
    checksum: Option<Checksum>,
}

const fn header(offset: u32) -> Field {
    Field { base: PayloadBase::Network, offset, checksum: Some(Checksum { offset: 10, transport: true }) }
}

/// An address in the header that an ICMP message quotes. Rewriting updates the message's checksum. The quoted header's
/// own checksum stays as it was: Linux does not verify it, and new kernels refuse a rule that updates it.
const fn quoted(offset: u32) -> Field {
    let begin = 8;
    let checksum = Some(Checksum { offset: 2, transport: false });
    Field { base: PayloadBase::Transport, offset: begin + offset, checksum }
}

const fn in_arp(offset: u32) -> Field {
    Field { base: PayloadBase::Network, offset, checksum: None }
}

const SOURCE: u32 = 12;
const DESTINATION: u32 = 16;
const ARP_SENDER: u32 = 14;
const ARP_TARGET: u32 = 24;

/// Rewrites addresses in frames that arrive at `device`. `leg` is the host's address on the ingress network.
pub(crate) fn table(name: &str, device: &str, leg: Ipv4Net, way: Way) -> Table {
    let only = |net: Ipv4Net| Ipv4Net::from(net.addr());
    let (endpoints, host) = match way {
        Way::ToHost => ((leg.trunc(), of_net(leg).trunc()), (only(leg), only(of_net(leg)))),
        Way::ToNetwork => ((of_net(leg).trunc(), leg.trunc()), (only(of_net(leg)), only(leg))),
    };
    // A client of the host may have an address of this subnet and keeps it: on its side, only the leg's address is
    // rewritten.
    let (by_endpoint, by_other) = match way {
        Way::ToHost => (SOURCE, DESTINATION),
        Way::ToNetwork => (DESTINATION, SOURCE),
    };
    let mut table = Table::new(Family::Netdev, name, Ownership::Shared);
    let arp = [ARP_SENDER, ARP_TARGET].map(|offset| rewrite(of_type(0x0806), in_arp(offset), endpoints));
    table.chain(ARP, Chain::regular(arp.into()));
    // The quoted packet went the other way.
    let quotes = [(by_other, endpoints), (by_endpoint, host)];
    let quotes = quotes.map(|(offset, change)| rewrite(quoting(), quoted(offset), change));
    table.chain(ERRORS, Chain::regular(quotes.into()));
    let rules = vec![
        of_type(0x0806).verdict(Verdict::Goto(ARP.to_owned())),
        of_type(0x0800).l4proto(ICMP).verdict(Verdict::Jump(ERRORS.to_owned())),
        rewrite(of_type(0x0800), header(by_endpoint), endpoints),
        rewrite(of_type(0x0800), header(by_other), host),
    ];
    // The chain's name has the leg's address, so that a check for these rules does not accept those of another leg.
    table.chain(format!("leg-{}", leg.addr()), Chain::base(Hook::ingress(device), rules));
    table
}

/// Adds the table to the namespace, unless it is there.
pub(super) fn put(namespace: &Namespace, table: &Table) -> Result<usize, NftError> {
    if !is_possible() {
        return Ok(0);
    }
    let mut nft = NftSocket::open(namespace.fd())?;
    if nft.has(table)? {
        return Ok(0);
    }
    // A table that differs in what cannot be changed in place is replaced.
    let other = Table::new(table.family, table.name.clone(), Ownership::Ours);
    let there = nft.tables(table.family, &table.name)?.contains(&table.name);
    let batch = difference(there.then_some(&other), table);
    nft.send(&batch).map(|()| batch.messages())
}

/// `meta protocol <number>`
fn of_type(number: u16) -> Rule {
    Rule::new().with([
        Expr::Meta { key: MetaKey::Protocol, to: R },
        Expr::Cmp { from: R, compare: Compare::Equal, value: number.to_be_bytes().to_vec() },
    ])
}

/// `icmp type { … }`
fn quoting() -> Rule {
    let types = QUOTING.iter().map(|number| (Bytes::from_slice(&[*number]), Element::Present)).collect();
    let set = Set { elements: types, ..Set::plain(ICMP_TYPE) };
    of_type(0x0800).l4proto(ICMP).with([
        Expr::Payload { base: PayloadBase::Transport, offset: 0, length: 1, to: R },
        Expr::Lookup { set: SetRef::Anonymous(Box::new(set)), from: R, to: None, vmap: false },
    ])
}

/// Moves an address from the first subnet to the same position in the second.
fn rewrite(rule: Rule, field: Field, (from, to): (Ipv4Net, Ipv4Net)) -> Rule {
    let Field { base, offset, checksum } = field;
    let load = Expr::Payload { base, offset, length: 4, to: R };
    let keep = |mask: Ipv4Addr, xor: Ipv4Addr| Expr::Bitwise {
        from: R,
        to: R,
        mask: mask.octets().to_vec(),
        xor: xor.octets().to_vec(),
    };
    let network = Expr::Cmp { from: R, compare: Compare::Equal, value: from.network().octets().to_vec() };
    let write = Expr::PayloadSet { base, offset, length: 4, from: R, checksum };
    if from.prefix_len() == 32 {
        return rule.with([load, network, Expr::Immediate { to: R, value: to.addr().octets().to_vec() }, write]);
    }
    let in_subnet = [load.clone(), keep(from.netmask(), Ipv4Addr::UNSPECIFIED), network];
    rule.with(in_subnet).with([load, keep(from.hostmask(), to.network()), write])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_keeps_the_position_in_the_subnet() {
        let alias = |text: &str| of_net(text.parse().unwrap()).to_string();
        assert_eq!(alias("10.0.0.21/24"), "250.0.0.21/24");
        assert_eq!(alias("172.20.1.2/16"), "252.20.1.2/16");
        assert_eq!(alias("192.168.0.9/20"), "240.168.0.9/20");
    }
}
