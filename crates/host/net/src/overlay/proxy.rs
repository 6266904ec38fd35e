//! Creates the interface through which the built-in proxy reaches an overlay network. Both ends of its veth pair are in
//! the overlay's own namespace. So the host gets no route into the overlay, and the interface is removed with the
//! overlay.

use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::{Endpoint, Overlay};

const NAME: &str = "proxy";

impl Overlay {
    /// See [`skep_model::worker::plan::OverlayPlan::proxy`]. Returns the number of changes.
    pub(crate) fn put_proxy(&mut self, addresses: &[Ipv4Addr]) -> io::Result<usize> {
        if self.proxy.as_deref() == Some(addresses) {
            return Ok(0);
        }
        let changes = match addresses.split_first() {
            Some((own, virtual_ips)) => self.attach_proxy(*own, virtual_ips)?,
            None => self.detach(NAME)?.into(),
        };
        self.proxy = Some(addresses.to_vec());
        Ok(changes)
    }

    fn attach_proxy(&self, address: Ipv4Addr, virtual_ips: &[Ipv4Addr]) -> io::Result<usize> {
        if !self.holds(NAME) {
            // The bridge would answer ARP for the addresses, too, with a MAC that other hosts do not know. ARP requests
            // must not have a VIP as their source, since every host has it.
            let settings = [
                ("ipv4/conf/all/arp_ignore", "1"),
                ("ipv4/conf/all/arp_announce", "2"),
                ("ipv4/ip_forward", "0"),
                ("ipv4/tcp_tw_reuse", "1"),
            ];
            self.namespace.write_sysctls(&settings)?;
        }
        let mut changes = self.attach(&Endpoint { key: NAME, namespace: &self.namespace, ifname: NAME, address })?;
        let links = self.namespace.links();
        let link = links.index(NAME)?;
        let present = links.addresses()?;
        let is_wanted = |ip: Ipv4Addr| ip == address || virtual_ips.contains(&ip);
        for (_, stale) in present.iter().filter(|(on, network)| *on == link && !is_wanted(network.addr())) {
            changes += links.delete_address(link, *stale).map(|()| 1)?;
        }
        let wanted = virtual_ips.iter().copied().map(Ipv4Net::from);
        for missing in wanted.filter(|network| !present.contains(&(link, *network))) {
            changes += links.add_address(link, missing).map(|()| 1)?;
        }
        Ok(changes)
    }
}
