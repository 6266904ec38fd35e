//! Connection of a namespace to an overlay: a veth pair from the overlay's bridge.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;

use ipnet::Ipv4Net;
use rtnetlink::packet_route::neighbour::{NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use skep_model::networking::network::mac_of;

use super::Overlay;
use crate::bridge::driver::enable_ipv6;
use crate::link::{Links, Namespace, Request, Veth, VethEnd};

pub(super) const PORT_PREFIX: &str = "ep-";

/// A namespace's interface on an overlay.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint<'a> {
    /// Name of at most 12 characters, unique among the overlay's endpoints on this host.
    pub key: &'a str,
    pub namespace: &'a Namespace,
    pub ifname: &'a str,
    pub address: Ipv4Addr,
}

impl Endpoint<'_> {
    fn port(&self) -> String {
        port_name(self.key)
    }
}

fn port_name(key: &str) -> String {
    format!("{PORT_PREFIX}{key:.12}")
}

impl Overlay {
    /// Connects a namespace, unless it is connected. Returns the number of changes.
    pub fn attach(&self, endpoint: &Endpoint<'_>) -> io::Result<usize> {
        self.attach_as(endpoint, Some(self.with_prefix(endpoint.address)))
    }

    /// Like [`Self::attach`], but the interface gets `address`, or none, instead of the endpoint's own.
    pub fn attach_as(&self, endpoint: &Endpoint<'_>, address: Option<Ipv4Net>) -> io::Result<usize> {
        let port = endpoint.port();
        let mac = mac_of(endpoint.address);
        let links = self.namespace.links();
        let inside = endpoint.namespace.links();
        if let (Some(near), Some(far)) = (links.find(&port)?, inside.find(endpoint.ifname)?) {
            let fits =
                near.master == Some(self.bridge) && near.peer == Some(far.index) && far.mac == Some(mac) && far.up;
            let has_six = |six| Ok::<_, io::Error>(inside.addresses6()?.contains(&(far.index, six)));
            let fits6 = self.ipv6_address(endpoint.address).map_or(Ok(true), has_six)?;
            let present = inside.addresses()?;
            if fits && fits6 && address.is_none_or(|address| present.contains(&(far.index, address))) {
                return Ok(0);
            }
        }
        links.delete(&port)?;
        let veth = Veth {
            near: VethEnd { name: &port, namespace: None, mac: None, master: Some(self.bridge), up: true },
            far: VethEnd {
                name: endpoint.ifname,
                namespace: Some(endpoint.namespace.fd().as_fd()),
                mac: Some(mac),
                master: None,
                // The kernel refuses to bring one end up before the other exists.
                up: false,
            },
            mtu: Some(self.mtu),
        };
        add_veth(links, &veth, endpoint.address)?;
        let undo = |error| {
            let _ = links.delete(&port);
            error
        };
        self.finish(&port, mac, endpoint, address).map_err(undo)?;
        Ok(4)
    }

    fn finish(&self, port: &str, mac: [u8; 6], endpoint: &Endpoint<'_>, address: Option<Ipv4Net>) -> io::Result<()> {
        fix_forwarding(self.namespace.links(), port, mac)?;
        let inside = endpoint.namespace.links();
        let index = inside.index(endpoint.ifname)?;
        if let Some(address) = address {
            inside.add_address(index, address)?;
        }
        let six = self.ipv6_address(endpoint.address);
        if six.is_some() {
            enable_ipv6(endpoint.namespace, endpoint.ifname)?;
        }
        inside.set_up(index)?;
        if let Some(six) = six {
            inside.add_address6(index, six)?;
        }
        // The query makes the kernel tell the bridge that the port has a carrier. Otherwise it does so later, and the
        // bridge drops the container's first frames until then.
        self.namespace.links().index(port).map(|_| ())
    }

    /// The overlay's namespace, and the name of an endpoint's port there.
    pub(crate) fn port(&self, key: &str) -> (&Namespace, String) {
        (&self.namespace, port_name(key))
    }

    /// Returns whether an endpoint with this key is connected.
    pub(crate) fn holds(&self, key: &str) -> bool {
        matches!(self.namespace.links().find(&port_name(key)), Ok(Some(_)))
    }

    /// Removes an endpoint's interface; returns false if there was none.
    pub fn detach(&self, key: &str) -> io::Result<bool> {
        self.namespace.links().delete(&port_name(key))
    }
}

/// Creates the pair with an index that no interface of a container has, see [`Links::add_veth_with_index`]. Two
/// endpoints with one address, of which one is about to go, get different indexes.
fn add_veth(links: &Links, veth: &Veth<'_>, address: Ipv4Addr) -> io::Result<()> {
    const FIRST: u32 = 0x0100_0000;
    let index = FIRST | (u32::from(address) & (FIRST - 1));
    match links.add_veth_with_index(veth, index) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EEXIST | libc::EBUSY)) => {
            links.add_veth_with_index(veth, index | FIRST << 1)
        }
        other => other,
    }
}

/// Tells the bridge which port has the MAC. After a task has moved here from another host, the bridge would otherwise
/// send its frames to the VXLAN link until the new task has sent one.
fn fix_forwarding(links: &Links, port: &str, mac: [u8; 6]) -> io::Result<()> {
    let mut message = NeighbourMessage::default();
    message.header.family = AddressFamily::Bridge;
    message.header.ifindex = links.index(port)?;
    message.header.state = NeighbourState::Noarp;
    message.header.flags = NeighbourFlags::Controller;
    message.attributes = vec![NeighbourAttribute::LinkLayerAddress(mac.to_vec())];
    links.socket().send(Request::replace(RouteNetlinkMessage::NewNeighbour(message)))
}
