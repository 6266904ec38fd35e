//! Creates the host's interface on the ingress network, which the code calls its *leg*. The routing mesh forwards
//! connections to tasks through this interface.

use std::error::Error;
use std::io;

use ipnet::Ipv4Net;

use super::alias::{self, Way};
use crate::link::Namespace;
use crate::overlay::{Endpoint, Overlay};

/// Key of the leg among the endpoints of the ingress network.
pub(super) const KEY: &str = "host";

/// Interface name of the leg in the host's namespace.
pub fn name(tag: &str) -> String {
    format!("ing-{tag}")
}

/// Name of the tables that rewrite addresses on both sides of the leg.
pub(super) fn table_name(tag: &str) -> String {
    format!("skep-leg-{tag}")
}

/// Connects the host to the ingress network; returns the number of changes.
pub(super) fn connect(
    host: &Namespace,
    overlay: &Overlay,
    tag: &str,
    address: Ipv4Net,
) -> Result<usize, Box<dyn Error>> {
    let (leg, table) = (name(tag), table_name(tag));
    let endpoint = Endpoint { key: KEY, namespace: host, ifname: &leg, address: address.addr() };
    let mut changes = overlay.attach_as(&endpoint, Some(alias::of_net(address)))?;
    prepare(host, &leg)?;
    let (network, port) = overlay.port(KEY);
    changes += alias::put(network, &alias::table(&table, &port, address, Way::ToNetwork))?;
    changes += alias::put(host, &alias::table(&table, &leg, address, Way::ToHost))?;
    Ok(changes)
}

/// Returns whether an earlier release made the leg, which then has an address of the network itself, with a route that
/// may hide others.
pub(super) fn is_of_earlier_release(host: &Namespace, tag: &str, address: Ipv4Net) -> io::Result<bool> {
    let Some(leg) = host.links().find(&name(tag))? else { return Ok(false) };
    Ok(host.links().addresses()?.contains(&(leg.index, address)))
}

/// Settings that a host's link to an overlay needs to forward packets.
pub(crate) fn prepare(host: &Namespace, leg: &str) -> io::Result<()> {
    let key = |rest: &str| format!("ipv4/conf/{leg}/{rest}");
    host.write_sysctls(&[
        ("ipv4/ip_forward", "1"),
        // Connections from 127.0.0.1 leave here with the leg's address, and their answers come back to 127.0.0.1. The
        // rules drop everything else that arrives for it.
        (&key("route_localnet"), "1"),
        (&key("send_redirects"), "0"),
        (&key("accept_redirects"), "0"),
        (&format!("ipv6/conf/{leg}/disable_ipv6"), "1"),
    ])
}
