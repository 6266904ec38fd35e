//! The link between the host and the network of Kubernetes pods. The pods use it as their gateway to the outside
//! (ADR 0053).
//!
//! ```text
//!   pod: eth0 10.244.128.7 --- br0 --- pod-<tag>  10.244.0.1      the gateway, the same on every host
//!                                                 10.244.127.254  the source of this host's own packets
//! chain arriving { type filter hook input; iifname pod-<tag> ip daddr 10.244.127.254 ct state invalid,new drop }
//! chain leaving  { type filter hook output; ip daddr @local accept; oifname pod-<tag> ct state invalid,new drop }
//! ```
//!
//! `br0` is the bridge of the pods' overlay network, and `pod-<tag>` is the host's link to that bridge. The tag is four
//! hex digits that tell this daemon's links from another daemon's. The set `local` has the addresses of the pods on
//! this host.
//!
//! The chain `arriving` drops new connections from pods to the host's source address, so only replies reach that
//! address. The chain `leaving` lets the host connect only to its own pods, and is left out while a pod runs on the
//! host's network. Forwarded packets pass the [rules of a bridge](crate::bridge::rules).

use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::ContainerId;
use skep_model::kubernetes::services::pod_gateway;
use skep_model::worker::plan::OverlayPlan;

pub(crate) use crate::config::POD_LINK_PREFIX as LINK_PREFIX;
use crate::guard::addresses;
use crate::ingress::leg;
use crate::link::Namespace;
use crate::nft::{
    Chain, ChainType, Family, Hook, HookPoint, NftError, NftSocket, Ownership, Rule, Table, Verdict, fresh_name,
    remove_others,
};
use crate::overlay::{Endpoint, Overlay};

const LOCAL: &str = "local";

pub(crate) fn link_name(tag: &str) -> String {
    format!("{LINK_PREFIX}{tag}")
}

/// The id under which the host has an endpoint, balancers and a resolver, as a container does.
pub(crate) fn host_id() -> ContainerId {
    ContainerId::from_bits([0, 0])
}

/// Prefix of the names of the host's tables for the pods' network.
fn table_prefix(tag: &str) -> String {
    format!("skep-pods-{tag}-")
}

pub(crate) fn balancers_prefix(tag: &str) -> String {
    table_prefix(tag) + "lb-"
}

fn guard_prefix(tag: &str) -> String {
    table_prefix(tag) + "guard-"
}

/// Returns the pods' subnet if the host is its gateway.
pub(crate) fn subnet(host: &Namespace, tag: &str) -> io::Result<Option<Ipv4Net>> {
    let own = crate::bridge::driver::addresses(host, &link_name(tag))?;
    Ok(own.first().map(Ipv4Net::trunc))
}

/// Removes the link and its rules, also those of an earlier daemon.
pub(crate) fn remove(host: &Namespace, tag: &str) -> io::Result<usize> {
    let links = usize::from(host.links().delete(&link_name(tag))?);
    let tables = NftSocket::open(host.fd()).and_then(|mut nft| {
        let guards = remove_others(&mut nft, Family::Ip, &guard_prefix(tag), "")?;
        Ok(guards + remove_others(&mut nft, Family::Ip, &balancers_prefix(tag), "")?)
    });
    Ok(links + tables.map_err(io::Error::other)?)
}

#[derive(Debug)]
pub(crate) struct PodGateway {
    host: Namespace,
    tag: String,
    nft: NftSocket,
    applied: Option<Table>,
    /// The host's own address, once the link is known to have it.
    pub(crate) address: Option<Ipv4Addr>,
}

impl PodGateway {
    pub(crate) fn open(host: &Namespace, tag: &str) -> io::Result<Self> {
        let nft = NftSocket::open(host.fd()).map_err(io::Error::other)?;
        Ok(Self { host: host.clone(), tag: tag.to_owned(), nft, applied: None, address: None })
    }

    /// Returns the number of changes.
    pub(crate) fn update(&mut self, overlay: &Overlay, plan: &OverlayPlan, own: Ipv4Addr) -> io::Result<usize> {
        let mut changes = self.write_rules(plan, own).map_err(io::Error::other)?;
        if self.address != Some(own) {
            changes += self.connect(overlay, own)?;
            self.address = Some(own);
        }
        Ok(changes)
    }

    fn connect(&self, overlay: &Overlay, address: Ipv4Addr) -> io::Result<usize> {
        let (id, name, links) = (host_id(), link_name(&self.tag), self.host.links());
        if !overlay.holds(id.short()) {
            // The link may be left of an overlay that the kernel has not finished removing.
            links.delete(&name)?;
        }
        let changes = overlay.attach(&Endpoint { key: id.short(), namespace: &self.host, ifname: &name, address })?;
        leg::prepare(&self.host, &name)?;
        // The gateway's address is the second of its subnet, so it is never chosen as a source.
        links.add_address(links.index(&name)?, overlay.with_prefix(pod_gateway(overlay.subnet())))?;
        Ok(changes)
    }

    fn write_rules(&mut self, plan: &OverlayPlan, own: Ipv4Addr) -> Result<usize, NftError> {
        let prefix = guard_prefix(&self.tag);
        let name = match &self.applied {
            Some(applied) => applied.name.clone(),
            None => fresh_name(&mut self.nft, Family::Ip, &prefix)?,
        };
        let table = guard(name, &link_name(&self.tag), plan, own);
        let mut changes = self.nft.apply(self.applied.as_ref(), &table)?;
        if self.applied.is_none() {
            changes += remove_others(&mut self.nft, Family::Ip, &prefix, &table.name)?;
            if !plan.pods.has_host_pods {
                changes += remove_others(&mut self.nft, Family::Ip, &balancers_prefix(&self.tag), "")?;
            }
        }
        self.applied = Some(table);
        Ok(changes)
    }

    /// Returns whether the rules are in force and unchanged.
    pub(crate) fn has_rules(&mut self) -> Result<bool, NftError> {
        self.applied.as_ref().map_or(Ok(true), |applied| self.nft.has(applied))
    }

    /// Forgets what another program may have changed, so that the next update restores it.
    pub(crate) fn recheck(&mut self) -> Result<(), NftError> {
        self.address = None;
        if !self.has_rules()? {
            self.applied = None;
        }
        Ok(())
    }
}

fn guard(name: String, link: &str, plan: &OverlayPlan, own: Ipv4Addr) -> Table {
    let mut table = Table::new(Family::Ip, name, Ownership::Shared);
    let filter = |point, rules| Chain::base(Hook::new(ChainType::Filter, point, 0), rules);
    let drop_new = |rule: Rule| rule.state_new_or_invalid().verdict(Verdict::Drop);
    table.chain("arriving", filter(HookPoint::Input, vec![drop_new(Rule::new().input(link).destination(own))]));
    if !plan.pods.has_host_pods {
        table.sets.insert(LOCAL.to_owned(), addresses(&plan.local));
        let to_local = Rule::new().output(link).destination_in::<Ipv4Addr>(LOCAL).verdict(Verdict::Accept);
        table.chain("leaving", filter(HookPoint::Output, vec![to_local, drop_new(Rule::new().output(link))]));
    }
    table
}
