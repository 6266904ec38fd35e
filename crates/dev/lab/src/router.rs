//! Simulated home routers with NAT: the hosts behind a router share one address, and only replies are let in.
//!
//! A router has a network namespace of its own. It is connected to the test cluster's virtual switch in place of the
//! first host behind it, and takes that host's address. The router keeps running when its hosts are killed.

use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;

use ipnet::Ipv4Net;
use skep_net::link::{Namespace, Route, Veth, VethEnd};
use skep_net::nft::expr::Expr;
use skep_net::nft::{Chain, ChainType, Family, Hook, HookPoint, NftSocket, Ownership, Rule, Table, Verdict};

use crate::state::{HostFile, LabFile, RouterFile, RouterKind};
use crate::wire::{self, io};
use crate::{LabError, Result, file};

const OUTSIDE: &str = "eth0";
const INSIDE: &str = "inside";
const UDP: u8 = 17;

fn open(path: &Path) -> Result<Namespace> {
    Namespace::open(path).map_err(file("cannot open", path))
}

fn path(lab: &LabFile, router: &RouterFile) -> std::path::PathBuf {
    wire::netns_path(&lab.name, &format!("{}-router", router.port()))
}

pub(crate) fn make(lab: &LabFile, router: &RouterFile) -> Result<()> {
    let path = path(lab, router);
    wire::make_netns(&path)?;
    wire::confine(&path)?;
    let namespace = open(&path)?;
    let applied = NftSocket::open(namespace.fd()).and_then(|mut socket| socket.apply(None, &rules(router.kind)));
    applied.map_err(|source| LabError::Nft { what: "cannot set up a router".into(), source })?;
    let settings = [("ipv4/ip_forward", "1"), ("bridge/bridge-nf-call-iptables", "0")];
    namespace.write_sysctls(&settings).map_err(io("cannot turn on forwarding in a router"))?;
    namespace.links().add_bridge(INSIDE, [2, 0x5c, 0, 0, 0, 1], None).map_err(io("cannot create a router's bridge"))?;
    wire::configure(&path, INSIDE, router.inside_address(), None)?;
    wire::connect(&lab.name, &router.port(), &path, OUTSIDE, lab.on_switch(router.outside), Some(lab.machine_address()))
}

pub(crate) fn remove(lab: &LabFile, router: &RouterFile) {
    wire::drop_netns(&path(lab, router));
}

fn rules(kind: RouterKind) -> Table {
    let mut table = Table::new(Family::Ip, "router", Ownership::Shared);
    let translation = if kind == RouterKind::Random { Expr::MasqueradeRandom } else { Expr::Masquerade };
    let outward = vec![Rule::new().output(OUTSIDE).with([translation])];
    table.chain("outward", Chain::base(Hook::new(ChainType::Nat, HookPoint::Postrouting, 100), outward));
    let mut dropped = vec![Rule::new().input(OUTSIDE).state_new_or_invalid().verdict(Verdict::Drop)];
    dropped.extend((kind == RouterKind::NoUdp).then(|| Rule::new().l4proto(UDP).verdict(Verdict::Drop)));
    table.chain("firewall", Chain::base(Hook::new(ChainType::Filter, HookPoint::Prerouting, 0), dropped));
    table
}

/// Creates a host's namespace, and connects it to its router.
pub(crate) fn connect_host(lab: &LabFile, router: &RouterFile, host: &HostFile) -> Result<()> {
    disconnect_host(lab, router, host);
    let host_path = wire::netns_path(&lab.name, &host.name);
    wire::make_netns(&host_path)?;
    let of_host = open(&host_path)?;
    let of_router = open(&path(lab, router))?;
    let bridge = of_router.links().index(INSIDE).map_err(io("cannot find a router's bridge"))?;
    let mac = Some([2, 0x5c, 0, 0, 0, host.number]);
    let pair = Veth {
        near: VethEnd { name: &host.name, namespace: None, mac: None, master: Some(bridge), up: true },
        far: VethEnd { name: "eth0", namespace: Some(of_host.fd().as_fd()), mac, master: None, up: false },
        mtu: None,
    };
    of_router.links().add_veth(&pair).map_err(io("cannot create the link to a router"))?;
    wire::configure(&host_path, "eth0", router.private_address(host), Some(router.inside_address()))?;
    // The query makes the kernel tell the bridge that the port has a carrier.
    of_router.links().index(&host.name).map(drop).map_err(io("cannot find the link to a router"))
}

pub(crate) fn disconnect_host(lab: &LabFile, router: &RouterFile, host: &HostFile) {
    if let Ok(namespace) = open(&path(lab, router)) {
        let _ = namespace.links().delete(&host.name);
    }
    wire::drop_netns(&wire::netns_path(&lab.name, &host.name));
}

/// Replaces the router's address. With the old one, the kernel forgets all connections that were translated to it.
pub(crate) fn readdress(lab: &LabFile, router: &RouterFile, new: Ipv4Addr) -> Result<()> {
    let namespace = open(&path(lab, router))?;
    let links = namespace.links();
    let replace = || {
        let link = links.index(OUTSIDE)?;
        links.delete_address(link, Ipv4Net::new_assert(lab.on_switch(router.outside), 24))?;
        links.add_address(link, Ipv4Net::new_assert(new, 24))?;
        links.add_route(&Route::default_via(lab.machine_address(), link))
    };
    replace().map_err(io("cannot change a router's address"))
}
