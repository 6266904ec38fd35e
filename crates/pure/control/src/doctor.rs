//! Network diagnosis for `skep doctor`.
//!
//! This module decides which test packets the hosts of a swarm have to exchange. For packets that do not arrive, it
//! names the fault and gives advice. The module sends no packets itself.

mod paths;
pub mod routine;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::networking::anywhere::HostNumber;
use skep_model::networking::doctor::{Diagnosis, Feature, Finding, HostChecks, PairChecks, ProbeReport, ProbeRequest};
use skep_model::networking::traffic::Traffic;
use skep_model::nodes::cluster::{DEFAULT_DATA_PATH_PORT, GOSSIP_PORT};
use skep_model::nodes::node::{Node, NodeState, Role};
use skep_model::services::service::{Protocol, PublishMode, Service};
use skep_model::services::task::TaskState;
use skep_store::View;

use crate::anywhere;
use crate::routing::Routing;

/// Packet sizes to probe besides those that the networks need, from the least to the most that Ethernet links carry.
const SIZES: [(std::ops::RangeInclusive<u16>, usize); 3] = [(600..=1100, 100), (1200..=1500, 20), (2000..=9000, 500)];
/// Clocks that differ by more than this are reported.
const CLOCK_MS: i64 = 1000;
/// Most names in one sentence.
const NAMES: usize = 6;

/// A probed host, with its report once it has answered.
#[derive(Clone, Debug)]
pub struct ProbedHost {
    pub node_id: NodeId,
    name: String,
    address: Ipv4Addr,
    manager: Option<SocketAddr>,
    /// Its address on the hosts' network, with the setting `network.anywhere`.
    inside: Option<Ipv4Addr>,
    is_behind_nat: bool,
    is_distant: bool,
    /// True if it was promoted, and has not joined consensus.
    awaits_promotion: bool,
    /// The report, and how far the host's clock is ahead of the asking manager's, in milliseconds.
    pub answer: Result<(ProbeReport, i64), String>,
}

/// All hosts that can be probed, each with its request.
pub fn requests(view: &View, token: u64) -> Vec<(ProbedHost, ProbeRequest)> {
    let mut asked: Vec<ProbedHost> = view.nodes().filter_map(|node| asked(view, node)).collect();
    asked.sort_by(|a, b| a.name.cmp(&b.name));
    let hosts: Vec<Ipv4Addr> = asked.iter().map(|host| host.address).collect();
    let needs = Needs::of(view);
    let tcp = |own: usize| {
        let others = asked.iter().enumerate().filter(move |(place, _)| *place != own);
        others
            .flat_map(|(place, host)| {
                let place = u16::try_from(place).unwrap_or(u16::MAX);
                needs.tcp(host).map(move |address| (place, address))
            })
            .collect()
    };
    let sizes: BTreeSet<u16> = SIZES
        .into_iter()
        .flat_map(|(sizes, step)| sizes.step_by(step))
        .filter(|size| *size <= needs.packet)
        .chain(needs.networks.keys().copied())
        .collect();
    let request = |own: usize| ProbeRequest {
        token,
        own: u16::try_from(own).unwrap_or(u16::MAX),
        hosts: hosts.clone(),
        tcp: tcp(own),
        udp: needs.udp.clone(),
        sizes: sizes.iter().copied().collect(),
        is_routine: false,
    };
    asked.iter().cloned().enumerate().map(|(own, host)| (host, request(own))).collect()
}

/// The same, to test only the port of encrypted traffic.
pub fn requests_for_encryption(view: &View, token: u64) -> Vec<(ProbedHost, ProbeRequest)> {
    let port = Needs::of(view).tunnel_port;
    requests(view, token)
        .into_iter()
        .map(|(host, request)| (host, ProbeRequest { tcp: Vec::new(), udp: vec![port], ..request }))
        .collect()
}

/// Returns the reason why encryption would cut hosts off from each other.
pub fn obstacle_to_encryption(view: &View, asked: &[ProbedHost]) -> Option<String> {
    let usual = Needs::of(view);
    let port = usual.tunnel_port;
    for host in asked {
        match &host.answer {
            Err(error) => return Some(format!("{} could not be checked: {error}", host.name)),
            Ok((report, _)) if report.lacks.contains(&Feature::Tap) => {
                return Some(format!("{} has no /dev/net/tun: run `modprobe tun` there", host.name));
            }
            Ok(_) => {}
        }
    }
    let blocked =
        pairs(&Needs { udp: vec![port], ..usual }, asked).into_iter().filter(|pair| pair.packet_bytes.is_none());
    let ways = listed(blocked.map(|pair| format!("{} to {}", pair.from, pair.to)));
    (!ways.is_empty()).then(|| format!("port {port}/udp is closed from {ways}: open it in their firewalls"))
}

fn asked(view: &View, node: &Node) -> Option<ProbedHost> {
    Some(ProbedHost {
        node_id: node.id.clone(),
        name: node.description.hostname.clone(),
        address: node.status.vtep().filter(|_| node.status.state != NodeState::Down)?,
        manager: node.manager.as_ref().map(|manager| manager.address),
        inside: node.mesh_index.filter(|_| anywhere::is_on(view)).map(|index| HostNumber(index).address()),
        is_behind_nat: anywhere::is_behind_nat(node),
        is_distant: anywhere::is_distant(view, node),
        awaits_promotion: node.spec.role == Role::Manager && node.manager.is_none(),
        answer: Err("no request was sent".into()),
    })
}

/// What the overlay networks need of the path between two hosts.
struct Needs {
    /// VXLAN's port comes first. Empty with `network.anywhere`, where the tunnel's own pings test UDP.
    udp: Vec<u16>,
    tunnel_port: u16,
    /// Size of the largest packet.
    packet: u16,
    /// Packet size between hosts -> networks that send such packets, each with its MTU.
    networks: BTreeMap<u16, Vec<(String, u32)>>,
    sealed: bool,
    /// A TCP port that is published on every host, if there is one whose service runs.
    published: Option<u16>,
    /// Ports on which the proxies listen.
    proxy: Vec<u16>,
}

impl Needs {
    fn of(view: &View) -> Self {
        let vxlan = view.cluster().map_or(DEFAULT_DATA_PATH_PORT, |cluster| cluster.data_path_port);
        let is_anywhere = anywhere::is_on(view);
        let sealed = crate::encryption::is_on(view) || view.networks().any(|network| network.spec.is_encrypted());
        let mut udp = vec![vxlan, GOSSIP_PORT];
        let tunnel_port = vxlan.saturating_add(1);
        udp.extend(sealed.then_some(tunnel_port));
        if is_anywhere {
            udp.clear();
        } else if crate::encryption::is_on(view) {
            udp = vec![tunnel_port, GOSSIP_PORT];
        }
        let narrowest = view.nodes().filter_map(|node| node.description.link_mtu).min();
        let mut networks: BTreeMap<u16, Vec<(String, u32)>> = BTreeMap::new();
        for spec in view.networks().map(|network| &network.spec) {
            let mtu = spec.mtu(narrowest);
            let packet = u16::try_from(mtu.saturating_add(spec.overhead())).unwrap_or(u16::MAX);
            networks.entry(packet).or_default().push((spec.name.clone(), mtu));
        }
        let packet = networks.keys().next_back().copied().unwrap_or(0);
        let proxy = Routing::of(view).ports_of_all_hosts();
        Self { proxy, udp, tunnel_port, packet, networks, sealed, published: published(view) }
    }

    /// TCP addresses of this host that must accept connections.
    fn tcp(&self, host: &ProbedHost) -> impl Iterator<Item = SocketAddr> {
        let gossip = SocketAddr::from((host.inside.unwrap_or(host.address), GOSSIP_PORT));
        // A worker's router need not let clients in.
        let takes_clients = host.inside.is_none() || !host.is_behind_nat || host.manager.is_some();
        let ports = self.published.into_iter().chain(self.proxy.iter().copied()).filter(move |_| takes_clients);
        host.manager.into_iter().chain([gossip]).chain(ports.map(|port| SocketAddr::from((host.address, port))))
    }
}

fn published(view: &View) -> Option<u16> {
    let answers = |service: &&Arc<Service>| {
        // Such a port leads only to tasks on the same host, so other hosts may refuse connections.
        !Traffic::of(&service.spec.labels).local
            && view.tasks_of_service(&service.id).any(|task| task.status.state == TaskState::Running)
    };
    let endpoints = view.services().filter(answers).filter_map(|service| service.endpoint.as_ref());
    let ports = endpoints.flat_map(|endpoint| &endpoint.ports).filter(|port| !port.is_on_loopback());
    let everywhere = ports.filter(|port| port.protocol == Protocol::Tcp && port.mode == PublishMode::Ingress);
    everywhere.map(|port| port.published_port).min()
}

/// Derives the findings from the hosts' reports.
pub fn diagnose(view: &View, asked: &[ProbedHost]) -> Diagnosis {
    let needs = Needs::of(view);
    let mut findings = Vec::new();
    unchecked_hosts(view, asked, &mut findings);
    let pairs = pairs(&needs, asked);
    blocked_ports(&needs, asked, &pairs, &mut findings);
    narrow_paths(&needs, &pairs, &mut findings);
    paths::judge(asked, &pairs, needs.tunnel_port, &mut findings);
    for host in asked {
        if let Ok((report, clock_ms)) = &host.answer {
            host_problems(host, report, *clock_ms, &needs, &mut findings);
        }
    }
    let healthy = !findings.iter().any(|finding| finding.wrong);
    Diagnosis {
        healthy,
        encrypted: crate::encryption::is_on(view),
        hosts: asked.iter().map(checks).collect(),
        pairs,
        findings,
    }
}

fn finding(wrong: bool, says: impl Into<String>, advice: impl Into<String>) -> Finding {
    Finding { wrong, says: says.into(), advice: advice.into() }
}

fn checks(host: &ProbedHost) -> HostChecks {
    let (report, clock_ms) = host.answer.clone().unwrap_or_default();
    HostChecks {
        host: host.name.clone(),
        address: host.address.to_string(),
        answered: host.answer.is_ok(),
        clock_ms,
        link: report.link,
        link_mtu: report.link_mtu,
        kernel: report.kernel,
        cgroup: report.cgroup,
        lacks: report.lacks,
    }
}

fn unchecked_hosts(view: &View, asked: &[ProbedHost], findings: &mut Vec<Finding>) {
    for node in view.nodes().filter(|node| !asked.iter().any(|host| host.node_id == node.id)) {
        let name = &node.description.hostname;
        if node.status.state == NodeState::Down {
            let says = format!("Host {name} is down and was not checked: {}.", node.status.message);
            findings.push(finding(true, says, "Start its daemon or the host, or remove it with `docker node rm`."));
        } else {
            let says = format!("Host {name} has no IPv4 address in the swarm: overlay networks do not reach it.");
            findings.push(finding(true, says, "Join it again with --advertise-addr and an IPv4 address."));
        }
    }
    for host in asked {
        if let Err(error) = &host.answer {
            let says = format!("Host {} could not be checked: {error}.", host.name);
            let advice =
                format!("Check that the daemon of {} runs a version with `skep doctor`, and read its log.", host.name);
            findings.push(finding(true, says, advice));
        } else if let Ok((ProbeReport { blind: Some(why), .. }, _)) = &host.answer {
            findings.push(finding(true, format!("On host {} {why}.", host.name), "Run the daemon as root."));
        }
    }
}

/// All pairs of hosts that both answered, in both directions.
fn pairs(needs: &Needs, asked: &[ProbedHost]) -> Vec<PairChecks> {
    let answered = || {
        let places = asked.iter().enumerate();
        places.filter_map(|(place, host)| {
            let (report, _) = host.answer.as_ref().ok()?;
            report.blind.is_none().then_some((u16::try_from(place).ok()?, host, report))
        })
    };
    let mut pairs = Vec::new();
    for (place, from, sender) in answered() {
        for (_, to, receiver) in answered().filter(|(other, ..)| *other != place) {
            let mut ports = BTreeMap::new();
            for address in needs.tcp(to) {
                let refused = sender.refused.get(&address).cloned().unwrap_or_default();
                ports.insert(format!("{}/tcp", address.port()), refused);
            }
            let heard = || receiver.heard.iter().filter(|(sender, ..)| *sender == place);
            for port in &needs.udp {
                let there = heard().any(|(_, at, _)| at == port);
                ports.insert(format!("{port}/udp"), if there { String::new() } else { "no packet arrives".into() });
            }
            let largest = heard().filter(|(_, at, _)| needs.udp.first() == Some(at)).map(|(_, _, size)| *size).max();
            let path = to.inside.map(|_| sender.paths.peers.get(to.node_id.as_str()).cloned().unwrap_or_default());
            let (from, to) = (from.name.clone(), to.name.clone());
            pairs.push(PairChecks { from, to, ports, packet_bytes: largest, needed_bytes: needs.packet, path });
        }
    }
    pairs
}

/// Joins names for a sentence.
fn listed(names: impl Iterator<Item = String>) -> String {
    let names: Vec<String> = names.collect();
    match &names[..] {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] if names.len() <= NAMES => format!("{} and {last}", first.join(", ")),
        _ => format!("{} and {} more", names[..NAMES].join(", "), names.len() - NAMES),
    }
}

/// Reports ports that packets do not reach. If no port is reached, that is one finding.
fn blocked_ports(needs: &Needs, asked: &[ProbedHost], pairs: &[PairChecks], findings: &mut Vec<Finding>) {
    let published = needs.published.map(|port| format!("{port}/tcp"));
    for to in asked {
        let into: Vec<&PairChecks> = pairs.iter().filter(|pair| pair.to == to.name).collect();
        if let Some(found) = paths::closed_router(to, &into) {
            findings.push(found);
            continue;
        }
        let is_cut = |pair: &&&PairChecks| pair.path.is_none() && pair.ports.values().all(|why| !why.is_empty());
        let cut: Vec<&str> = into.iter().filter(is_cut).map(|pair| pair.from.as_str()).collect();
        if !cut.is_empty() {
            let from = listed(cut.iter().map(|name| (*name).to_owned()));
            let says = format!("No packet from {from} reaches {} ({}) on any port.", to.name, to.address);
            let advice =
                format!("Check the network between them, and that {} is the address of {}.", to.address, to.name);
            findings.push(finding(true, says, advice));
        }
        // (port, reason) -> hosts that do not reach it.
        let mut by_port: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
        for pair in into.iter().filter(|pair| !cut.contains(&pair.from.as_str())) {
            for (port, why) in pair.ports.iter().filter(|(_, why)| !why.is_empty()) {
                by_port.entry((port, why)).or_default().push(pair.from.clone());
            }
        }
        for ((port, why), from) in by_port {
            let from = listed(from.into_iter());
            // It may be open to clients and closed to the hosts.
            if needs.proxy.iter().any(|own| format!("{own}/tcp") == port) {
                let says = format!("The proxy's port {port} of {} cannot be reached from {from} ({why}).", to.name);
                findings.push(finding(false, says, format!("If clients fail too, open it: `ufw allow {port}`.")));
                continue;
            }
            if published.as_deref() == Some(port) {
                let says = format!("Published port {port} of {} cannot be reached from {from} ({why}).", to.name);
                let advice = format!(
                    "Check the findings about the firewall of {} below, its daemon's log, and its rules in the chain \
                     DOCKER-USER (`iptables -S DOCKER-USER`).",
                    to.name
                );
                findings.push(finding(true, says, advice));
                continue;
            }
            let says = format!("Port {port} of {} cannot be reached from {from} ({why}): {}.", to.name, purpose(port));
            let advice = match why {
                "refused" => {
                    format!("Nothing listens there. Check that the daemon of {} runs, and read its log.", to.name)
                }
                _ if to.inside.is_some() && port == format!("{GOSSIP_PORT}/tcp") => {
                    "The tunnel carries this port. Check the paths between these hosts.".to_owned()
                }
                _ => format!(
                    "Open {port} for the other hosts in the firewall of {} (`nft list ruleset` shows it), and in any between \
                     the hosts, such as a cloud's security groups.",
                    to.name
                ),
            };
            findings.push(finding(true, says, advice));
        }
    }
}

fn purpose(port: &str) -> &'static str {
    match port {
        "7946/tcp" => "hosts share images through it, and detect dead hosts, which now takes longer",
        "7946/udp" => "hosts detect dead hosts through it, which now takes longer",
        _ if port.ends_with("/tcp") => "a host that cannot reach a manager cannot switch to it when the leader dies",
        _ => "containers on overlay networks cannot reach each other between these hosts",
    }
}

/// Reports paths that carry smaller packets than the networks send.
fn narrow_paths(needs: &Needs, pairs: &[PairChecks], findings: &mut Vec<Finding>) {
    // Largest size that arrives -> pairs of hosts.
    let mut by_size: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for pair in pairs {
        // Without a size no packet arrives at all, which `blocked_ports` reports.
        if let Some(size) = pair.packet_bytes.filter(|size| *size < pair.needed_bytes) {
            by_size.entry(size).or_default().push(format!("{} to {}", pair.from, pair.to));
        }
    }
    for (size, ways) in by_size {
        let too_wide = || needs.networks.range(size.saturating_add(1)..).flat_map(|(_, networks)| networks);
        let mtu = too_wide().map(|(_, mtu)| *mtu).max().unwrap_or_default();
        let overhead = u32::from(needs.packet).saturating_sub(mtu);
        let says = format!(
            "From {}, packets of up to {size} bytes arrive and larger ones do not. Networks with an MTU of {mtu} ({}) send \
             up to {} bytes, so large transfers between containers hang or are slow.",
            listed(ways.into_iter()),
            listed(too_wide().map(|(name, _)| name.clone())),
            needs.packet,
        );
        let advice = format!(
            "Raise the MTU of the links between these hosts to {}, or create the networks again with --opt {}={}.",
            needs.packet,
            skep_model::networking::network::MTU_OPTION,
            u32::from(size).saturating_sub(overhead),
        );
        findings.push(finding(true, says, advice));
    }
}

fn host_problems(host: &ProbedHost, report: &ProbeReport, clock_ms: i64, needs: &Needs, findings: &mut Vec<Finding>) {
    let name = &host.name;
    if clock_ms.abs() > CLOCK_MS {
        let (seconds, word) = (clock_ms.unsigned_abs() as f64 / 1e3, if clock_ms > 0 { "ahead of" } else { "behind" });
        let says = format!(
            "The clock of {name} is {seconds:.1} s {word} this manager's: certificates may be refused, and times in logs are wrong."
        );
        findings.push(finding(true, says, "Synchronise the clocks of all hosts by NTP (chrony, systemd-timesyncd)."));
    }
    let amiss = report.amiss.iter().cloned();
    findings.extend(amiss.map(|found| Finding { says: format!("On {name} {}.", found.says), ..found }));
    for feature in &report.lacks {
        let (wrong, says, advice) = match feature {
            Feature::Vxlan => (
                true,
                "cannot create VXLAN links: overlay networks do not work on it",
                "Load the module vxlan (`modprobe vxlan`).",
            ),
            Feature::Nftables => (
                true,
                "has no address translation in nf_tables: published ports and service addresses do not work on it",
                "Load the modules nf_tables, nft_chain_nat and nft_numgen, or start a kernel that has them.",
            ),
            Feature::Overlayfs => (
                true,
                "has no overlayfs: containers do not start on it",
                "Load the module overlay (`modprobe overlay`).",
            ),
            Feature::WayBack => (
                false,
                "cannot route by connection marks: published services see its own address instead of their clients'",
                "Start a kernel with NF_CONNTRACK_MARK, NF_CONNTRACK_ZONES and IP_MULTIPLE_TABLES.",
            ),
            Feature::Tap => (
                needs.sealed,
                "has no /dev/net/tun: tasks on encrypted networks do not start on it",
                "Load the module tun (`modprobe tun`).",
            ),
        };
        findings.push(finding(wrong, format!("The kernel of {name} ({}) {says}.", report.kernel), advice));
    }
}
