//! Links: bridges, veth pairs, VXLAN and others, with their names, state and masters.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd};

use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::link::{
    InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoPortKind, InfoVeth, IpVlanFlags, IpVlanMode, LinkAttribute,
    LinkFlags, LinkInfo as Info, LinkMessage, MacVlanMode,
};
use rtnetlink::{LinkBridge, LinkDummy, LinkIpVlan, LinkMacVlan, LinkMessageBuilder, LinkUnspec, LinkVlan, LinkVxlan};

use super::{Request, RouteSocket};

/// Links, addresses, routes, rules and neighbours of one namespace.
pub struct Links {
    pub(super) socket: RouteSocket,
}

/// Properties of a link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkInfo {
    pub index: u32,
    pub name: String,
    /// `bridge`, `veth`, `vxlan`; empty for hardware.
    pub kind: String,
    pub mac: Option<[u8; 6]>,
    pub mtu: u32,
    pub up: bool,
    /// Up with a carrier, and its bridge knows so: the link passes packets.
    pub running: bool,
    /// Index of the bridge that the link is a port of.
    pub master: Option<u32>,
    /// Index of a veth's other end, in that end's namespace.
    pub peer: Option<u32>,
}

/// One end of a new veth pair.
#[derive(Clone, Debug)]
pub struct VethEnd<'a> {
    pub name: &'a str,
    /// Namespace of this end; `None` is the one in which the request is made.
    pub namespace: Option<BorrowedFd<'a>>,
    pub mac: Option<[u8; 6]>,
    /// Index of a bridge in this end's own namespace. Only for the first end: the kernel ignores it for the second.
    pub master: Option<u32>,
    /// Also only for the first end: a veth cannot go up before its other end exists, and the second end is created
    /// first.
    pub up: bool,
}

#[derive(Clone, Debug)]
pub struct Veth<'a> {
    pub near: VethEnd<'a>,
    pub far: VethEnd<'a>,
    pub mtu: Option<u32>,
}

/// A VXLAN link without learning, which answers ARP requests from its neighbour table.
#[derive(Clone, Debug)]
pub struct Vxlan<'a> {
    pub name: &'a str,
    pub vni: u32,
    pub port: u16,
    pub local: Option<Ipv4Addr>,
    pub mtu: u32,
    pub proxy: bool,
    /// Namespace that the link is moved to. Its outer socket stays in the one in which the request is made.
    pub namespace: Option<BorrowedFd<'a>>,
}

impl Links {
    pub fn new(socket: RouteSocket) -> Self {
        Self { socket }
    }

    /// The socket, for messages without a method here.
    pub fn socket(&self) -> &RouteSocket {
        &self.socket
    }

    pub fn list(&self) -> io::Result<Vec<LinkInfo>> {
        let found = self.socket.dump(RouteNetlinkMessage::GetLink(LinkMessage::default()))?;
        Ok(found.into_iter().filter_map(link_info).collect())
    }

    /// Links whose name starts with `prefix`.
    pub fn list_prefix(&self, prefix: &str) -> io::Result<Vec<LinkInfo>> {
        let mut links = self.list()?;
        links.retain(|link| link.name.starts_with(prefix));
        Ok(links)
    }

    pub fn find(&self, name: &str) -> io::Result<Option<LinkInfo>> {
        let query = LinkUnspec::new_with_name(name).build();
        match self.socket.get(RouteNetlinkMessage::GetLink(query)) {
            Ok(found) => Ok(found.into_iter().find_map(link_info)),
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Index of a link, which must exist.
    pub fn index(&self, name: &str) -> io::Result<u32> {
        match self.find(name)? {
            Some(link) => Ok(link.index),
            None => Err(io::Error::from_raw_os_error(libc::ENODEV)),
        }
    }

    /// Creates a bridge and brings it up. Without a fixed MAC, a bridge takes the lowest one of its ports, and changes
    /// it with them.
    pub fn add_bridge(&self, name: &str, mac: [u8; 6], mtu: Option<u32>) -> io::Result<u32> {
        let mut link = LinkBridge::new(name).address(mac.to_vec()).up();
        if let Some(mtu) = mtu {
            link = link.mtu(mtu);
        }
        self.create(link.build())?;
        self.index(name)
    }

    /// Creates both ends, named and in their namespaces, with a single message. The far end is down.
    pub fn add_veth(&self, veth: &Veth<'_>) -> io::Result<()> {
        self.add_veth_with_index(veth, 0)
    }

    /// Like [`Self::add_veth`], with an index for the near end; 0 lets the kernel choose.
    ///
    /// If both ends happen to have the same index, each in its namespace, the kernel believes that the link has no
    /// other end. It then tells the bridge up to a second late that the port has a carrier (`linkwatch_urgent_event`),
    /// and until then the bridge drops everything.
    pub fn add_veth_with_index(&self, veth: &Veth<'_>, index: u32) -> io::Result<()> {
        let far = VethEnd { up: false, master: None, ..veth.far.clone() };
        let far = veth_end(LinkMessageBuilder::<LinkUnspec>::new(), &far, veth.mtu).build();
        let near = LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Veth)
            .set_info_data(InfoData::Veth(InfoVeth::Peer(far)));
        let mut message = veth_end(near, &veth.near, veth.mtu).build();
        message.header.index = index;
        self.create(message)
    }

    pub fn add_vxlan(&self, vxlan: &Vxlan<'_>) -> io::Result<()> {
        // No outer checksum, as RFC 7348 recommends: the inner packet has one, and some network cards offload less with
        // both.
        let link = LinkVxlan::new(vxlan.name, vxlan.vni).port(vxlan.port).learning(false).udp_csum(false);
        let mut link = link.proxy(vxlan.proxy).mtu(vxlan.mtu);
        if let Some(local) = vxlan.local {
            link = link.local(local);
        }
        self.create(link.build())?;
        // The link's packets leave from the namespace in which it is created, so it is created here and then moved.
        match vxlan.namespace {
            Some(namespace) => self.move_to(self.index(vxlan.name)?, namespace).inspect_err(|_| {
                let _ = self.delete(vxlan.name);
            }),
            None => Ok(()),
        }
    }

    /// Creates a macvlan link in another namespace than its parent's. The link is down.
    pub fn add_macvlan(
        &self,
        name: &str,
        parent: u32,
        mode: MacVlanMode,
        mac: [u8; 6],
        namespace: BorrowedFd<'_>,
    ) -> io::Result<()> {
        let link = LinkMacVlan::new(name, parent, mode).address(mac.to_vec());
        self.create(link.setns_by_fd(namespace.as_raw_fd()).build())
    }

    /// Creates an ipvlan link in another namespace than its parent's. The link is down.
    pub fn add_ipvlan(
        &self,
        name: &str,
        parent: u32,
        (mode, flags): (IpVlanMode, IpVlanFlags),
        namespace: BorrowedFd<'_>,
    ) -> io::Result<()> {
        self.create(LinkIpVlan::new(name, parent, mode).flag(flags).setns_by_fd(namespace.as_raw_fd()).build())
    }

    /// Moves a link to another namespace, where it is down and has the new name.
    pub fn move_and_rename(&self, index: u32, namespace: BorrowedFd<'_>, name: &str) -> io::Result<()> {
        self.change(LinkUnspec::new_with_index(index).setns_by_fd(namespace.as_raw_fd()).name(name.to_owned()).build())
    }

    /// Creates a link that leads nowhere, and brings it up.
    pub fn add_dummy(&self, name: &str) -> io::Result<()> {
        self.create(LinkDummy::new(name).up().build())
    }

    /// Creates a VLAN link on another link, and brings it up.
    pub fn add_vlan(&self, name: &str, base: u32, vlan: u16) -> io::Result<()> {
        self.create(LinkVlan::new(name, base, vlan).up().build())
    }

    /// Deletes a link by name; returns false if there was none.
    pub fn delete(&self, name: &str) -> io::Result<bool> {
        let message = LinkUnspec::new_with_name(name).build();
        match self.socket.send(Request::change(RouteNetlinkMessage::DelLink(message))) {
            Ok(()) => Ok(true),
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub fn set_up(&self, index: u32) -> io::Result<()> {
        self.change(LinkUnspec::new_with_index(index).up().build())
    }

    pub fn set_mtu(&self, index: u32, mtu: u32) -> io::Result<()> {
        self.change(LinkUnspec::new_with_index(index).mtu(mtu).build())
    }

    pub fn set_mac(&self, index: u32, mac: [u8; 6]) -> io::Result<()> {
        self.change(LinkUnspec::new_with_index(index).address(mac.to_vec()).build())
    }

    /// Makes the link a port of a bridge.
    pub fn set_master(&self, index: u32, bridge: u32) -> io::Result<()> {
        self.change(LinkUnspec::new_with_index(index).controller(bridge).build())
    }

    pub fn move_to(&self, index: u32, namespace: BorrowedFd<'_>) -> io::Result<()> {
        self.change(LinkUnspec::new_with_index(index).setns_by_fd(namespace.as_raw_fd()).build())
    }

    /// Sets whether a bridge port may send frames back out by the port that they came in by, and whether it is isolated
    /// from other isolated ports.
    pub fn set_bridge_port(&self, index: u32, hairpin: bool, isolated: bool) -> io::Result<()> {
        let link = LinkUnspec::new_with_index(index).set_port_kind(InfoPortKind::Bridge).set_port_data(
            InfoPortData::BridgePort(vec![InfoBridgePort::HairpinMode(hairpin), InfoBridgePort::Isolated(isolated)]),
        );
        self.change(link.build())
    }

    fn create(&self, message: LinkMessage) -> io::Result<()> {
        self.socket.send(Request::create(RouteNetlinkMessage::NewLink(message)))
    }

    fn change(&self, message: LinkMessage) -> io::Result<()> {
        self.socket.send(Request::change(RouteNetlinkMessage::NewLink(message)))
    }
}

fn veth_end<T>(link: LinkMessageBuilder<T>, end: &VethEnd<'_>, mtu: Option<u32>) -> LinkMessageBuilder<T> {
    let mut link = link.name(end.name);
    if let Some(namespace) = end.namespace {
        link = link.setns_by_fd(namespace.as_raw_fd());
    }
    if let Some(mac) = end.mac {
        link = link.address(mac.to_vec());
    }
    if let Some(mtu) = mtu {
        link = link.mtu(mtu);
    }
    if let Some(master) = end.master {
        link = link.controller(master);
    }
    if end.up { link.up() } else { link }
}

fn link_info(message: RouteNetlinkMessage) -> Option<LinkInfo> {
    let RouteNetlinkMessage::NewLink(message) = message else { return None };
    let up = message.header.flags.contains(LinkFlags::Up);
    let running = message.header.flags.contains(LinkFlags::Running);
    let mut link = LinkInfo { index: message.header.index, up, running, ..LinkInfo::default() };
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name = name,
            LinkAttribute::Address(mac) => link.mac = mac.try_into().ok(),
            LinkAttribute::Mtu(mtu) => link.mtu = mtu,
            LinkAttribute::Controller(master) => link.master = Some(master),
            LinkAttribute::Link(peer) => link.peer = Some(peer),
            LinkAttribute::LinkInfo(infos) => {
                for info in infos {
                    if let Info::Kind(kind) = info {
                        link.kind = kind.to_string();
                    }
                }
            }
            _ => {}
        }
    }
    Some(link)
}
