//! Routes a task's replies back through the host that has forwarded the connection in the routing mesh. The rules are
//! inside the task's namespace.
//!
//! In the rules below, `eth1` is the task's interface on the ingress network. A host's *leg* is the host's own
//! interface on that network. Each host has an *index* in the mesh, and a mark. The mark has the index in its lower
//! half, and one more `bit` that is set in all marks of the mesh. The map `mesh-nodes` turns the MAC of a host's leg
//! into the host's mark, and `mesh-macs` does the reverse. `<subnet>` is the ingress network's subnet, and `<default
//! address>` is the task's address on the interface of its default route.
//!
//! ```text
//! table ip: chain mesh-zone { iifname eth1 meta mark set ether saddr map @mesh-nodes
//!                             ct original zone set <the mark's lower half> }
//!           chain mesh-in  { iifname eth1 ct state new ct mark set ether saddr map @mesh-nodes }
//!           chain mesh-out { type route hook output; ct direction reply ct mark & bit != 0 meta mark set ct mark }
//!           chain mesh-udp { ct mark & bit != 0 meta l4proto udp ip saddr != <subnet> dnat to <default address> }
//! ip rule fwmark bit/bit lookup 100;  table 100: default via <gateway>, whose MAC no host has
//! table netdev: chain egress { ether daddr <gateway's MAC> ether daddr set meta mark map @mesh-macs }
//! ```
//!
//! Kernels without the egress hook (before Linux 5.16) have a rule and a route for each host instead:
//!
//! ```text
//! ip rule fwmark <bit and index> lookup <1000 + index>;  table 1000 + index: default via <address of that host's leg>
//! ```
//!
//! The client's address does not tell which host has forwarded the connection, but the source MAC of the first packet
//! does. So the rules store that host's index in the connection's mark. Replies are routed to a gateway that does not
//! exist, and the gateway's MAC is then replaced with the MAC of the forwarding host.
//!
//! A client may use one source port with several hosts at once, and those hosts may all choose the same task. So the
//! forwarding host's index is also the conntrack zone of incoming packets, which keeps the connections apart. If two
//! connections would look alike to the task's process, conntrack gives the later connection another source port, which
//! is seen only in this namespace.
//!
//! A UDP server that is bound to the wildcard address replies from the address of its default route, because the source
//! is chosen before the mark is known. So incoming datagrams are translated to arrive at that address, and the server's
//! replies are translated back.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::networking::network::mac_of;

use crate::link::{Entry, Namespace, Route};
use crate::nft::expr::{Compare, CtKey, Expr, MetaKey, PayloadBase, SetRef};
use crate::nft::{
    Bytes, Chain, ChainType, DataType, Element, Family, Hook, HookPoint, NftSocket, Ownership, Reg, Rule, Set, Table,
    removal,
};
use crate::sorted::{differences, entries};

/// Set in all marks of the mesh; the lower half is the host's mesh index.
const MARK_BIT: u32 = 0x1_0000;
/// All bits of a host's mark.
const MARK_MASK: u32 = MARK_BIT | 0xffff;
const ROUTE_TABLE: u32 = 100;
/// Plus a host's index: the routing table for that host, where each needs one.
const FIRST_TABLE: u32 = 1000;
const RULE_PRIORITY: u32 = 100;
const R: Reg = Reg(0);
const NODES: &str = "mesh-nodes";
const MACS: &str = "mesh-macs";
const UDP_CHAIN: &str = "mesh-udp";
const ZONE_CHAIN: &str = "mesh-zone";

/// Mesh index of each host -> MAC of its leg.
pub type NodeMacs = BTreeMap<u16, [u8; 6]>;

fn mark(index: u16) -> Bytes {
    Bytes::from_slice(&(MARK_BIT | u32::from(index)).to_ne_bytes())
}

/// Adds the rules that mark connections to the container's table.
pub fn mark_connections(table: &mut Table, ifname: &str, nodes: &NodeMacs) {
    let mut map = Set::map(DataType::ETHER, DataType::MARK);
    for (index, mac) in nodes {
        map.elements.insert(Bytes::from_slice(mac), Element::Value(mark(*index)));
    }
    table.sets.insert(NODES.to_owned(), map);
    let load_connection_mark = Expr::Ct { key: CtKey::Mark, original: false, to: R };
    let set_packet_mark = Expr::MetaSet { key: MetaKey::Mark, from: R };
    let find_node = [
        Expr::Payload { base: PayloadBase::Link, offset: 6, length: 6, to: R },
        Expr::Lookup { set: SetRef::Named(NODES.to_owned()), from: R, to: Some(R), vmap: false },
    ];
    // The lower half of the mark is the register's first two bytes. On a big-endian processor, all connections are in
    // one zone.
    let set_zone = Expr::CtSet { key: CtKey::Zone, original: true, from: R };
    let untracked = vec![Rule::new().input(ifname).with(find_node.clone()).with([set_packet_mark.clone(), set_zone])];
    let set_connection_mark = Expr::CtSet { key: CtKey::Mark, original: false, from: R };
    let incoming = vec![Rule::new().input(ifname).state_new().with(find_node).with([set_connection_mark])];
    let outgoing = vec![Rule::new().direction_reply().with(marked()).with([load_connection_mark, set_packet_mark])];
    let hook = |chain_type, point| Hook::new(chain_type, point, -150);
    let before_conntrack = Hook::new(ChainType::Filter, HookPoint::Prerouting, -300);
    table.chain(ZONE_CHAIN, Chain::base(before_conntrack, untracked));
    table.chain("mesh-in", Chain::base(hook(ChainType::Filter, HookPoint::Prerouting), incoming));
    table.chain("mesh-out", Chain::base(hook(ChainType::Route, HookPoint::Output), outgoing));
}

/// Translates datagrams from outside `subnet` to the address that answers to them will be sent from.
pub fn receive_datagrams_at(table: &mut Table, ifname: &str, subnet: Ipv4Net, default_address: Option<Ipv4Addr>) {
    let Some(default_address) = default_address else {
        table.chains.remove(UDP_CHAIN);
        return;
    };
    let rule = Rule::new().input(ifname).l4proto(17).source_outside(subnet).with(marked()).dnat(default_address);
    table.chain(UDP_CHAIN, Chain::base(Hook::new(ChainType::Nat, HookPoint::Prerouting, -100), vec![rule]));
}

/// Translates all that arrives for a pod's address in the mesh to its `own` address.
pub fn receive_all_at(table: &mut Table, ifname: &str, in_mesh: Ipv4Addr, own: Ipv4Addr) {
    let rule = Rule::new().input(ifname).destination(in_mesh).dnat(own);
    table.chain("mesh-pod", Chain::base(Hook::new(ChainType::Nat, HookPoint::Prerouting, -100), vec![rule]));
}

/// Address of the interface that the default route uses.
pub fn default_address(namespace: &Namespace) -> io::Result<Option<Ipv4Addr>> {
    let links = namespace.links();
    let routes = links.routes()?;
    let Some(link) = routes.iter().find(|route| route.destination.prefix_len() == 0).and_then(|route| route.link)
    else {
        return Ok(None);
    };
    Ok(links.addresses()?.iter().find(|(index, _)| *index == link).map(|(_, address)| address.addr()))
}

/// `ct mark & bit != 0`
fn marked() -> [Expr; 3] {
    [
        Expr::Ct { key: CtKey::Mark, original: false, to: R },
        Expr::Bitwise { from: R, to: R, mask: MARK_BIT.to_ne_bytes().to_vec(), xor: vec![0; 4] },
        Expr::Cmp { from: R, compare: Compare::NotEqual, value: vec![0; 4] },
    ]
}

/// Removes the rules that mark connections.
pub fn unmark_connections(table: &mut Table) {
    table.sets.remove(NODES);
    table.chains.remove(ZONE_CHAIN);
    table.chains.remove("mesh-in");
    table.chains.remove("mesh-out");
    table.chains.remove(UDP_CHAIN);
}

/// Table that gives marked packets the MAC of their host.
pub fn egress_table(name: &str, ifname: &str, gateway: Ipv4Addr, nodes: &NodeMacs) -> Table {
    let mut table = Table::new(Family::Netdev, name, Ownership::Ours);
    let mut map = Set::map(DataType::MARK, DataType::ETHER);
    for (index, mac) in nodes {
        map.elements.insert(mark(*index), Element::Value(Bytes::from_slice(mac)));
    }
    table.sets.insert(MACS.to_owned(), map);
    let rule = Rule::new().with([
        Expr::Payload { base: PayloadBase::Link, offset: 0, length: 6, to: R },
        Expr::Cmp { from: R, compare: Compare::Equal, value: mac_of(gateway).to_vec() },
        Expr::Meta { key: MetaKey::Mark, to: R },
        Expr::Lookup { set: SetRef::Named(MACS.to_owned()), from: R, to: Some(R), vmap: false },
        Expr::PayloadSet { base: PayloadBase::Link, offset: 0, length: 6, from: R, checksum: None },
    ]);
    table.chain("egress", Chain::base(Hook::egress(ifname), vec![rule]));
    table
}

/// Checks that this kernel supports the return route, by trying it in a namespace of ours on one of its interfaces.
/// With `hook`, also checks for the egress hook, with which a single route is enough.
pub fn probe(namespace: &Namespace, link: &str, hook: bool) -> Result<(), Box<dyn std::error::Error>> {
    let nodes = NodeMacs::from([(0, [2, 0, 0, 0, 0, 0])]);
    let mut marks = Table::new(Family::Ip, "skep-probe", Ownership::Shared);
    mark_connections(&mut marks, link, &nodes);
    let egress =
        Table { ownership: Ownership::Shared, ..egress_table("skep-probe", link, Ipv4Addr::LOCALHOST, &nodes) };
    let mut nft = NftSocket::open(namespace.fd())?;
    for table in [Some(&marks), Some(&egress).filter(|_| hook)].into_iter().flatten() {
        nft.apply(None, table)?;
        nft.send(&removal(table.family, &table.name))?;
    }
    namespace.links().add_mark_rule(MARK_BIT, MARK_BIT, ROUTE_TABLE, RULE_PRIORITY)?;
    namespace.links().delete_mark_rule(MARK_BIT, MARK_BIT, ROUTE_TABLE, RULE_PRIORITY)?;
    Ok(())
}

/// Accepts packets with clients' addresses.
pub fn accept_clients(namespace: &Namespace, ifname: &str) -> io::Result<()> {
    namespace.write_sysctls(&[
        // The main routing table has no route to a client through this interface, so the filter would drop its packets.
        ("ipv4/conf/all/rp_filter", "0"),
        (&format!("ipv4/conf/{ifname}/rp_filter"), "0"),
        // Accepted sockets then answer with the mark from the start, which finds a route even if there is no default
        // one.
        ("ipv4/tcp_fwmark_accept", "1"),
        // Early demux picks the socket before conntrack changes the source port. Linux 6.1 would then deliver a new
        // connection's packets to the older one that came from the same client port through another host.
        ("ipv4/ip_early_demux", "0"),
    ])
}

/// Routes marked packets to their hosts on kernels without the egress hook. Applies the difference between two sets of
/// hosts.
pub fn add_return_route_per_host(
    namespace: &Namespace,
    ifname: &str,
    before: &NodeMacs,
    nodes: &NodeMacs,
) -> io::Result<usize> {
    let links = namespace.links();
    let link = links.index(ifname)?;
    let changes = differences(entries(before), entries(nodes));
    for (index, _, mac) in &changes {
        let (mark, table) = (MARK_BIT | u32::from(*index), FIRST_TABLE + u32::from(*index));
        let Some(mac) = mac else {
            links.delete_mark_rule(mark, MARK_MASK, table, RULE_PRIORITY)?;
            continue;
        };
        // A leg's MAC ends with its address.
        let [.., a, b, c, d] = **mac;
        let leg = Ipv4Addr::new(a, b, c, d);
        let neighbour = Entry::Neighbour { link, address: leg.into(), mac: **mac };
        links.set_entries(&[neighbour])?.into_iter().collect::<io::Result<()>>()?;
        links.add_route(&Route { table: Some(table), ..Route::default_via(leg, link) })?;
        links.add_mark_rule(mark, MARK_MASK, table, RULE_PRIORITY)?;
    }
    Ok(changes.len())
}

/// Routes marked packets to the gateway that does not exist. Idempotent.
pub fn add_return_route(namespace: &Namespace, ifname: &str, gateway: Ipv4Addr) -> io::Result<()> {
    let links = namespace.links();
    let link = links.index(ifname)?;
    let neighbour = Entry::Neighbour { link, address: gateway.into(), mac: mac_of(gateway) };
    links.set_entries(&[neighbour])?.into_iter().collect::<io::Result<()>>()?;
    links.add_route(&Route { table: Some(ROUTE_TABLE), ..Route::default_via(gateway, link) })?;
    links.add_mark_rule(MARK_BIT, MARK_BIT, ROUTE_TABLE, RULE_PRIORITY)
}
