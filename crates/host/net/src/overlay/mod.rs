//! Overlay networks on this host. Each has a namespace with a bridge and a VXLAN link, and veth pairs into containers.
//!
//! ```text
//!   host namespace          overlay namespace                       container namespace
//!   udp :4789 <--- vx-1a2b3c4d --- br0 --- ep-0123456789ab <------> eth0  02:42:<address>
//! ```
//!
//! The VXLAN link is created in the host's namespace and then moved, so that its outer packets leave from the host's
//! namespace. The link learns no addresses, because the daemon gives it every remote endpoint. It answers ARP requests
//! and neighbour solicitations itself, so no broadcast leaves the host. An endpoint's MAC is computed from its IP
//! address, so remote ARP caches stay right when a task moves.
//!
//! An encrypted overlay has a TAP interface instead of the VXLAN link, and never both; see `tunnel`.
//!
//! This module decides how one overlay looks in the kernel. It must not know about services or published ports.
//! [`crate::balance`] makes the load-balancing rules, and [`crate::ingress`] makes the routing mesh.
//! [`crate::dataplane`] drives this module and those two.

mod endpoint;
pub(crate) mod members;
mod neighbour_limits;
mod proxy;
mod remote;

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use skep_model::networking::network::{DualStack, OVERLAY_MTU, VXLAN_ID_OPTION, mac_of};
use skep_model::worker::plan::OverlayPlan;

use crate::link::{LinkInfo, Namespace, Vxlan};
use crate::sorted::{differences, entries};
use crate::tunnel::{Device, TAP_NAME as SEALED, Tap};

pub use endpoint::Endpoint;
pub use members::MemberFilter;
pub(crate) use neighbour_limits::raise_neighbour_limits;

const BRIDGE: &str = "br0";
const VXLAN_PREFIX: &str = "vx-";
/// Registered with IANA, and used by Swarm.
const VXLAN_PORT: u16 = 4789;

/// Addresses of VXLAN packets between the hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Underlay {
    /// This host's address on its own interface. Behind NAT, other hosts know it by another one.
    pub vtep: Option<Ipv4Addr>,
    /// 0 means the default port.
    pub port: u16,
}

impl Underlay {
    pub fn vxlan_port(self) -> u16 {
        if self.port == 0 { VXLAN_PORT } else { self.port }
    }

    /// UDP port of encrypted networks.
    pub fn sealed_port(self) -> u16 {
        self.vxlan_port().saturating_add(1)
    }
}

/// An overlay in this host's kernel.
#[derive(Debug)]
pub struct Overlay {
    path: PathBuf,
    namespace: Namespace,
    subnet: Ipv4Net,
    dual_stack: Option<DualStack>,
    mtu: u32,
    bridge: u32,
    vxlan_name: String,
    vxlan: u32,
    /// Exists for an encrypted overlay, which has no VXLAN link.
    tap: Option<Device>,
    /// Remote endpoints and their hosts: entries of the VXLAN link, or data for the tunnel.
    remote: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// Endpoints in `remote` that the plan no longer has.
    stale: Vec<(Ipv4Addr, Ipv4Addr)>,
    /// Addresses of the proxy's interface; `None` while they are not known.
    proxy: Option<Vec<Ipv4Addr>>,
}

impl Overlay {
    /// Creates the overlay, or adopts what fits of an earlier daemon's at `path`. Also returns the number of changes.
    pub fn ensure(
        host: &Namespace,
        path: &Path,
        tag: &str,
        plan: &OverlayPlan,
        underlay: Underlay,
    ) -> io::Result<(Self, usize)> {
        let mut changes = 0;
        let namespace = match Namespace::open(path) {
            Ok(namespace) => namespace,
            Err(_) => {
                Namespace::delete(path)?;
                changes += 1;
                let namespace = Namespace::create(path)?;
                // The bridge's frames must not pass through the host's iptables rules, and this namespace itself does
                // not use IPv6.
                namespace.write_sysctls(&[
                    ("bridge/bridge-nf-call-iptables", "0"),
                    ("bridge/bridge-nf-call-ip6tables", "0"),
                    ("bridge/bridge-nf-call-arptables", "0"),
                    ("ipv6/conf/all/disable_ipv6", "1"),
                    ("ipv6/conf/default/disable_ipv6", "1"),
                ])?;
                namespace
            }
        };
        let subnet = plan.subnet.unwrap_or_default();
        let mtu = if plan.mtu == 0 { OVERLAY_MTU } else { plan.mtu };
        let (bridge, mtu) = match namespace.links().find(BRIDGE)? {
            // The MTU stays, because connected containers send packets of that size.
            Some(link) => (link.index, link.mtu),
            None => {
                changes += 1;
                let mac = mac_of(plan.gateway.unwrap_or(subnet.network()));
                (namespace.links().add_bridge(BRIDGE, mac, Some(mtu))?, mtu)
            }
        };
        let mut overlay = Self {
            path: path.to_owned(),
            namespace,
            subnet,
            dual_stack: plan.dual_stack,
            mtu,
            bridge,
            vxlan_name: String::new(),
            vxlan: 0,
            tap: None,
            remote: BTreeMap::new(),
            stale: Vec::new(),
            proxy: None,
        };
        changes += overlay.ensure_link(host, tag, plan, underlay)?;
        Ok((overlay, changes))
    }

    /// Creates the connection to other hosts, if it is missing.
    pub fn ensure_link(
        &mut self,
        host: &Namespace,
        tag: &str,
        plan: &OverlayPlan,
        underlay: Underlay,
    ) -> io::Result<usize> {
        match &plan.keys {
            None => self.ensure_vxlan(host, tag, plan.vni, underlay),
            Some(_) => self.ensure_tap(),
        }
    }

    fn ensure_tap(&mut self) -> io::Result<usize> {
        if self.tap.is_some() {
            return Ok(0);
        }
        let links = self.namespace.links();
        let mut changes = 0;
        for link in links.list_prefix(VXLAN_PREFIX)? {
            changes += 1;
            links.delete(&link.name)?;
        }
        self.vxlan_name.clear();
        let found = links.find(SEALED)?;
        // This only creates the interface. The tunnel opens it, and may have it open since before a restart.
        if let Err(error) = Tap::open(&self.namespace, SEALED)
            && error.kind() != io::ErrorKind::ResourceBusy
        {
            return Err(error);
        }
        let index = links.index(SEALED)?;
        if !found.is_some_and(|link| link.up && link.master == Some(self.bridge) && link.mtu == self.mtu) {
            changes += 1;
            links.set_mtu(index, self.mtu)?;
            links.set_master(index, self.bridge)?;
            links.set_up(index)?;
        }
        // The query makes the kernel tell the bridge that the device has a carrier.
        links.index(SEALED)?;
        let inode = rustix::fs::fstat(self.namespace.fd())?.st_ino;
        self.tap = Some(Device { namespace: self.path.clone(), inode, index });
        Ok(changes)
    }

    /// The TAP interface of an encrypted overlay, and the hosts of its remote endpoints.
    pub(crate) fn sealed(&self) -> Option<(&Device, &BTreeMap<Ipv4Addr, Ipv4Addr>)> {
        self.tap.as_ref().map(|tap| (tap, &self.remote))
    }

    /// Replaces the VXLAN link if VNI or underlay have changed. Its name depends on both, which also identifies the
    /// link of an earlier daemon.
    fn ensure_vxlan(&mut self, host: &Namespace, tag: &str, vni: u32, underlay: Underlay) -> io::Result<usize> {
        let name = vxlan_name(tag, vni, underlay, self.mtu);
        if name == self.vxlan_name {
            return Ok(0);
        }
        let links = self.namespace.links();
        let mut found = None;
        // The overlay has had a TAP interface if `network.anywhere` was on.
        let mut changes = usize::from(links.delete(SEALED)?);
        self.tap = None;
        for link in links.list_prefix(VXLAN_PREFIX)? {
            if link.name == name && link.master == Some(self.bridge) && link.up {
                found = Some(link.index);
            } else {
                changes += 1;
                links.delete(&link.name)?;
            }
        }
        if found.is_none() {
            let vxlan = Vxlan {
                name: &name,
                vni,
                port: underlay.vxlan_port(),
                local: underlay.vtep,
                mtu: self.mtu,
                proxy: true,
                namespace: Some(std::os::fd::AsFd::as_fd(self.namespace.fd())),
            };
            // A daemon that was killed between creating and moving the link has left it here.
            host.links().delete(&name)?;
            host.links().add_vxlan(&vxlan).map_err(|error| explain_conflict(error, vni, underlay))?;
            changes += 1;
            if self.dual_stack.is_some() {
                self.answer_for_ipv6(&name)?;
            }
        }
        let index = match found {
            Some(index) => index,
            None => {
                let index = links.index(&name)?;
                links.set_master(index, self.bridge)?;
                links.set_up(index).map_err(|error| explain_conflict(error, vni, underlay))?;
                index
            }
        };
        self.vxlan = index;
        self.vxlan_name = name;
        self.remote = if found.is_some() { self.place().read()? } else { BTreeMap::new() };
        Ok(changes)
    }

    fn place(&self) -> remote::Place<'_> {
        remote::Place { links: self.namespace.links(), link: self.vxlan, dual_stack: self.dual_stack }
    }

    /// Lets the VXLAN link have entries for IPv6 addresses, but no address of its own: it must not take part in the
    /// network.
    fn answer_for_ipv6(&self, name: &str) -> io::Result<()> {
        let conf = |key: &str| format!("ipv6/conf/{name}/{key}");
        self.namespace.write_sysctls(&[
            (&conf("addr_gen_mode"), "1"),
            (&conf("accept_ra"), "0"),
            (&conf("disable_ipv6"), "0"),
        ])
    }

    /// Forgets what has changed in the kernel, so that [`ensure_link`](Self::ensure_link) and
    /// [`put_remote`](Self::put_remote) restore it. Returns false if the whole overlay must be created again.
    pub fn recheck(&mut self) -> io::Result<bool> {
        self.proxy.take_if(|addresses| !addresses.is_empty());
        let links = self.namespace.links();
        if !links.find(BRIDGE)?.is_some_and(|link| link.index == self.bridge && link.up) {
            return Ok(false);
        }
        let fits = |link: &LinkInfo| link.up && link.master == Some(self.bridge);
        if self.tap.is_some() {
            match links.find(SEALED)? {
                None => self.tap = None,
                Some(link) if !fits(&link) => {
                    links.set_master(link.index, self.bridge)?;
                    links.set_up(link.index)?;
                }
                Some(_) => {}
            }
        } else if links.find(&self.vxlan_name)?.is_some_and(|link| link.index == self.vxlan && fits(&link)) {
            self.remote = self.place().read()?;
        } else {
            self.vxlan_name.clear();
        }
        Ok(true)
    }

    /// Adds the remote endpoints in `wanted`. Returns the number of entries written, and the failures.
    pub fn put_remote(&mut self, wanted: &BTreeMap<Ipv4Addr, Ipv4Addr>) -> (usize, Vec<String>) {
        let (mut missing, mut stale) = (Vec::new(), Vec::new());
        for (address, had, has) in differences(entries(&self.remote), entries(wanted)) {
            missing.extend(has.map(|vtep| (address, *vtep)));
            stale.extend(had.filter(|_| has.is_none()).map(|vtep| (address, *vtep)));
        }
        self.stale = stale;
        if self.tap.is_some() {
            self.remote.extend(missing);
            return (0, Vec::new());
        }
        let (count, done, failures) = self.place().put(&missing);
        self.remote.extend(done);
        (count, failures)
    }

    /// Removes the endpoints that [`put_remote`](Self::put_remote) was not given.
    pub fn prune_remote(&mut self) -> (usize, Vec<String>) {
        let stale = std::mem::take(&mut self.stale);
        let (count, done, failures) = match self.tap {
            Some(_) => (0, stale, Vec::new()),
            None => self.place().prune(&stale),
        };
        done.iter().for_each(|(address, _)| _ = self.remote.remove(address));
        (count, failures)
    }

    pub fn subnet(&self) -> Ipv4Net {
        self.subnet
    }

    /// The overlay's namespace, and the name of the bridge in it.
    pub(crate) fn bridge(&self) -> (&Namespace, &'static str) {
        (&self.namespace, BRIDGE)
    }

    /// An address of this overlay with the subnet's prefix length.
    pub fn with_prefix(&self, address: Ipv4Addr) -> Ipv4Net {
        Ipv4Net::new(address, self.subnet.prefix_len()).expect("the prefix length of a subnet is at most 32")
    }

    /// IPv6 address that goes with an IPv4 address; `None` on a network without IPv6.
    pub(crate) fn ipv6_address(&self, address: Ipv4Addr) -> Option<ipnet::Ipv6Net> {
        self.dual_stack.map(|dual| dual.with_prefix(address))
    }

    /// Removes the overlay. The link goes first, so that its VNI is free even if another process still holds the
    /// namespace.
    pub fn remove(self) -> io::Result<()> {
        let link = self.namespace.links().delete(if self.tap.is_some() { SEALED } else { &self.vxlan_name });
        let bridge = self.namespace.links().delete(BRIDGE);
        Namespace::delete(&self.path)?;
        link.and(bridge).map(|_| ())
    }
}

/// Removes an earlier daemon's overlay that is not in the plan.
pub fn remove_stale(path: &Path) -> io::Result<()> {
    if let Ok(namespace) = Namespace::open(path) {
        for link in namespace.links().list()? {
            if link.name.starts_with(VXLAN_PREFIX)
                || link.name.starts_with(endpoint::PORT_PREFIX)
                || link.name == BRIDGE
                || link.name == SEALED
            {
                namespace.links().delete(&link.name)?;
            }
        }
    }
    Namespace::delete(path)
}

/// Says what is in the way of a VXLAN link. The other link is usually in a namespace of its own, where `ip link` does
/// not show it.
fn explain_conflict(error: io::Error, vni: u32, underlay: Underlay) -> io::Error {
    let port = underlay.vxlan_port();
    let text = match error.kind() {
        io::ErrorKind::AlreadyExists => format!(
            "another VXLAN link has the id {vni} on UDP port {port}, probably one of dockerd or of another skep, also \
             a stopped one: remove it (for skep, `skep teardown` with that daemon's options), or give this network \
             another id with --opt {VXLAN_ID_OPTION}=ID"
        ),
        io::ErrorKind::AddrInUse => format!(
            "UDP port {port} is in use by another program or another kind of VXLAN link: end that, or create the \
             swarm with another --data-path-port"
        ),
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}

/// Hash (FNV-1a) of everything that makes two links interchangeable.
fn vxlan_name(tag: &str, vni: u32, underlay: Underlay, mtu: u32) -> String {
    let text = format!("{tag} {vni} {:?} {} {mtu}", underlay.vtep, underlay.port);
    let hash = text.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{VXLAN_PREFIX}{hash:08x}")
}
