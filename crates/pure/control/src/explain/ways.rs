//! Explains connectivity faults: judges whether a manager's test packets have reached a service's tasks, on the
//! networks that real requests use.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::sync::Arc;

use skep_model::NetworkId;
use skep_model::monitoring::explain::{Explanation, Topic};
use skep_model::networking::anywhere::TURN_ON;
use skep_model::networking::traffic::Traffic;
use skep_model::services::service::{Protocol, Service};
use skep_model::services::task::Task;
use skep_store::View;

use super::words::{count, hosts, names};
use super::{finding, routes};
use crate::anywhere;
use crate::routing::Routing;

/// Results of a manager's packets to tasks.
#[derive(Default)]
pub struct Reach {
    /// The manager's host name.
    pub from: String,
    /// True for a destination that has answered. One to which nothing could be sent is missing.
    pub answers: BTreeMap<SocketAddrV4, bool>,
}

/// Networks on which every host sends requests to a service, each with one of the tasks' TCP ports.
type Entrances = BTreeMap<NetworkId, u16>;

pub(super) fn entrances(view: &View, service: &Service) -> Entrances {
    let stays_on_host = Traffic::of(&service.spec.labels).local;
    let published = service.spec.ingress_ports().find(|port| port.protocol == Protocol::Tcp && !stays_on_host);
    let of_mesh = view.ingress_network().zip(published).map(|(network, port)| (network.id.clone(), port.target_port));
    let routed_network = Routing::of(view).services.get(&service.id).and_then(|routed| routed.network.clone());
    let of_proxy = routed_network.zip(routes::target_ports(view, service).pop_first());
    of_mesh.into_iter().chain(of_proxy).collect()
}

pub(super) fn destinations(entrances: &Entrances, task: &Task) -> impl Iterator<Item = SocketAddrV4> {
    task.networks.iter().filter_map(|own| Some(SocketAddrV4::new(own.address.addr(), *entrances.get(&own.network_id)?)))
}

pub(super) fn judge(view: &View, service: &Service, tasks: &[Arc<Task>], reach: &Reach, explanation: &mut Explanation) {
    let entrances = entrances(view, service);
    let mut tried = 0;
    let mut untried = Vec::new();
    let mut silent = Vec::new();
    for task in tasks {
        let answers = Vec::from_iter(destinations(&entrances, task).map(|to| reach.answers.get(&to).copied()));
        if answers.contains(&Some(false)) {
            silent.push(task.clone());
        }
        if answers.contains(&None) {
            untried.push(task.clone());
        } else if !answers.is_empty() {
            tried += 1;
        }
    }
    let from = &reach.from;
    if tried > 0 {
        explanation.checked.push(format!("the network from {from} to {}", count(tried, "running task")));
    }
    if !untried.is_empty() {
        explanation.not_checked.push(format!("the network from {from} to {}", names(view, &untried)));
    }
    if !silent.is_empty() {
        let says = format!(
            "Requests that arrive on {from} do not reach {} on {}.",
            names(view, &silent),
            hosts(view, &silent)
        );
        explanation.findings.push(finding(Topic::Route, says, advice(view, &silent)));
    }
    if let Some(hosts) = behind_nat(view, tasks).filter(|_| entrances.is_empty()) {
        let way = format!("the network to {hosts} behind NAT (a router that forwards no ports needs {TURN_ON})");
        explanation.not_checked.push(way);
    }
}

pub(crate) fn advice(view: &View, silent: &[Arc<Task>]) -> String {
    match behind_nat(view, silent) {
        Some(hosts) => {
            format!("There is NAT in front of {hosts}. Run {TURN_ON}, or open the ports that `skep doctor` names.")
        }
        None if crate::encryption::in_force(view).is_some() => {
            "Encrypted traffic between hosts has a UDP port of its own, usually 4790: `skep doctor` tests it."
                .to_owned()
        }
        None if anywhere::is_on(view) => "`skep doctor` shows the paths between the hosts.".to_owned(),
        None => {
            "A firewall may drop the overlay's UDP packets between the hosts. `skep doctor` names the port.".to_owned()
        }
    }
}

/// Names the workers behind NAT that have these tasks on overlays, while the setting `network.anywhere` is off.
fn behind_nat(view: &View, tasks: &[Arc<Task>]) -> Option<String> {
    let is_behind_nat = |task: &&Arc<Task>| {
        let node = task.node_id.as_ref().and_then(|id| view.node(id));
        !task.networks.is_empty() && node.is_some_and(|node| node.manager.is_none() && anywhere::is_behind_nat(node))
    };
    let found = Vec::from_iter(tasks.iter().filter(is_behind_nat).cloned());
    (!found.is_empty() && !anywhere::is_on(view)).then(|| hosts(view, &found))
}
