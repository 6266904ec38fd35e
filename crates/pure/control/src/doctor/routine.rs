//! The small part of the network diagnosis that the leader runs periodically: it tests the ports of the proxies and of
//! the overlays.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::NodeId;
use skep_model::networking::doctor::{Feature, ProbeRequest};
use skep_model::nodes::cluster::GOSSIP_PORT;
use skep_store::View;

use super::{Needs, ProbedHost, listed, pairs};

#[derive(Debug, Default)]
pub struct Results {
    /// True if all hosts have answered.
    pub is_complete: bool,
    /// The reason why containers cannot reach each other between some hosts.
    pub closed_path: Option<String>,
    /// For each hostname and port of the proxy, the reason why no other host reaches it. It is empty if one does.
    pub web_ports: BTreeMap<(String, u16), String>,
}

/// Published ports are left out, because databases log every connection.
pub fn requests(view: &View, token: u64) -> Vec<(ProbedHost, ProbeRequest)> {
    let needs = Needs::of(view);
    let mut all = super::requests(view, token);
    for (_, request) in &mut all {
        request.tcp.retain(|(_, address)| needs.proxy.contains(&address.port()));
        request.udp.retain(|port| *port != GOSSIP_PORT);
        request.sizes.retain(|size| *size == needs.packet);
        request.is_routine = true;
    }
    all
}

/// Hosts that have not answered are left out.
pub fn results(view: &View, asked: &[ProbedHost]) -> Results {
    let needs = Needs::of(view);
    let pairs = pairs(&needs, asked);
    let mut web_ports = BTreeMap::<(String, u16), String>::new();
    for (pair, port) in pairs.iter().flat_map(|pair| needs.proxy.iter().map(move |port| (pair, *port))) {
        let Some(reason) = pair.ports.get(&format!("{port}/tcp")) else { continue };
        let known = web_ports.entry((pair.to.clone(), port)).or_insert_with(|| reason.clone());
        if reason.is_empty() {
            known.clear();
        }
    }
    // A closed port is harmless until a task needs it, except that of encryption, which Docker's users do not know.
    let has_overlay = |id: &NodeId| view.tasks_of_node(id).any(|task| task.is_live() && !task.networks.is_empty());
    let in_need = asked.iter().filter(|host| crate::encryption::is_on(view) || has_overlay(&host.node_id));
    let in_need = BTreeSet::from_iter(in_need.map(|host| &host.name));
    let used = Vec::from_iter(pairs.iter().filter(|pair| in_need.contains(&pair.from) || in_need.contains(&pair.to)));
    let closed = needs.udp.iter().filter(|port| **port != GOSSIP_PORT).find_map(|port| {
        let port = format!("{port}/udp");
        let blocked = used.iter().filter(|pair| pair.ports.get(&port).is_some_and(|reason| !reason.is_empty()));
        let ways = listed(blocked.map(|pair| format!("{} to {}", pair.from, pair.to)));
        (!ways.is_empty()).then(|| format!("port {port} is closed from {ways}"))
    });
    let narrow = used.iter().filter(|pair| pair.packet_bytes.is_some_and(|size| size < pair.needed_bytes));
    let ways = listed(narrow.map(|pair| format!("{} to {}", pair.from, pair.to)));
    let narrow = (!ways.is_empty()).then(|| format!("packets of {} bytes are lost from {ways}", needs.packet));
    let lacks_tap = |host: &&ProbedHost| host.answer.as_ref().is_ok_and(|(it, _)| it.lacks.contains(&Feature::Tap));
    let unequipped = asked.iter().find(lacks_tap).filter(|_| crate::encryption::is_on(view));
    let unequipped = unequipped.map(|host| format!("{} has no /dev/net/tun, which encryption needs", host.name));
    let is_complete = asked.iter().all(|host| host.answer.is_ok());
    Results { is_complete, closed_path: unequipped.or(closed).or(narrow), web_ports }
}
