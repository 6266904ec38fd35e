//! The routing mesh on this host. It makes a service's published port answer on every host, whether or not that host
//! runs a task of the service.
//!
//! ```text
//!   client -> host:8080 --dnat--> ing-<tag> --(ingress overlay)--> task:80
//!   client <- host:8080 <-------- ing-<tag> <-(same host's MAC)--- task
//! ```
//!
//! The host has an interface on the ingress network, called its *leg*. A connection to a published port goes through
//! the leg to a task on any host, and keeps its client's address and port. The task answers through the host that
//! forwarded the connection, and recognizes that host by its MAC ([`task`]). The host's own namespace sees the ingress
//! network under translated addresses, so that the ingress subnet cannot clash with a network of the host ([`alias`]).
//!
//! The module `relay`, a userland proxy, carries what nftables cannot forward: all traffic of IPv6 clients, TCP
//! connections to ports whose tasks want a PROXY protocol header, and traffic to backends outside the swarm.
//!
//! This module builds the nftables rules ([`rules`]), creates the leg ([`leg`]) and reserves the published ports
//! (`reserve`). It must not know which services there are.

pub mod alias;
mod host_pods;
mod ipv6_limits;
pub mod leg;
mod limits;
mod reserve;
pub mod rules;
pub mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{IngressPlan, MeshPort};

use self::ipv6_limits::Ipv6Limits;
use crate::balance::{Forget, UDP};
use crate::conntrack::Conntrack;
use crate::link::Namespace;
use crate::nft::{Family, NftError, NftSocket, Ownership, Table, fresh_name, remove_others};
use crate::overlay::Overlay;
use crate::relay::{Owner, Relay};

use host_pods::HostPods;
use rules::{MeshRules, SourceMode};

/// The mesh in this host's kernel.
#[derive(Debug)]
pub struct Mesh {
    tag: String,
    leg: String,
    address: Option<Ipv4Addr>,
    /// True if the leg has replaced one of an earlier release, whose connections are dead.
    outdated: bool,
    nft: NftSocket,
    prefix: String,
    rules: MeshRules,
    host_pods: Option<HostPods>,
    ipv6_limits: Ipv6Limits,
    /// The UDP ports whose IPv4 clients go through the relay.
    relayed_udp: BTreeSet<u16>,
    wanted: Table,
    applied: Option<Table>,
    reserved: reserve::ReservedPorts,
}

/// Result of an update of the mesh.
#[derive(Debug, Default)]
pub struct MeshUpdate {
    pub changes: usize,
    pub failures: Vec<String>,
    /// The rules could not be applied.
    pub misdirected: bool,
    /// Backends that get no more datagrams.
    pub dropped: BTreeSet<Ipv4Addr>,
}

/// Prefix of this daemon's tables in the host's namespace. Tables of an earlier run have it, too.
fn table_prefix(tag: &str) -> String {
    format!("skep-mesh-{tag}-")
}

impl Mesh {
    pub(crate) fn open(host: &Namespace, tag: &str, relay: Relay) -> Result<Self, NftError> {
        let mut nft = NftSocket::open(host.fd())?;
        let prefix = table_prefix(tag);
        let wanted = Table::new(Family::Ip, fresh_name(&mut nft, Family::Ip, &prefix)?, Ownership::Shared);
        Ok(Self {
            tag: tag.to_owned(),
            leg: leg::name(tag),
            address: None,
            outdated: false,
            nft,
            prefix,
            rules: MeshRules::default(),
            host_pods: None,
            ipv6_limits: Ipv6Limits::Unknown,
            relayed_udp: BTreeSet::new(),
            wanted,
            applied: None,
            reserved: reserve::ReservedPorts::new(relay),
        })
    }

    pub fn update(
        &mut self,
        host: &Namespace,
        overlay: &Overlay,
        plan: &IngressPlan,
        vtep: Option<Ipv4Addr>,
        mode: SourceMode,
    ) -> MeshUpdate {
        let mut update = MeshUpdate::default();
        let Some(address) = plan.address.map(|net| net.addr()) else { return update };
        if self.address != Some(address) {
            match self.connect(host, overlay, overlay.with_prefix(address)) {
                Ok(changes) => {
                    self.address = Some(address);
                    update.changes += changes;
                }
                Err(error) => {
                    let error = skep_model::error::sentence(error.as_ref());
                    update.failures.push(format!("failed to connect this host to the mesh: {error}"));
                }
            }
        }
        let without_ceded: Option<Ports> = plan.ports.values().any(|port| port.is_ceded).then(|| {
            plan.ports.iter().filter(|(_, port)| !port.is_ceded).map(|(key, port)| (*key, port.clone())).collect()
        });
        let with_sockets = without_ceded.as_ref().unwrap_or(&plan.ports);
        match self.ipv6_limits.update(&mut self.nft, &self.prefix, &plan.ports) {
            Ok(changes) => update.changes += changes,
            Err(error) => {
                let error = skep_model::error::sentence(&error);
                update.failures.push(format!("failed to close the ports with source ranges to IPv6 clients: {error}"));
            }
        }
        let (changes, failures) = self.reserved.update(host, &self.leg, with_sockets);
        update.changes += changes;
        update.failures.extend(failures);
        self.rules.prepare(&mut self.wanted, &self.leg, address, mode);
        update.dropped = self.rules.update(&mut self.wanted, &plan.ports);
        let host_pods = HostPods::of(plan, vtep.unwrap_or(alias::of(address)), address);
        host_pods.write(&mut self.wanted, &self.leg);
        match self.commit() {
            Ok(changes) => update.changes += changes,
            Err(error) => {
                update.misdirected = true;
                update.failures.push(skep_model::error::sentence(&error));
            }
        }
        if let Some(before) = self.host_pods.as_ref().filter(|before| before.loses_datagrams(&host_pods))
            && let Err(error) = forget_datagrams(host, before.address)
        {
            update.failures.push(format!("failed to forget the UDP clients of a pod on this host's network: {error}"));
        }
        self.host_pods = Some(host_pods);
        if let Err(error) = self.forget_relayed_clients(host, &plan.ports) {
            update.failures.push(format!("failed to forget the UDP clients of a port that was relayed: {error}"));
        }
        if std::mem::take(&mut self.outdated) {
            let backends = plan.ports.values().flat_map(|port| &port.ring.backends);
            let backends = backends.map(|backend| backend.address).collect();
            let translated = Conntrack::open(host.fd()).and_then(|conntrack| {
                conntrack.forget(&backends, |connection| connection.original_destination != connection.reply_source)
            });
            if let Err(error) = translated {
                tracing::warn!(%error, "could not reset mesh connections of an earlier release, which may hang");
            }
        }
        update
    }

    /// The kernel translates only a flow's first packet, so it must forget the clients of a port that leaves the relay.
    fn forget_relayed_clients(&mut self, host: &Namespace, ports: &Ports) -> io::Result<()> {
        let relayed =
            ports.iter().filter(|((protocol, _), port)| *protocol == Protocol::Udp && !port.outside.is_empty());
        let relayed = BTreeSet::from_iter(relayed.map(|((_, number), _)| *number));
        if !self.relayed_udp.is_subset(&relayed) {
            let own = host.links().addresses()?.into_iter().map(|(_, address)| address.addr()).collect();
            Conntrack::open(host.fd())?.forget::<Ipv4Addr>(&own, |flow| {
                flow.protocol == UDP && flow.original_destination == flow.reply_source
            })?;
        }
        self.relayed_udp = relayed;
        Ok(())
    }

    fn connect(&mut self, host: &Namespace, overlay: &Overlay, address: Ipv4Net) -> Result<usize, Box<dyn Error>> {
        self.outdated |= leg::is_of_earlier_release(host, &self.tag, address)?;
        leg::connect(host, overlay, &self.tag, address)
    }

    /// Resets relayed connections to dead backends. The kernel deals with all others.
    pub fn cut(&self, dead: &BTreeSet<Ipv4Addr>) {
        self.reserved.cut(dead);
    }

    /// Returns whether the rules are in force and unchanged.
    pub fn has_rules(&mut self) -> Result<bool, NftError> {
        if !self.ipv6_limits.is_intact(&mut self.nft)? {
            return Ok(false);
        }
        self.applied.as_ref().map_or(Ok(true), |applied| self.nft.has(applied))
    }

    /// Forgets what another program has removed or changed, so that the next update restores it.
    pub fn recheck(&mut self) -> Result<(), NftError> {
        self.address = None;
        if !self.ipv6_limits.is_intact(&mut self.nft)? {
            self.ipv6_limits = Ipv6Limits::Unknown;
        }
        if let Some(applied) = &self.applied
            && !self.nft.has(applied)?
        {
            self.wanted.name = fresh_name(&mut self.nft, Family::Ip, &self.prefix)?;
            self.applied = None;
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<usize, NftError> {
        let mut changes = self.nft.apply(self.applied.as_ref(), &self.wanted)?;
        if changes > 0 && self.applied.replace(self.wanted.clone()).is_none() {
            changes += remove_others(&mut self.nft, Family::Ip, &self.prefix, &self.wanted.name)?;
        }
        Ok(changes)
    }

    /// Removes the mesh from this host.
    pub fn remove(mut self, overlay: Option<&Overlay>) -> Result<usize, NftError> {
        if let Err(error) = self.reserved.release() {
            tracing::warn!(%error, "failed to release the published ports of the mesh");
        }
        if let Some(overlay) = overlay
            && let Err(error) = overlay.detach(leg::KEY)
        {
            tracing::warn!(%error, "failed to disconnect this host from the ingress network");
        }
        remove_others(&mut self.nft, Family::Ip6, &self.prefix, "")?;
        remove_others(&mut self.nft, Family::Netdev, &leg::table_name(&self.tag), "")?;
        remove_others(&mut self.nft, Family::Ip, &self.prefix, "")
    }
}

/// Makes the host balance anew the next datagram of every client that `address` answers.
fn forget_datagrams(host: &Namespace, address: Ipv4Addr) -> io::Result<usize> {
    Conntrack::open(host.fd())?.forget(&[address].into(), |connection| connection.protocol == UDP)
}

/// Removes the mesh that an earlier daemon left in the host's namespace.
pub fn remove_stale(host: &Namespace, tag: &str) -> io::Result<usize> {
    let removed = usize::from(host.links().delete(&leg::name(tag))?);
    let mut nft = NftSocket::open(host.fd()).map_err(io::Error::other)?;
    remove_others(&mut nft, Family::Ip6, &table_prefix(tag), "").map_err(io::Error::other)?;
    remove_others(&mut nft, Family::Netdev, &leg::table_name(tag), "").map_err(io::Error::other)?;
    Ok(removed + remove_others(&mut nft, Family::Ip, &table_prefix(tag), "").map_err(io::Error::other)?)
}

/// Releases the ports that the relay has kept for the mesh of an earlier daemon.
pub(crate) fn release_stale_ports(relay: &Relay) -> io::Result<()> {
    relay.remove_stale(Owner::Mesh);
    relay.commit()
}

/// Connections to these endpoints of the ingress network that the host's namespace must forget.
pub(crate) fn forget(all: &BTreeSet<Ipv4Addr>, datagrams: &BTreeSet<Ipv4Addr>) -> Forget<Ipv4Addr> {
    let aliases = |addresses: &BTreeSet<Ipv4Addr>| addresses.iter().copied().map(alias::of).collect();
    Forget { all: aliases(all), datagrams: aliases(datagrams), ..Forget::default() }
}

/// Published ports with their backends.
pub type Ports = BTreeMap<(Protocol, u16), MeshPort>;
