//! The DNS names of Kubernetes Services, and of the pods behind headless Services.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::kubernetes::services::{CLUSTER_DOMAIN, ClusterPort, ResolvedService};
use skep_model::networking::dns::{ClusterZone, SrvRecord};
use skep_model::worker::assignment::AssignmentSet;

/// The names of the last plan, with the Services that they were made from. Most plans change no name.
#[derive(Default)]
pub(super) struct ClusterNames {
    services: BTreeMap<String, Arc<ResolvedService>>,
    zone: Arc<ClusterZone>,
}

impl ClusterNames {
    pub(super) fn follow(&mut self, set: &AssignmentSet) -> Arc<ClusterZone> {
        let mut pairs = self.services.values().zip(set.cluster_services.values());
        if !self.services.keys().eq(set.cluster_services.keys()) || !pairs.all(|(old, new)| has_same_names(old, new)) {
            *self = Self { services: set.cluster_services.clone(), zone: Arc::new(of(set)) };
        }
        self.zone.clone()
    }
}

fn has_same_names(old: &Arc<ResolvedService>, new: &Arc<ResolvedService>) -> bool {
    Arc::ptr_eq(old, new) || old.spec == new.spec && (new.spec.address.is_some() || old.backends == new.backends)
}

fn of(set: &AssignmentSet) -> ClusterZone {
    let mut zone = ClusterZone::default();
    for (key, service) in &set.cluster_services {
        let Some((namespace, short)) = key.split_once('/') else { continue };
        let (spec, name) = (&service.spec, format!("{short}.{namespace}.svc.{CLUSTER_DOMAIN}"));
        if let Some(target) = &spec.external_name {
            zone.aliases.insert(name, target.clone());
        } else if let Some(address) = spec.address {
            add_host(&mut zone, &name, &name, address, spec.ports.iter().map(|port| (port, port.port)));
        } else {
            for backend in service.backends.iter().filter(|backend| backend.is_ready) {
                let own = if backend.hostname.is_empty() {
                    backend.address.to_string().replace('.', "-")
                } else {
                    backend.hostname.clone()
                };
                let ports = spec.ports.iter().filter_map(|port| Some((port, *backend.ports.get(&port.name)?)));
                add_host(&mut zone, &name, &format!("{own}.{name}"), backend.address, ports);
                zone.names.entry(name.clone()).or_default().push(backend.address);
            }
        }
    }
    zone
}

fn add_host<'a>(
    zone: &mut ClusterZone,
    service: &str,
    host: &str,
    address: Ipv4Addr,
    ports: impl Iterator<Item = (&'a ClusterPort, u16)>,
) {
    zone.names.entry(host.to_owned()).or_default().push(address);
    zone.addresses.entry(address).or_default().push(host.to_owned());
    for (port, number) in ports {
        let of_port = (!port.name.is_empty()).then(|| format!("_{}._{}.{service}", port.name, port.protocol));
        for name in of_port.into_iter().chain([service.to_owned()]) {
            zone.ports.entry(name).or_default().push(SrvRecord { port: number, target: host.to_owned(), address });
        }
    }
}
