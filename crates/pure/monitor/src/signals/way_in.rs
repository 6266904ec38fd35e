//! Plans and judges the leader's tests of whether visitors can reach the swarm: the DNS records of domains, the proxy's
//! ports, and the paths between hosts.
//!
//! A CDN, a load balancer or a private domain name can make any of these tests fail although visitors are served. So a
//! failed test counts as abnormal only if there is evidence that the test should pass, such as an earlier success.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use skep_control::doctor::routine::Results;
use skep_control::encryption;
use skep_model::admin::settings::ALERTS_CHECK_NETWORK;
use skep_model::monitoring::signals::{DomainAnswer, host_mark};
use skep_model::nodes::node::{Node, NodeState};
use skep_model::{NodeId, Timestamp};
use skep_routes::certificates::is_private;
use skep_store::View;

use super::Round;
use super::table::{DOMAIN, DOMAIN_UNKNOWN, NETWORK_CLOSED, PORT_CLOSED, SWARM};
use crate::urls::domain_of;

/// Time between two calls of [`WayIn::plan`]. A test that has failed once is repeated after it.
pub const STEP: Duration = Duration::from_secs(15);
/// Time between two tests of one thing, less a part of a step.
const PERIOD: Duration = Duration::from_secs(50);
/// Every host sends to every other, so the period grows with their number, and a larger swarm is not tested.
const PERIOD_PER_HOST: Duration = Duration::from_secs(10);
const MAX_HOSTS: usize = 50;
const MAX_SITES_AT_ONCE: usize = 4;
const MAX_SITES: usize = 1000;
/// A port that stays closed for longer may be meant so.
const OPEN_PORT_MEMORY: Duration = Duration::from_hours(24);

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub tests_hosts: bool,
    /// URLs without a path.
    pub sites: Vec<String>,
}

#[derive(Default)]
pub struct WayIn {
    began_at: Option<Timestamp>,
    hosts_tested_at: Option<Timestamp>,
    tested_hosts: BTreeSet<NodeId>,
    paths: Test,
    /// By hostname and port.
    ports: BTreeMap<(String, u16), Test>,
    /// By URL.
    sites: BTreeMap<String, Site>,
}

/// The results of one test so far.
#[derive(Default)]
struct Test {
    passed_at: Option<Timestamp>,
    /// Number of failures since then, and the reason of the last.
    failures: u32,
    reason: String,
}

#[derive(Default)]
struct Site {
    tested_at: Timestamp,
    addresses: BTreeSet<IpAddr>,
    /// True once a test has passed with an answer of the swarm.
    was_reached: bool,
    test: Test,
}

enum Outcome<'a> {
    Unknown,
    Passes,
    Fails(&'a str),
}

impl Test {
    fn take(&mut self, fault: Option<String>, now: Timestamp) {
        match fault {
            Some(reason) => (self.failures, self.reason) = (self.failures.saturating_add(1), reason),
            None => *self = Self { passed_at: Some(now), ..Self::default() },
        }
    }

    /// A busy host can miss one test.
    fn is_in_doubt(&self) -> bool {
        self.failures == 1
    }

    fn outcome(&self) -> Outcome<'_> {
        match self.failures {
            0 if self.passed_at.is_some() => Outcome::Passes,
            0 | 1 => Outcome::Unknown,
            _ => Outcome::Fails(&self.reason),
        }
    }
}

impl Site {
    fn has_no_record(&self) -> bool {
        self.addresses.is_empty() && matches!(self.test.outcome(), Outcome::Fails(_))
    }
}

/// The domains of a rehearsal lead to production.
fn is_on(view: &View) -> bool {
    view.settings().is_on(ALERTS_CHECK_NETWORK) && !view.is_passive()
}

/// Returns the URLs of all sites but previews, each with the names of its services.
fn sites(view: &View) -> BTreeMap<String, Vec<String>> {
    let mut services_by_url = BTreeMap::<String, Vec<String>>::new();
    for (name, urls) in crate::urls::sites(view) {
        if view.service_named(&name).is_some_and(|service| view.preview_with(&service.spec).is_none()) {
            urls.into_iter().for_each(|url| services_by_url.entry(url).or_default().push(name.clone()));
        }
    }
    services_by_url.into_iter().take(MAX_SITES).collect()
}

impl WayIn {
    /// Returns the tests that are due.
    pub fn plan(&mut self, view: &View, now: Timestamp) -> Plan {
        if !is_on(view) {
            *self = Self::default();
            return Plan::default();
        }
        let has_passed = |time: Timestamp, period: Duration| !(time..time.plus(period)).contains(&now);
        let began_at = *self.began_at.get_or_insert(now);
        let ready = Vec::from_iter(view.nodes().filter(|node| node.status.state == NodeState::Ready));
        // An older host would do a whole diagnosis, and pass the request for its mark on to a task.
        let versions = BTreeSet::from_iter(ready.iter().map(|node| &node.description.engine_version));
        let is_regular = versions.len() == 1 && has_passed(began_at, PERIOD - STEP);
        let period = PERIOD.max(PERIOD_PER_HOST * ready.len() as u32);
        let is_due =
            (is_regular || self.paths.failures > 0) && self.hosts_tested_at.is_none_or(|time| has_passed(time, period));
        // Firewalls that were made for Docker have the port of encrypted traffic closed.
        let has_new_host = encryption::is_on(view) && ready.iter().any(|node| !self.tested_hosts.contains(&node.id));
        let is_in_doubt = self.paths.is_in_doubt() || self.ports.values().any(Test::is_in_doubt);
        let tests_hosts = (2..=MAX_HOSTS).contains(&ready.len()) && (is_due || has_new_host || is_in_doubt);
        if ready.len() < 2 {
            self.ports.clear();
        } else if tests_hosts {
            self.hosts_tested_at = Some(now);
            self.tested_hosts = ready.iter().map(|node| node.id.clone()).collect();
        }
        if !is_regular {
            return Plan { tests_hosts, sites: Vec::new() };
        }
        let urls = sites(view);
        self.sites.retain(|url, _| urls.contains_key(url));
        urls.into_keys().for_each(|url| _ = self.sites.entry(url).or_default());
        let due = self.sites.iter().filter(|(_, site)| site.test.is_in_doubt() || has_passed(site.tested_at, PERIOD));
        let mut due = Vec::from_iter(due.map(|(url, site)| (!site.test.is_in_doubt(), site.tested_at, url)));
        due.sort();
        Plan { tests_hosts, sites: due.into_iter().take(MAX_SITES_AT_ONCE).map(|(.., url)| url.clone()).collect() }
    }

    pub fn take_hosts(&mut self, results: Results, now: Timestamp) {
        if results.is_complete || results.closed_path.is_some() {
            self.paths.take(results.closed_path, now);
        }
        self.ports
            .retain(|key, test| results.web_ports.contains_key(key) || (test.failures > 1 && !results.is_complete));
        for (key, reason) in results.web_ports {
            self.ports.entry(key).or_default().take((!reason.is_empty()).then_some(reason), now);
        }
    }

    /// The error of `answers` is the reason why the domain has no address.
    pub fn take_site(
        &mut self,
        view: &View,
        url: &str,
        answers: &Result<BTreeMap<IpAddr, DomainAnswer>, String>,
        now: Timestamp,
    ) {
        let Some(site) = self.sites.get_mut(url) else { return };
        site.tested_at = now;
        if answers.as_ref().is_ok_and(BTreeMap::is_empty) {
            return;
        }
        site.addresses = answers.iter().flat_map(BTreeMap::keys).copied().collect();
        let fault = match answers {
            Ok(answers) => answers.iter().find_map(|(address, answer)| fault_of(view, *address, answer)),
            Err(reason) => Some(reason.clone()),
        };
        site.was_reached |= fault.is_none() && answers.iter().flat_map(BTreeMap::values).any(|it| is_own(view, it));
        site.test.take(fault, now);
    }

    /// Returns the URLs that have been reached at some time, and by which leader.
    pub(super) fn judge(&self, round: &mut Round<'_>, leader: &NodeId) -> BTreeMap<String, NodeId> {
        let view = round.view;
        if !view.settings().is_on(ALERTS_CHECK_NETWORK) {
            return BTreeMap::new();
        }
        match self.paths.outcome() {
            _ if !(2..=MAX_HOSTS).contains(&view.nodes_len()) => {}
            Outcome::Unknown => round.keep(&[NETWORK_CLOSED], SWARM),
            Outcome::Passes => {}
            Outcome::Fails(reason) => {
                let says = format!("Containers cannot reach each other between hosts: {reason}.");
                round.raise(NETWORK_CLOSED, SWARM, &says, "`skep doctor` says what to change.");
            }
        }
        view.nodes().take(MAX_HOSTS).for_each(|node| self.judge_ports(round, node));
        if self.sites.is_empty() && round.before.reached.is_empty() {
            return BTreeMap::new();
        }
        let mut reached = BTreeMap::new();
        for (url, services) in sites(view) {
            let site = self.sites.get(&url);
            let own_success = site.is_some_and(|site| site.was_reached).then_some(leader);
            let Some(reached_by) = own_success.or(round.before.reached.get(&url)) else {
                if site.is_some_and(Site::has_no_record) && !is_private(domain_of(&url)) {
                    let says = format!("The managers find no DNS record of {url}.");
                    let advice =
                        "Unless only your own network knows this name, add a record with the hosts' addresses.";
                    services.iter().for_each(|service| round.raise(DOMAIN_UNKNOWN, service, &says, advice));
                }
                continue;
            };
            for service in &services {
                match site.map_or(Outcome::Unknown, |site| site.test.outcome()) {
                    Outcome::Unknown => round.keep(&[DOMAIN], service),
                    Outcome::Fails(_) if reached_by != leader => round.keep(&[DOMAIN], service),
                    Outcome::Passes => {}
                    Outcome::Fails(reason) => {
                        let advice = "Compare its DNS records with the hosts' addresses, and check the firewalls.";
                        round.raise(DOMAIN, service, &format!("Visitors do not reach {url}: {reason}."), advice);
                    }
                }
            }
            reached.insert(url, reached_by.clone());
        }
        reached
    }

    fn judge_ports(&self, round: &mut Round<'_>, node: &Node) {
        let name = &node.description.hostname;
        if self.hosts_tested_at.is_none() && (2..=MAX_HOSTS).contains(&round.view.nodes_len()) {
            return round.keep(&[PORT_CLOSED], name);
        }
        let is_named = self.sites.values().flat_map(|site| &site.addresses).any(|address| has_address(node, *address));
        let passes = |test: &Test| matches!(test.outcome(), Outcome::Passes);
        if !is_named && !self.sites.is_empty() && self.sites.values().all(|site| passes(&site.test)) {
            // A CDN or a balancer gets the visitors, and it reaches the swarm.
            return;
        }
        let has_visitors = is_named || round.metrics.traffic.has_had_requests(&node.id);
        let mut closed = Vec::new();
        for ((_, port), test) in self.ports.iter().filter(|((host, _), _)| host == name) {
            let closed_at = test.passed_at.or(round.earlier(PORT_CLOSED, name).map(|report| report.since));
            let was_open = closed_at.is_some_and(|time| round.now.since(time) < OPEN_PORT_MEMORY);
            let is_open_elsewhere = self.ports.iter().any(|((_, other), test)| other == port && passes(test));
            match test.outcome() {
                Outcome::Unknown => round.keep(&[PORT_CLOSED], name),
                Outcome::Fails(reason) if was_open || (has_visitors && is_open_elsewhere) => {
                    closed.push((port, reason))
                }
                Outcome::Passes | Outcome::Fails(_) => {}
            }
        }
        if let Some((_, reason)) = closed.first() {
            let ports = Vec::from_iter(closed.iter().map(|(port, _)| port.to_string())).join(" and ");
            let (noun, verb) = if closed.len() == 1 { ("Port", "is") } else { ("Ports", "are") };
            let says = format!("{noun} {ports} of node {name} {verb} closed to the other hosts ({reason}).");
            round.raise(PORT_CLOSED, name, &says, &format!("Open TCP {ports} in its firewall and its provider's."));
        }
    }
}

fn has_address(node: &Node, address: IpAddr) -> bool {
    node.status.address == Some(address) || node.description.inventory.addresses.contains(&address)
}

fn is_own(view: &View, answer: &DomainAnswer) -> bool {
    let DomainAnswer::Page { text, .. } = answer else { return false };
    view.nodes().any(|node| host_mark(&node.description.hostname) == *text)
}

/// Returns a part of a sentence, unless the answer comes from the swarm. A host that is away has an alert of its own,
/// and a CDN may ask for a login or a captcha.
fn fault_of(view: &View, address: IpAddr, answer: &DomainAnswer) -> Option<String> {
    let node = view.nodes().find(|node| has_address(node, address));
    let record = node.map_or_else(|| address.to_string(), |node| format!("{address} ({})", node.description.hostname));
    match answer {
        _ if node.is_some_and(|node| node.status.state != NodeState::Ready) => None,
        _ if is_own(view, answer) => None,
        DomainAnswer::Page { status: ..500, is_of_cdn: true, .. } => None,
        DomainAnswer::Page { status, is_of_cdn: true, .. } => Some(format!("its CDN answers with the status {status}")),
        DomainAnswer::Page { status, .. } => {
            Some(format!("its DNS record leads to {record}, where another server answers with the status {status}"))
        }
        DomainAnswer::NoAnswer(reason) => Some(format!("its DNS record leads to {record}, which fails: {reason:.100}")),
    }
}
