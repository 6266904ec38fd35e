//! Decides when the port of encrypted traffic is tested, and when a closed one is an alert.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use skep_control::doctor::{ProbedHost, obstacle_to_encryption};
use skep_control::encryption;
use skep_model::node::NodeState;
use skep_model::settings::NETWORK_ANYWHERE;
use skep_store::View;

/// Every host sends to every other, so a larger swarm is tested only on request.
const MAX_HOSTS: usize = 50;
/// A busy host can miss one test.
const FAILURES: u32 = 2;

#[derive(Default)]
pub struct TunnelPort {
    /// The hosts that passed the last test.
    passed: BTreeSet<Ipv4Addr>,
    failures: u32,
    obstacle: Option<String>,
}

/// With `network.anywhere`, hosts find their own paths.
fn hosts(view: &View) -> BTreeSet<Ipv4Addr> {
    if !encryption::is_on(view) || view.settings().is_on(NETWORK_ANYWHERE) || view.nodes().nth(MAX_HOSTS).is_some() {
        return BTreeSet::new();
    }
    view.nodes().filter(|node| node.status.state == NodeState::Ready).filter_map(|node| node.status.vtep()).collect()
}

impl TunnelPort {
    /// Whether a host has not passed yet. Forgets the hosts that have gone, and their fault.
    pub fn begins_test(&mut self, view: &View) -> bool {
        let hosts = hosts(view);
        let has_new = hosts.len() > 1 && !hosts.is_subset(&self.passed);
        if !has_new {
            *self = Self { passed: hosts, ..Self::default() };
        }
        has_new
    }

    pub fn take(&mut self, view: &View, answers: &[ProbedHost]) {
        if answers.is_empty() || answers.iter().any(|host| host.answer.is_err()) {
            return;
        }
        self.obstacle = obstacle_to_encryption(view, answers);
        match self.obstacle {
            Some(_) => self.failures += 1,
            None => (self.passed, self.failures) = (hosts(view), 0),
        }
    }

    /// Returns the key and the text of the alert.
    pub fn problem(&self) -> Option<(String, String)> {
        let obstacle = self.obstacle.as_ref().filter(|_| self.failures >= FAILURES)?;
        Some((
            "network-closed/swarm".to_owned(),
            format!("The traffic between hosts is encrypted, but {obstacle:.400}."),
        ))
    }
}
