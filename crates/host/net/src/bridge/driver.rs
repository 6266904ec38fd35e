//! Creates and removes Linux bridges, and connects containers to them. All functions are blocking and idempotent.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;

use ipnet::{Ipv4Net, Ipv6Net};
use skep_model::networking::network::mac_of;
use skep_model::worker::sandbox::EndpointRequest;

use super::Stored;
use crate::link::{Namespace, Route, Veth, VethEnd};

/// Creates the bridge of a network, or corrects the existing one. Returns true if there was none.
pub(crate) fn ensure_bridge(host: &Namespace, stored: &Stored) -> io::Result<bool> {
    let gateway = stored.gateway_net();
    let links = host.links();
    let (index, made) = match links.find(&stored.link)? {
        Some(link) if link.kind == "bridge" => {
            if !link.up {
                links.set_up(link.index)?;
            }
            // The daemon's option `--mtu` may have changed.
            if let Some(mtu) = stored.mtu().filter(|mtu| stored.is_default_bridge() && *mtu != link.mtu) {
                links.set_mtu(link.index, mtu)?;
            }
            (link.index, false)
        }
        Some(_) => {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "an interface with that name exists and is not a bridge",
            ));
        }
        None => (links.add_bridge(&stored.link, mac_for(gateway), stored.mtu())?, true),
    };
    let configured = addresses(host, &stored.link)?;
    if let Some(gateway) = gateway
        && !stored.inhibits_ipv4()
        && !configured.contains(&gateway)
    {
        // The host would still route the former subnet to this bridge.
        for former in configured.iter().filter(|_| stored.is_default_bridge()) {
            links.delete_address(index, *former)?;
        }
        links.add_address(index, gateway)?;
    }
    let conf = |key: &str| format!("ipv4/conf/{}/{key}", stored.link);
    // Lets the host reach published ports at 127.0.0.1: the packet goes to the container through this bridge. Rule
    // chain `raw` drops such packets if a container forged them.
    host.write_sysctls(&[("ipv4/ip_forward", "1"), (&conf("route_localnet"), "1")])?;
    let conf6 = |key: &str| format!("ipv6/conf/{}/{key}", stored.link);
    let Some(gateway) = stored.network.gateway6 else {
        host.write_sysctls(&[(&conf6("disable_ipv6"), "1")])?;
        return Ok(made);
    };
    enable_ipv6(host, &stored.link)?;
    if !links.addresses6()?.contains(&(index, gateway)) {
        links.add_address6(index, gateway)?;
    }
    if !stored.network.spec.internal {
        host.run(forward_ipv6)??;
    }
    Ok(made)
}

/// IPv4 addresses of an interface, in the order in which it got them; none if it does not exist.
pub(crate) fn addresses(host: &Namespace, link: &str) -> io::Result<Vec<Ipv4Net>> {
    let Some(link) = host.links().find(link)? else { return Ok(Vec::new()) };
    let all = host.links().addresses()?.into_iter();
    Ok(all.filter(|(index, _)| *index == link.index).map(|(_, address)| address).collect())
}

/// Lets the host forward IPv6 packets. A forwarding host ignores router advertisements, from which it may have its own
/// routes, unless an interface's `accept_ra` is 2. Interfaces that accept them therefore get that value.
fn forward_ipv6() -> io::Result<()> {
    let conf = std::path::Path::new("/proc/sys/net/ipv6/conf");
    let all = conf.join("all/forwarding");
    if std::fs::read_to_string(&all)?.trim() == "1" {
        return Ok(());
    }
    for link in std::fs::read_dir(conf)?.flatten() {
        let accepts = link.path().join("accept_ra");
        if std::fs::read_to_string(&accepts).is_ok_and(|value| value.trim() == "1") {
            std::fs::write(&accepts, "2")?;
        }
    }
    std::fs::write(conf.join("default/forwarding"), "1")?;
    std::fs::write(&all, "1")
}

pub(crate) fn remove_bridge(host: &Namespace, stored: &Stored) -> io::Result<()> {
    if stored.owns_link {
        host.links().delete(&stored.link)?;
    }
    Ok(())
}

/// Connection of a container to a bridge.
pub(crate) struct Port<'a> {
    /// Name of the interface on the host.
    pub(crate) host_end: &'a str,
    /// Name of the interface in the container.
    pub(crate) name: &'a str,
    pub(crate) address: Option<Ipv4Net>,
    pub(crate) address6: Option<Ipv6Net>,
    pub(crate) mac: [u8; 6],
}

pub(crate) fn connect(host: &Namespace, stored: &Stored, inside: &Namespace, port: &Port<'_>) -> io::Result<()> {
    let bridge = host.links().index(&stored.link)?;
    host.links().add_veth(&Veth {
        near: VethEnd { name: port.host_end, namespace: None, mac: None, master: Some(bridge), up: true },
        far: VethEnd {
            name: port.name,
            namespace: Some(inside.fd().as_fd()),
            mac: Some(port.mac),
            master: None,
            up: false,
        },
        mtu: stored.mtu(),
    })?;
    configure(inside, port)?;
    // Look up the interface only now. The query makes the kernel tell the bridge at once that the port has a carrier;
    // otherwise it does so later, and the bridge drops the container's first frames until then.
    let near = host.links().index(port.host_end)?;
    prepare_port(host, stored, near, port.mac)
}

/// Configures the container's end of the connection.
pub(super) fn configure(inside: &Namespace, port: &Port<'_>) -> io::Result<()> {
    let index = inside.links().index(port.name)?;
    if port.address6.is_some() {
        enable_ipv6(inside, port.name)?;
    }
    inside.links().set_up(index)?;
    if let Some(address) = port.address {
        inside.links().add_address(index, address)?;
    }
    match port.address6 {
        Some(address) => inside.links().add_address6(index, address),
        None => Ok(()),
    }
}

/// Enables IPv6 on a bridge or on a container's interface, where skep turns it off by default.
pub(crate) fn enable_ipv6(namespace: &Namespace, link: &str) -> io::Result<()> {
    let conf = |key: &str| format!("ipv6/conf/{link}/{key}");
    namespace.write_sysctls(&[
        // A container must not tell the host, or another container, where to send its packets.
        (&conf("accept_ra"), "0"),
        // Duplicate address detection takes a second, during which the interface finds no neighbour.
        (&conf("accept_dad"), "0"),
        (&conf("disable_ipv6"), "0"),
    ])
}

fn prepare_port(host: &Namespace, stored: &Stored, near: u32, mac: [u8; 6]) -> io::Result<()> {
    // Hairpin mode is needed where the host passes bridged frames through its firewall (bridge-nf-call-iptables, the
    // kernel's default): a container that reaches itself by a published port gets the packet back through the port that
    // it left by.
    host.links().set_bridge_port(near, true, !stored.icc())?;
    host.links().learn(near, mac)
}

/// Attaches a container's port to its bridge again. Returns false if it is attached, or does not exist.
pub(crate) fn ensure_port(host: &Namespace, stored: &Stored, host_end: &str, mac: [u8; 6]) -> io::Result<bool> {
    let links = host.links();
    let bridge = host.links().index(&stored.link)?;
    let Some(near) = links.find(host_end)?.filter(|link| link.master != Some(bridge) || !link.up) else {
        return Ok(false);
    };
    links.set_master(near.index, bridge)?;
    links.set_up(near.index)?;
    prepare_port(host, stored, near.index, mac)?;
    Ok(true)
}

pub(crate) fn disconnect(host: &Namespace, host_end: &str) -> io::Result<()> {
    host.links().delete(host_end).map(|_| ())
}

/// Sets a container's default route, replacing an earlier one.
pub(crate) fn set_default_route(inside: &Namespace, name: &str, gateway: Option<std::net::Ipv4Addr>) -> io::Result<()> {
    let index = inside.links().index(name)?;
    inside.links().add_route(&Route { destination: Ipv4Net::default(), gateway, link: Some(index), table: None })
}

/// Sets a container's IPv6 default route; `None` removes it.
pub(crate) fn set_default_route6(
    inside: &Namespace,
    via: Option<(&str, Option<std::net::Ipv6Addr>)>,
) -> io::Result<()> {
    let via = via.map(|(name, gateway)| Ok::<_, io::Error>((gateway, inside.links().index(name)?))).transpose()?;
    inside.links().set_default_route6(via)
}

/// MAC address that follows from the IPv4 address, or a random one.
pub(crate) fn mac_for(address: Option<Ipv4Net>) -> [u8; 6] {
    mac_of(address.map_or_else(|| rand::random::<u32>().into(), |address| address.addr()))
}

/// Gives a container's interface the sysctls and link-local addresses of the request.
pub(crate) fn customize(inside: &Namespace, name: &str, request: &EndpointRequest) -> io::Result<()> {
    for (key, value) in request.sysctls(name).map_err(io::Error::other)? {
        let written = inside.run(|| std::fs::write(format!("/proc/sys/net/{key}"), value))?;
        written.map_err(|error| io::Error::new(error.kind(), format!("sysctl net/{key}: {error}")))?;
    }
    for address in &request.link_local {
        let index = inside.links().index(name)?;
        match *address {
            IpAddr::V4(address) => inside.links().add_address(index, Ipv4Net::new_assert(address, 16))?,
            IpAddr::V6(address) => {
                enable_ipv6(inside, name)?;
                inside.links().add_address6(index, Ipv6Net::new_assert(address, 64))?;
            }
        }
    }
    Ok(())
}
