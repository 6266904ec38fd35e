//! A container's interface on one overlay, with its address and routes.

use std::io;
use std::net::Ipv4Addr;

use super::first_use::Stage;
use crate::link::{Namespace, Route};
use crate::overlay::{Endpoint, Overlay};

/// `RT_TABLE_DEFAULT`, which the kernel reads after the main table.
const LAST_TABLE: u32 = 253;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkRole {
    /// The interface leads to its own subnet.
    Plain,
    /// The interface also has the default route, by this gateway.
    WayOut(Ipv4Addr),
    /// The interface receives for its address, but programs find neither that address nor a route.
    Hidden,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Connection {
    pub(super) address: Ipv4Addr,
    pub(super) ifname: String,
    pub(super) role: LinkRole,
    /// Matters only on a large network.
    pub(super) maps: Stage,
}

impl Connection {
    /// Creates the interface, unless it is there. Returns the number of changes.
    pub(super) fn attach(&self, overlay: &Overlay, key: &str, namespace: &Namespace) -> io::Result<usize> {
        let endpoint = Endpoint { key, namespace, ifname: &self.ifname, address: self.address };
        let shown = (self.role != LinkRole::Hidden).then(|| overlay.with_prefix(self.address));
        let changes = overlay.attach_as(&endpoint, shown)?;
        let links = namespace.links();
        match self.role {
            // Later on the routes are the pod's own, and a VPN in it may replace them.
            LinkRole::WayOut(gateway) if changes > 0 => {
                links.add_route(&Route::default_via(gateway, links.index(&self.ifname)?))?;
            }
            LinkRole::Plain | LinkRole::WayOut(_) => {}
            LinkRole::Hidden => {
                let link = links.index(&self.ifname)?;
                links.add_local_route(link, self.address)?;
                // The mesh's return routes need it to find their gateways.
                let destination = overlay.subnet();
                links.add_route(&Route { destination, gateway: None, link: Some(link), table: Some(LAST_TABLE) })?;
                if changes > 0 {
                    answer_arp(namespace, &self.ifname)?;
                }
            }
        }
        Ok(changes)
    }
}

/// A namespace inherits the host's settings, which may limit ARP to the addresses and routes of the interface.
fn answer_arp(namespace: &Namespace, ifname: &str) -> io::Result<()> {
    for link in ["all", ifname] {
        let key = |setting: &str| format!("ipv4/conf/{link}/{setting}");
        namespace.write_sysctls(&[(&key("arp_ignore"), "0"), (&key("arp_filter"), "0")])?;
    }
    Ok(())
}
