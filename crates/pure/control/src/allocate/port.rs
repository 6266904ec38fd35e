//! Chooses a published port wherever the user has not given a number.
//!
//! A port that the user has numbered needs no allocation, because `store.apply` has already checked that the port is
//! free.

use std::collections::{BTreeMap, BTreeSet};

use skep_access::swarm_ports;
use skep_model::services::service::{AUTO_PORT_FIRST, AUTO_PORT_LAST, PortConfig, Protocol, PublishMode, Service};
use skep_store::View;

/// The spec's ports with all published ingress ports filled in. Ports given earlier are kept. `None` if no port is
/// free.
pub(super) fn fill(view: &View, service: &Service) -> Option<Vec<PortConfig>> {
    let mut given: Vec<PortConfig> = service.endpoint.iter().flat_map(|e| e.ports.iter().cloned()).collect();
    let mut used: Option<BTreeSet<(Protocol, u16)>> = None;
    // Each search goes on where the last one for its protocol has ended.
    let mut untried = BTreeMap::new();
    let mut out = Vec::new();
    for port in service.spec.endpoint.iter().flat_map(|e| &e.ports) {
        let mut port = port.clone();
        if port.published_port == 0 && port.mode == PublishMode::Ingress {
            let same = |p: &PortConfig| {
                let auto = (AUTO_PORT_FIRST..=AUTO_PORT_LAST).contains(&p.published_port);
                auto && (p.protocol, p.target_port, p.mode) == (port.protocol, port.target_port, port.mode)
            };
            let used = used.get_or_insert_with(|| in_use(view, service));
            let kept = given.iter().position(same).map(|at| given.remove(at).published_port);
            let kept = kept.filter(|number| !used.contains(&(port.protocol, *number)));
            let untried = untried.entry(port.protocol).or_insert(AUTO_PORT_FIRST..=AUTO_PORT_LAST);
            let free = || untried.find(|n| !used.contains(&(port.protocol, *n)));
            port.published_port = kept.or_else(free)?;
            used.insert((port.protocol, port.published_port));
        }
        out.push(port);
    }
    Some(out)
}

/// Ports that other services hold, or that this one's spec names.
fn in_use(view: &View, service: &Service) -> BTreeSet<(Protocol, u16)> {
    let others = view.services().filter(|s| s.id != service.id).flat_map(|s| {
        let given = s.endpoint.iter().flat_map(|e| &e.ports);
        let asked = s.spec.endpoint.iter().flat_map(|e| &e.ports);
        given.chain(asked)
    });
    let own = service.spec.endpoint.iter().flat_map(|e| &e.ports);
    let published = others.chain(own).filter(|p| p.published_port != 0).map(|p| (p.protocol, p.published_port));
    published.chain(swarm_ports(view)).chain(view.ports_of_cluster_services().into_keys()).collect()
}
