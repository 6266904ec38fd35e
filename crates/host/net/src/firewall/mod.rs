//! Gets containers' packets through firewalls that skep does not own: ufw, firewalld, or rules from a former dockerd or
//! an administrator.
//!
//! - [`forward`]: adds our rules to iptables' chain FORWARD, whose policy ufw and Docker set to drop;
//! - [`firewalld`]: asks firewalld to accept our bridges;
//! - [`obstacles`]: finds and reports rules in any other table that drop our packets;
//! - [`settings`]: does the same for causes outside nftables;
//! - [`input`]: finds the rules that close the host's own ports, such as the proxy's.
//!
//! This module deals only with other programs' firewalls. skep's own rules for what may reach a container are in
//! [`crate::bridge::rules`]. Rules that an administrator wrote are read and never changed.

pub(crate) mod firewalld;
mod forward;
pub(crate) mod input;
mod obstacles;
mod ruleset;
mod settings;
#[cfg(test)]
mod tests;
mod verdict;

use std::io;
use std::path::Path;

use skep_model::networking::doctor::Finding;

use crate::bridge::DEFAULT_BRIDGE;
use crate::bridge::rules::Bridge;
use crate::link::Namespace;
use crate::nft::{Family, NftError, NftSocket};

use forward::ForwardChain;
use obstacles::Obstacle;

/// Exists if the kernel has IPv6.
const IPV6: &str = "/proc/sys/net/ipv6";
const FIREWALLD_TABLE: &str = "firewalld";

/// Our rules in other programs' tables, and the obstacles found there.
pub(crate) struct HostFirewall {
    socket: NftSocket,
    /// One per IP version.
    forward: Vec<ForwardChain>,
    links: Vec<String>,
    /// The last error in writing our rules. Each is logged once.
    failure: Option<String>,
    /// Problems that the last check found.
    findings: Vec<Finding>,
}

/// Removes our rules from the host's firewall, for when skep is uninstalled.
pub(crate) fn leave_host_firewall(host: &Namespace, tag: &str) -> Result<(), NftError> {
    HostFirewall::open(host, tag)?.forward.iter_mut().try_for_each(ForwardChain::remove)
}

/// Finds what drops packets on the default network. See [`crate::firewall_obstacles`].
pub(crate) fn preview(host: &Namespace, daemon_runs: bool) -> io::Result<Vec<Finding>> {
    let mut socket = NftSocket::open(host.fd()).map_err(io::Error::other)?;
    let obstacles = obstacles::find(&mut socket, &obstacles::default_paths(host)?).map_err(io::Error::other)?;
    let obstacles = obstacles.iter().filter(|obstacle| daemon_runs || !obstacle.is_opened_by_daemon());
    let legacy = settings::check_legacy(&[DEFAULT_BRIDGE.to_owned()]);
    Ok(obstacles.map(Obstacle::told).chain(legacy).collect())
}

impl HostFirewall {
    pub(crate) fn open(host: &Namespace, tag: &str) -> Result<Self, NftError> {
        let families = [Family::Ip].into_iter().chain(Path::new(IPV6).exists().then_some(Family::Ip6));
        let forward = families.map(|family| Ok(ForwardChain::new(NftSocket::open(host.fd())?, family, tag)));
        Ok(Self {
            forward: forward.collect::<Result<_, NftError>>()?,
            socket: NftSocket::open(host.fd())?,
            links: Vec::new(),
            failure: None,
            findings: Vec::new(),
        })
    }

    /// Accepts packets from and to these interfaces. Returns true if a rule had to change.
    ///
    /// A host without other firewalls does not need this, so a failure does not keep a container from starting.
    pub(crate) fn accept(&mut self, mut links: Vec<String>) -> bool {
        links.sort();
        if self.links == links && self.failure.is_none() {
            return false;
        }
        self.links = links;
        self.ensure()
    }

    /// Adds what is missing of our rules. Returns true if anything was.
    pub(crate) fn ensure(&mut self) -> bool {
        let links = &self.links;
        let made: Result<usize, NftError> = self.forward.iter_mut().map(|chain| chain.ensure(links)).sum();
        let failure = made.as_ref().err().map(|error| skep_model::error::sentence(error));
        if failure != self.failure
            && let Some(error) = &failure
        {
            tracing::warn!(
                error,
                "could not add rules to iptables' chain FORWARD; if its policy is DROP, containers have no network"
            );
        }
        self.failure = failure;
        made.is_ok_and(|made| made > 0)
    }

    /// Interfaces that firewalld must know; none if it does not run.
    pub(crate) fn for_firewalld(&mut self) -> Vec<String> {
        let tables = self.socket.tables(Family::Inet, FIREWALLD_TABLE).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot find out whether firewalld runs; it may drop containers' packets");
            Vec::new()
        });
        if tables.iter().any(|table| table == FIREWALLD_TABLE) { self.links.clone() } else { Vec::new() }
    }

    /// Finds what drops containers' packets on this host, and warns about findings that the last check did not have.
    pub(crate) fn examine(&mut self, host: &Namespace, bridges: &[Bridge], leg: &str) -> io::Result<&[Finding]> {
        let paths = obstacles::paths(host, bridges, leg)?;
        let obstacles = obstacles::find(&mut self.socket, &paths).map_err(io::Error::other)?;
        let mut found: Vec<Finding> = obstacles.iter().map(Obstacle::told).collect();
        found.extend(host.run(|| settings::check(&self.links))?);
        for new in found.iter().filter(|new| !self.findings.contains(new)) {
            tracing::warn!(advice = new.advice, "{}", new.says);
        }
        self.findings = found;
        Ok(&self.findings)
    }
}
