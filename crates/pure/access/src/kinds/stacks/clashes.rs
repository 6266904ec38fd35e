//! Refuses a deploy that the leader could never finish: a name or port is already taken, or a `depends_on` condition
//! can never be met.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::STACK_LABEL;
use skep_model::deploys::stack::{Content, Stack};
use skep_model::services::service::{PortConfig, Protocol, PublishMode, ServiceSpec};

use super::present::{Present, conflict};
use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::request::Request;

/// Names and published ports, with the services that have them.
#[derive(Default)]
struct InUse<'a> {
    /// In lower case, as the store compares them.
    names: BTreeMap<String, &'a ServiceSpec>,
    ports: BTreeMap<(Protocol, u16), (PublishMode, &'a ServiceSpec)>,
}

impl<'a> InUse<'a> {
    fn add_ports(&mut self, spec: &'a ServiceSpec, ports: &[PortConfig]) {
        for port in ports.iter().filter(|port| port.published_port != 0) {
            self.ports.insert((port.protocol, port.published_port), (port.mode, spec));
        }
    }

    fn add(&mut self, spec: &'a ServiceSpec) {
        self.names.insert(spec.name.to_lowercase(), spec);
        self.add_ports(spec, ports(spec));
    }

    fn check(&self, spec: &ServiceSpec) -> Result<()> {
        let name = &spec.name;
        if let Some(other) = self.names.get(&name.to_lowercase()) {
            let other = described(other);
            return Err(conflict(format!("the name {name} is taken by {other}: rename yours, or remove that one")));
        }
        for port in ports(spec) {
            let Some((mode, other)) = self.ports.get(&(port.protocol, port.published_port)) else { continue };
            // Services may share a host port. The scheduler then keeps their tasks apart.
            if *mode == PublishMode::Ingress || port.mode == PublishMode::Ingress {
                return Err(conflict(format!(
                    "{name} cannot publish port {}/{}, because {} has it: publish another one",
                    port.published_port,
                    port.protocol,
                    described(other)
                )));
            }
        }
        Ok(())
    }
}

fn ports(spec: &ServiceSpec) -> &[PortConfig] {
    spec.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)
}

fn described(spec: &ServiceSpec) -> String {
    match spec.labels.get(STACK_LABEL) {
        Some(stack) => format!("the service {} of the stack {stack}", spec.name),
        None => format!("the service {}", spec.name),
    }
}

pub(super) fn check(request: &Request<'_>, present: &Present<'_>, content: &Content) -> Result<()> {
    let view = present.view;
    let mut in_use = InUse::default();
    for service in view.services().filter(|service| !present.live.contains_key(service.spec.name.as_str())) {
        in_use.add(&service.spec);
        in_use.add_ports(&service.spec, service.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports));
    }
    let others = view.all::<Stack>().filter(|stack| stack.name != present.name);
    for revision in others.filter_map(|stack| view.coming_revision(stack.name)) {
        revision.content.services.values().for_each(|entry| in_use.add(&entry.spec));
    }
    for spec in content.services.values().map(|entry| &entry.spec) {
        in_use.check(spec)?;
        in_use.add(spec);
        if spec.ingress_ports().next().is_some() && view.ingress_network().is_none() {
            return Err(Denied::precondition(format!(
                "{} needs the ingress network, and the swarm has none",
                spec.name
            )));
        }
        check_proxy_ports(request, spec)?;
    }
    check_gates(content)
}

/// The proxy would give way to the service, and all routes on the port would end.
fn check_proxy_ports(request: &Request<'_>, spec: &ServiceSpec) -> Result<()> {
    for port in ports(spec).iter().filter(|port| port.protocol == Protocol::Tcp && port.published_port != 0) {
        let taken = request.facts.proxy_ports.as_ref().ok_or(Denied::Lacks(FactRequest::FindProxyPorts))?;
        if taken.contains(&port.published_port) {
            return Err(conflict(format!(
                "{} cannot publish port {}, because skep's proxy serves routes on it: give the service a route with \
                 the label skep.http, publish another port, or run `skep settings set proxy.enabled=false`",
                spec.name, port.published_port
            )));
        }
    }
    Ok(())
}

fn check_gates(content: &Content) -> Result<()> {
    let mut awaiters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut closed: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let mut free = Vec::new();
    for (name, entry) in &content.services {
        for gate in &entry.gates {
            awaiters.entry(&gate.service).or_default().push(name);
            closed.entry(name).or_default().insert(&gate.service);
        }
        free.extend(entry.gates.is_empty().then_some(name.as_str()));
    }
    while let Some(name) = free.pop() {
        for awaiter in awaiters.remove(name).unwrap_or_default() {
            if closed.get_mut(awaiter).is_some_and(|gates| gates.remove(name) && gates.is_empty()) {
                free.push(awaiter);
            }
        }
    }
    match closed.iter().find_map(|(name, gates)| Some((name, gates.first()?))) {
        Some((name, other)) => {
            Err(Denied::BadRequest(format!("{name} depends on {other}, which can never start before it")))
        }
        None => Ok(()),
    }
}
