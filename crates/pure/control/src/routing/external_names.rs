//! Decides where skep's reverse proxy sends the requests for a Kubernetes Service of the type ExternalName.
//!
//! The proxy can connect to its own host and to every Kubernetes namespace. An operator (a user with limited rights)
//! may edit the Services behind an admin's route, and could point such a Service at any of these places. So the proxy
//! uses an external name outside the Service's own namespace only if an admin has set that name.

use skep_model::kubernetes::route_set::{ApprovedName, RouteBackend, service_of_host};
use skep_model::kubernetes::services::ClusterService;
use skep_store::View;

/// Limit of the external names in a row. It also ends circles.
const MAX_HOPS: usize = 8;

/// Returns what an admin must have approved for routes to follow the Service `NAMESPACE/NAME`.
pub fn needed_approval(name: &str, service: &ClusterService) -> Option<ApprovedName> {
    let host = service.external_name.clone()?;
    let stays = service_of_host(&host).is_some_and(|target| target.split('/').next() == name.split('/').next());
    let ports = service.ports.iter().map(|port| (port.name.clone(), port.port)).collect();
    (!stays).then_some(ApprovedName { host, ports })
}

pub fn refusal(name: &str) -> String {
    format!(
        "routes do not follow the external name of {name}, which leaves its namespace: delete that Service, and \
         have an admin create it"
    )
}

/// Returns the backend that the proxy calls, or the reason why it answers 503.
pub fn resolve(view: &View, backend: &RouteBackend) -> Result<RouteBackend, String> {
    let mut backend = backend.clone();
    for _ in 0..=MAX_HOPS {
        let Some(service) = view.get::<ClusterService>(&backend.service) else { return Ok(backend) };
        let Some(host) = &service.spec.external_name else { return Ok(backend) };
        let approved = view.get::<ApprovedName>(service.name).map(|stored| stored.spec);
        if needed_approval(service.name, service.spec).is_some_and(|needed| approved != Some(&needed)) {
            return Err(refusal(service.name));
        }
        let ports = &service.spec.ports;
        if let Some(port) =
            ports.iter().find(|port| port.name == backend.port || (backend.port.is_empty() && ports.len() == 1))
        {
            backend.port = port.port.to_string();
        }
        match service_of_host(host) {
            Some(target) => backend.service = target,
            None if backend.port.parse::<u16>().is_ok() => {
                return Ok(RouteBackend { external_host: Some(host.clone()), ..backend });
            }
            None => return Err(format!("the Service {} has no port {:?}: give a number", service.name, backend.port)),
        }
    }
    Err(format!("more than {MAX_HOPS} external names follow each other at {}: name the last Service", backend.service))
}
