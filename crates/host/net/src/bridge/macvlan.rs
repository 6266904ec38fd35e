//! Connects containers to macvlan and ipvlan networks. Such a container gets its own address in the LAN behind one of
//! the host's interfaces, which is called the *parent*.
//!
//! The host and these containers cannot reach each other; that is how macvlan works. The error messages match those of
//! Docker's libnetwork.

use std::io;
use std::os::fd::AsFd;

use skep_model::NetworkId;

use super::Stored;
use super::driver::{self, Port};
use super::parent::{generated_parent, ipvlan_mode, macvlan_mode};
use crate::error::{Context, NetError, Result};
use crate::link::{Namespace, Veth, VethEnd};

/// Makes sure that the parent interface exists; returns true if it was created.
pub(crate) fn ensure_parent(host: &Namespace, stored: &Stored) -> Result<bool> {
    let links = host.links();
    let parent = stored.link.as_str();
    let failed = || format!("look up interface {parent}");
    if links.find(parent).context(failed)?.is_some() {
        return Ok(false);
    }
    if parent == generated_parent(&stored.network.id) {
        create_unconnected(host, &stored.network.id, parent).context(|| format!("create interface {parent}"))?;
        return Ok(true);
    }
    let refuse = |text: String| Err(NetError::Driver(text));
    let Some((base, tag)) = parent.split_once('.') else {
        return refuse(format!("invalid subinterface vlan name {parent}, example formatting is eth0.10"));
    };
    let Ok(vlan) = tag.parse::<u16>() else {
        return refuse(format!("unable to parse a valid vlan id from: {tag} (ex. eth0.10 for vlan 10)"));
    };
    let Some(base_link) = links.find(base).context(failed)? else {
        return refuse(format!("-o parent interface does was not found on the host: {base}"));
    };
    if !(1..=4094).contains(&vlan) {
        return refuse(format!("vlan id must be between 1-4094, received: {vlan}"));
    }
    match links.add_vlan(parent, base_link.index, vlan) {
        Ok(()) => Ok(true),
        Err(error) => refuse(format!("failed to create {parent} vlan link: {error}")),
    }
}

/// Creates an interface that is connected to nothing. If the kernel has no dummy devices, it is one end of a veth pair
/// whose other end is unused. A bridge without ports would not do, since it forwards nothing.
fn create_unconnected(host: &Namespace, id: &NetworkId, name: &str) -> io::Result<()> {
    let links = host.links();
    if links.add_dummy(name).is_ok() {
        return Ok(());
    }
    let other = format!("dn-{}", id.short());
    let end = |name| VethEnd { name, namespace: None, mac: None, master: None, up: false };
    links.add_veth(&Veth { near: end(name), far: end(&other), mtu: None })?;
    for name in [name, &other] {
        host.write_sysctls(&[(&format!("ipv6/conf/{name}/disable_ipv6"), "1")])?;
        links.set_up(links.index(name)?)?;
    }
    Ok(())
}

/// Creates the container's interface on the parent.
pub(crate) fn connect(host: &Namespace, stored: &Stored, inside: &Namespace, port: &Port<'_>) -> io::Result<()> {
    let parent = host.links().find(&stored.link)?.ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotFound, format!("parent interface {} does not exist", stored.link))
    })?;
    if !parent.up && stored.owns_link {
        host.links().set_up(parent.index)?;
    }
    // Older kernels, such as 6.1, refuse a name that the host has, even for a link in another namespace.
    let interim = format!("new{:08x}", rand::random::<u32>());
    if stored.network.spec.driver == "ipvlan" {
        let mode = ipvlan_mode(&stored.network.spec).map_err(io::Error::other)?;
        host.links().add_ipvlan(&interim, parent.index, mode, inside.fd().as_fd()).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("create an ipvlan interface, which needs the kernel module ipvlan: {error}"),
            )
        })?;
    } else {
        let mode = macvlan_mode(&stored.network.spec).map_err(io::Error::other)?;
        host.links().add_macvlan(&interim, parent.index, mode, port.mac, inside.fd().as_fd())?;
    }
    let links = inside.links();
    links
        .move_and_rename(links.index(&interim)?, inside.fd().as_fd(), port.name)
        .inspect_err(|_| _ = links.delete(&interim))?;
    driver::configure(inside, port)
}
