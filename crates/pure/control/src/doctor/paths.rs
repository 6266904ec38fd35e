//! The checks of `skep doctor` for hosts behind NAT: reports a router that lets nothing in, and tunnel connections
//! between hosts that are missing or not direct (ADR 0039).

use skep_model::networking::anywhere::{PathKind, TURN_ON};
use skep_model::networking::doctor::{Finding, PairChecks};
use skep_model::nodes::cluster::GOSSIP_PORT;

use super::{ProbedHost, finding, listed};
use crate::dispatch::LivenessTimeouts;

/// With the setting off: reports a host whose router lets nothing in. `into` has the checks towards it.
pub(super) fn closed_router(host: &ProbedHost, into: &[&PairChecks]) -> Option<Finding> {
    let is_closed = |pair: &&PairChecks| pair.path.is_none() && pair.ports.values().all(|why| !why.is_empty());
    if !host.is_behind_nat || host.manager.is_some() || into.is_empty() || !into.iter().all(is_closed) {
        return None;
    }
    let says = format!(
        "Host {} is behind NAT, and its router ({}) lets no other host in: overlay networks, the mesh, images and \
         volumes do not reach it.",
        host.name, host.address
    );
    Some(finding(true, says, format!("Run {TURN_ON}, or forward the swarm's ports in the router.")))
}

/// With the setting on: reports paths that are missing or not direct. `port` is the tunnel's.
pub(super) fn judge(asked: &[ProbedHost], pairs: &[PairChecks], port: u16, findings: &mut Vec<Finding>) {
    for host in asked {
        let name = &host.name;
        let own = |kind: PathKind| {
            pairs
                .iter()
                .filter(move |pair| pair.from == *name && pair.path.as_ref().is_some_and(|path| path.kind == kind))
        };
        let peers = |kind| Some(listed(own(kind).map(|pair| pair.to.clone()))).filter(|names| !names.is_empty());
        if let Some(peers) = peers(PathKind::None) {
            let advice = format!(
                "Open {port}/udp and {GOSSIP_PORT}/tcp of the managers for all hosts, and read both daemons' logs."
            );
            findings.push(finding(true, format!("Host {name} has no path to {peers}."), advice));
        }
        if host.awaits_promotion && host.is_behind_nat {
            let says = format!("Host {name} is behind NAT, and has not become a manager since its promotion.");
            let advice = format!("Forward a manager's ports to it, or run `docker node demote {name}`.");
            findings.push(finding(true, says, advice));
        }
        // A worker's finding covers the way back from the managers.
        let is_manager = |name: &str| asked.iter().any(|other| other.name == name && other.manager.is_some());
        let is_own_finding = host.manager.is_none() || own(PathKind::Tls).any(|pair| is_manager(&pair.to));
        if let Some(peers) = peers(PathKind::Tls).filter(|_| is_own_finding) {
            let says = format!("No UDP passes between {name} and {peers}, so the traffic takes TLS, which is slower.");
            findings.push(finding(false, says, format!("Let all hosts reach {port}/udp of the managers.")));
        }
        if let Some(peers) = peers(PathKind::Relayed) {
            let says = format!("A manager relays from {name} to {peers}, because no address answers directly.");
            findings.push(finding(false, says, format!("For a direct path, forward {port}/udp to one of the hosts.")));
        }
    }
    let distant = listed(asked.iter().filter(|host| host.is_distant).map(|host| host.name.clone()));
    if !distant.is_empty() {
        let seconds = LivenessTimeouts::default().slow.as_secs();
        let says = format!("Hosts behind NAT or at another site are down after {seconds} s of silence: {distant}.");
        findings.push(finding(false, says, ""));
    }
}
