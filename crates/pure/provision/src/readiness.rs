//! The last step of `skep setup`: checks whether visitors can reach the hosts, and whether the hosts can resolve DNS
//! names.
//!
//! A check can fail on a correct setup: a host may be behind a load balancer, or have no internet access on purpose. So
//! a failed check never fails the command. It only keeps the command from saying "ready".

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use skep_model::networking::doctor::Finding;
use skep_model::networking::encryption::is_public;

use crate::docker::Info;
use crate::host::Facts;
use crate::network::{Heard, Port};
use crate::provider;

pub const WEB_PORTS: [u16; 2] = [80, 443];
const DOCKER_HUB: &str = "registry-1.docker.io";

/// The owner of a port that the setup could not listen on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    /// skep's proxy, or a container on the host's network.
    Own,
    /// The port is published, so its packets never meet the host's rules for its own ports.
    Published,
    Program(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lookup {
    Found,
    NoNameServer,
    DaemonFails,
    /// With the reason.
    ContainerFails(String),
}

/// What was observed at one host.
#[derive(Clone, Debug, Default)]
pub struct Trial {
    /// The address that the laptop has tried.
    pub address: Option<IpAddr>,
    /// The ports at which the laptop got a connection.
    pub connected: BTreeSet<u16>,
    /// The packets that came to the host meanwhile, before its own firewall.
    pub heard: Heard,
    /// `None` if the host's skep is too old to listen.
    pub holders: Option<BTreeMap<u16, Holder>>,
    /// The host's rules that close the web ports to the internet.
    pub rules: Vec<Finding>,
    /// The name, and the result. `None` if nothing was looked up.
    pub lookup: Option<(String, Lookup)>,
}

/// Sentences for the user.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    pub faults: Vec<String>,
    /// Parts of the way that could not be tried.
    pub untried: Vec<String>,
    /// The addresses at which both ports have answered.
    pub open: Vec<IpAddr>,
}

fn is_on_internet(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => is_public(address),
        IpAddr::V6(address) => !(address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local()),
    }
}

/// Returns the address at which visitors will look for a host, if the laptop can know it. `named` is the address in
/// the settings of ssh, and `is_direct` says that ssh connects to it itself.
pub fn visitors_address(host: &Facts, named: Option<IpAddr>, is_direct: bool) -> Option<IpAddr> {
    // A port that is forwarded from the laptop itself says nothing about the others.
    let named = named.filter(|named| !named.is_loopback());
    let public = host.addresses.iter().copied().find(|address| is_public(*address)).map(IpAddr::V4);
    // SSH may come by a VPN, and visitors from the internet.
    let is_visitors_way = is_direct && (public.is_none() || host.reached.is_some_and(is_on_internet));
    named.filter(|named| is_visitors_way || is_on_internet(*named)).or(public)
}

/// Returns the first name that a pull from Docker Hub looks up, from the answer to `GET /info`. It is `None` if the
/// proxy or the mirror is given as an address.
pub fn name_to_look_up(info: &Info) -> Option<&str> {
    let mirror = info.registry_config.mirrors.first().map_or("", String::as_str);
    let urls = [info.https_proxy.as_str(), mirror, DOCKER_HUB];
    let url = urls.into_iter().find(|url| !url.is_empty())?;
    let name = url.rsplit("://").next()?.rsplit('@').next()?.split(['/', ':']).next()?;
    let is_name = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-.".contains(letter));
    (is_name && name.contains(|letter: char| letter.is_ascii_alphabetic())).then(|| name.trim_end_matches('.'))
}

fn listed(ports: &[u16]) -> String {
    Vec::from_iter(ports.iter().map(u16::to_string)).join(" and ")
}

impl Readiness {
    pub fn of(hosts: &[&Facts], trials: &[Trial]) -> Self {
        let mut readiness = Self::default();
        for (host, trial) in hosts.iter().zip(trials) {
            readiness.judge_ports(host, trial);
            readiness.judge_lookup(host, trial);
        }
        readiness
    }

    fn judge_ports(&mut self, host: &Facts, trial: &Trial) {
        let name = &host.destination;
        for (port, holder) in trial.holders.iter().flatten() {
            if let Holder::Program(program) = holder {
                self.faults
                    .push(format!("{name}: {program} has port {port}, so visitors get it, not your sites: stop it"));
            }
        }
        let rules = trial.rules.iter().map(|rule| format!("{name}: {}. {}", rule.says, rule.advice));
        let Some(address) = trial.address else {
            self.faults.extend(rules);
            self.untried.push(format!(
                "{name}: ports 80 and 443 were not tried, because SSH reaches it by another host and it knows no \
                 public address of its own"
            ));
            return;
        };
        let senders = |port: u16| trial.heard.ports.iter().filter(move |heard| heard.1 == Port::Tcp(port));
        // A router or the laptop's own network may answer in the host's place. Only IPv4 packets are watched.
        let is_open =
            |port: u16| trial.connected.contains(&port) && (address.is_ipv6() || senders(port).next().is_some());
        let closed = Vec::from_iter(WEB_PORTS.into_iter().filter(|port| !is_open(*port)));
        if closed.is_empty() {
            self.open.push(address);
            // The rules may admit only the owner's address. On a private network that is all it takes.
            if is_on_internet(address) {
                self.faults.extend(rules);
            }
            return;
        }
        self.faults.extend(rules);
        let is_from_outside = |sender| {
            host.ssh_client == Some(IpAddr::V4(sender)) || (is_public(sender) && !host.addresses.contains(&sender))
        };
        let (arrived, lost): (Vec<u16>, Vec<u16>) =
            closed.iter().partition(|port| senders(**port).any(|heard| is_from_outside(heard.0)));
        let outer = provider::firewall(&host.firmware);
        if address.is_ipv6() {
            self.faults.push(format!(
                "{name}: {address} does not answer at port {}. Open that for IPv6 on the host, and in {outer}",
                listed(&closed)
            ));
        } else if !lost.is_empty() {
            self.faults.push(format!(
                "{name}: packets for port {} of {address} do not reach the host. Allow TCP to them from everywhere in \
                 {outer}",
                listed(&lost)
            ));
        }
        if arrived.is_empty() || !trial.rules.is_empty() {
            return;
        }
        if trial.holders.is_none() {
            let ports = listed(&arrived);
            self.untried.push(format!("{name}: port {ports} was not tried, because its skep is too old to listen"));
        } else {
            self.faults.push(format!(
                "{name}: packets for port {} reach the host, and get no answer. See `nft list ruleset` and \
                 `iptables-legacy -S INPUT` there, and any service that publishes the port",
                listed(&arrived)
            ));
        }
    }

    fn judge_lookup(&mut self, host: &Facts, trial: &Trial) {
        let (host, Some((name, lookup))) = (&host.destination, &trial.lookup) else { return };
        match lookup {
            Lookup::Found => {}
            Lookup::NoNameServer => self.faults.push(format!(
                "{host}: it has no name server, so it pulls no image from {name}. Name one in /etc/resolv.conf there"
            )),
            Lookup::DaemonFails => self.faults.push(format!(
                "{host}: its daemon does not find the name {name}, so pulls fail. Check /etc/resolv.conf there, and \
                 that it may send to port 53"
            )),
            Lookup::ContainerFails(reason) => self.faults.push(format!(
                "{host}: its daemon finds the name {name}, but a container does not ({reason}). Put {{\"dns\": \
                 [\"…\"]}} with a name server into /etc/docker/daemon.json there, and restart skep"
            )),
        }
    }

    /// The last lines of the command.
    pub fn conclusion(&self, swarm: &str) -> String {
        if !self.faults.is_empty() {
            format!(
                "The swarm {swarm} runs, but not everything gets through:\n  {}\nMend that, and run the same command \
                 to check again. If it is meant so, as behind a load balancer or without the internet, go on with \
                 `skep deploy`.",
                self.faults.join("\n  ")
            )
        } else if self.open.is_empty() {
            format!(
                "The swarm {swarm} runs, but it is unknown whether visitors reach it. In a folder with a Compose file, \
                 run `skep deploy`."
            )
        } else {
            format!("The swarm {swarm} is ready. In a folder with a Compose file, run `skep deploy`.")
        }
    }
}
