//! Allocates a service's endpoint: its VIPs and published ports.

use std::collections::BTreeSet;
use std::sync::Arc;

use ipnet::Ipv4Net;
use skep_model::ServiceId;
use skep_model::networking::network::{HOST_NETWORKS, Network};
use skep_model::services::service::{Endpoint, EndpointSpec, ResolutionMode, Service, ServiceSpec, VirtualIp};
use skep_store::{Change, View};

use super::{address, network, port};
use crate::dirty::Dirty;
use crate::faults::Part;
use crate::plan::Plan;

pub(crate) fn services(plan: &mut Plan, dirty: &Dirty) {
    let all = dirty.everything || dirty.world;
    // The tasks of a service wait while it lacks an address.
    let waiting = dirty.freed.then(|| BTreeSet::from_iter(plan.view().waiting_tasks().map(|task| &task.service_id)));
    let wanted = |service: &&Arc<Service>| {
        all || dirty.services.contains(&service.id) || waiting.as_ref().is_some_and(|ids| ids.contains(&service.id))
    };
    let pending: Vec<ServiceId> =
        plan.view().services().filter(wanted).filter(|s| !is_settled(plan.view(), s)).map(|s| s.id.clone()).collect();
    for id in pending {
        let Some(service) = plan.view().service(&id).cloned() else { continue };
        plan.part(Part::Service(id.clone()), |plan| {
            if let Ok(endpoint) = endpoint(plan.view(), &service) {
                plan.push(Change::SetEndpoint { service_id: id, endpoint });
            }
        });
    }
}

/// Overlay networks that a service's tasks join, in the spec's order. A host's own networks (`host`, `bridge`) and
/// those that each host creates for itself need no allocation and have no VIP (as in swarmkit). A missing network, or
/// one without a subnet, is an error that the user sees.
pub(super) fn networks(view: &View, spec: &ServiceSpec) -> Result<Vec<Arc<Network>>, String> {
    let mut out: Vec<Arc<Network>> = Vec::new();
    let mut seen = BTreeSet::new();
    for attachment in spec.networks() {
        if HOST_NETWORKS.contains(&attachment.target.as_str()) {
            continue;
        }
        let network = view.find_network(&attachment.target).map_err(|error| error.to_string())?;
        if !network.spec.is_node_local() && seen.insert(&network.id) {
            out.push(ready(view, network)?);
        }
    }
    Ok(out)
}

/// The ingress network, if the service needs it.
pub(super) fn ingress(view: &View, spec: &ServiceSpec) -> Result<Option<Arc<Network>>, String> {
    if !spec.is_on_ingress() {
        return Ok(None);
    }
    let network = view.ingress_network().ok_or("no ingress network is present")?;
    ready(view, network).map(Some)
}

fn ready(view: &View, network: &Arc<Network>) -> Result<Arc<Network>, String> {
    if network.allocation.is_some() {
        Ok(network.clone())
    } else {
        let soon = || format!("network {} has no subnet yet", network.spec.name);
        Err(network::obstacle(view, network).unwrap_or_else(soon))
    }
}

/// Networks on which the service has a VIP.
fn vip_networks(view: &View, spec: &ServiceSpec) -> Result<Vec<Arc<Network>>, String> {
    // The pods of a workload are reached through Kubernetes' Services.
    if spec.resolution_mode() == ResolutionMode::DnsRoundRobin || spec.workload.is_some() {
        return Ok(Vec::new());
    }
    let mut out = networks(view, spec)?;
    out.extend(ingress(view, spec)?);
    Ok(out)
}

/// Whether the service has all it needs, which may be nothing.
pub(super) fn is_settled(view: &View, service: &Service) -> bool {
    let asked = service.spec.endpoint.clone().unwrap_or_default();
    let Ok(networks) = vip_networks(view, &service.spec) else { return false };
    match &service.endpoint {
        None => asked == EndpointSpec::default() && networks.is_empty(),
        Some(endpoint) => {
            endpoint.spec == asked
                && endpoint.virtual_ips.len() == networks.len()
                && endpoint.virtual_ips.iter().zip(&networks).all(|(vip, network)| vip.network_id == network.id)
        }
    }
}

fn endpoint(view: &View, service: &Service) -> Result<Endpoint, String> {
    let ports = port::fill(view, service).ok_or("no free port in 30000-32767")?;
    let mut virtual_ips = Vec::new();
    for network in vip_networks(view, &service.spec)? {
        let held = service.endpoint.iter().flat_map(|e| &e.virtual_ips).find(|v| v.network_id == network.id);
        virtual_ips.push(match held {
            Some(vip) => vip.clone(),
            None => VirtualIp { network_id: network.id.clone(), address: fresh(view, &network)? },
        });
    }
    Ok(Endpoint { spec: service.spec.endpoint.clone().unwrap_or_default(), ports, virtual_ips })
}

/// A free address with its network's prefix length.
pub(super) fn fresh(view: &View, network: &Network) -> Result<Ipv4Net, String> {
    address::Pools::default().fresh(view, network)
}

/// Why a service has no endpoint yet, to be shown on its tasks. Empty if it has one.
pub(super) fn obstacle(view: &View, service: &Service) -> String {
    if is_settled(view, service) {
        return String::new();
    }
    endpoint(view, service).err().unwrap_or_default()
}
