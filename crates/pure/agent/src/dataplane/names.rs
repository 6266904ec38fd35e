//! The table of DNS names on one network. Services, tasks and containers add and remove their names one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use skep_model::TaskId;
use skep_model::networking::dns::Zone;
use skep_model::networking::network::{Attachment, DualStack};
use skep_model::shared_map;
use skep_model::worker::assignment::EndpointRecord;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Service,
    /// A service's name wins over it, so that the service's clients keep using the virtual address.
    Hostname,
    Container,
}

/// The names of one service, task or container.
#[derive(Default, PartialEq)]
pub(super) struct Registration {
    names: Vec<(String, Answer)>,
    /// For queries by address.
    reverse: Option<(Ipv4Addr, String)>,
}

type Answer = (Kind, Vec<Ipv4Addr>);

impl Registration {
    pub(super) fn of_service(name: &String, vip: Option<Ipv4Addr>, tasks: &[&EndpointRecord]) -> Self {
        let mut registration = Self { names: Vec::new(), reverse: vip.map(|vip| (vip, name.clone())) };
        if vip.is_none() && tasks.is_empty() {
            return registration;
        }
        let mut serving = Vec::from_iter(tasks.iter().filter(|task| task.serving).map(|task| task.address));
        if serving.is_empty() {
            serving.extend(tasks.iter().filter(|task| task.is_becoming_healthy).map(|task| task.address));
        }
        for name in BTreeSet::from_iter(tasks.iter().flat_map(|task| &task.aliases).chain([name])) {
            // The name is known even if no task serves. The answer is empty then, and the query does not go outside.
            registration.add(name, Kind::Service, if vip.is_some() { vip.as_slice() } else { &serving });
            registration.add(&format!("tasks.{name}"), Kind::Service, &serving);
        }
        registration
    }

    /// A stopping task keeps its own name, for clients that are still connected.
    pub(super) fn of_task(id: &TaskId, task: &EndpointRecord) -> Self {
        let mut registration = Self { names: Vec::new(), reverse: Some((task.address, task.task_name.clone())) };
        registration.add(&task.task_name, Kind::Container, &[task.address]);
        registration.add(id.as_str(), Kind::Container, &[task.address]);
        if !task.hostname.is_empty() {
            registration.add(&task.hostname, Kind::Hostname, &[task.address]);
        }
        registration
    }

    pub(super) fn of_container(container: &Attachment) -> Self {
        let mut registration =
            Self { names: Vec::new(), reverse: container.address.zip(container.names.first().cloned()) };
        if let Some(address) = container.address {
            container.names.iter().for_each(|name| registration.add(name, Kind::Container, &[address]));
        }
        registration
    }

    fn add(&mut self, name: &str, kind: Kind, addresses: &[Ipv4Addr]) {
        self.names.push((name.to_lowercase(), (kind, addresses.to_vec())));
    }
}

#[derive(Default)]
pub(super) struct Names {
    answers: BTreeMap<String, Vec<Answer>>,
    /// Names whose entry in `zone` is out of date.
    stale: BTreeSet<String>,
    zone: Zone,
    dual_stack: Option<DualStack>,
}

impl Names {
    pub(super) fn new(dual_stack: Option<DualStack>) -> Self {
        Self { dual_stack, ..Self::default() }
    }

    pub(super) fn add(&mut self, registration: Registration) {
        for (name, answer) in registration.names {
            self.answers.entry(name.clone()).or_insert_with(|| Vec::with_capacity(1)).push(answer);
            self.stale.insert(name);
        }
        if let Some((address, name)) = registration.reverse {
            let names = self.zone.addresses.entry(address).or_default();
            names.insert(names.partition_point(|other| *other < name), name);
            self.zone.ipv6.extend(self.dual_stack.map(|dual| (address, dual.ipv6(address))));
        }
    }

    pub(super) fn remove(&mut self, registration: Registration) {
        for (name, answer) in registration.names {
            if self.answers.get_mut(&name).is_some_and(|answers| remove_one(answers, &answer).is_empty()) {
                self.answers.remove(&name);
            }
            self.stale.insert(name);
        }
        if let Some((address, name)) = registration.reverse
            && self.zone.addresses.get_mut(&address).is_some_and(|names| remove_one(names, &name).is_empty())
        {
            self.zone.addresses.remove(&address);
            self.zone.ipv6.remove(&address);
        }
    }

    /// Returns the names and addresses, without anything about the network itself.
    pub(super) fn zone(&mut self) -> Zone {
        for name in std::mem::take(&mut self.stale) {
            let addresses = self.answers.get(&name).map(|answers| merged(answers));
            shared_map::set(&mut self.zone.names, name, addresses);
        }
        self.zone.clone()
    }
}

fn merged(answers: &[Answer]) -> Vec<Ipv4Addr> {
    let is_service = answers.iter().any(|(kind, _)| *kind == Kind::Service);
    let winners = answers.iter().filter(|(kind, _)| !is_service || *kind != Kind::Hostname);
    let mut addresses = Vec::from_iter(winners.flat_map(|(_, addresses)| addresses).copied());
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

/// Returns the rest.
fn remove_one<'a, T: PartialEq>(all: &'a mut Vec<T>, one: &T) -> &'a [T] {
    if let Some(position) = all.iter().position(|other| other == one) {
        all.remove(position);
    }
    all
}
