//! Resolves the selectors of Kubernetes Services and network policies to the addresses of pods. The results are sent to
//! the hosts, and shown by the Kubernetes API.

mod firewalls;
mod listed;
mod own_ports;
mod pods;
mod services;
mod sources;
mod variables;

use std::sync::Arc;

use skep_model::NodeId;
use skep_model::admin::settings::Settings;
use skep_model::kubernetes::Document;
use skep_model::kubernetes::policies::NetworkPolicy;
use skep_model::kubernetes::services::{ClusterService, FixedBackends, ServiceBackend};
use skep_model::services::task::Task;
use skep_model::worker::assignment::AssignmentSet;
use skep_store::{Event, Object, View};

pub use self::listed::{Listed, pod_at};
pub use self::services::{Services, holders_of_ports, namespace_of_stack};
pub(crate) use self::variables::service_variables;

/// Completes a node's assignments, which have its networks.
pub(crate) fn assign(view: &View, node_id: &NodeId, set: &mut AssignmentSet) {
    let Some(network) = view.pod_network() else { return };
    let has_network = set.networks.contains_key(&network.id);
    let services = Services::of(view);
    let needed = services.0.iter().filter(|(_, service)| has_network || service.spec.is_published());
    set.cluster_services = needed.map(|(name, service)| (name.clone(), service.clone())).collect();
    if !has_network && let Some(subnet) = network.spec.subnet {
        // This host does not know the pods' subnet, and would take such a backend for a machine outside the swarm.
        let is_stray = |backend: &ServiceBackend| backend.task.is_none() && subnet.contains(&backend.address);
        for service in set.cluster_services.values_mut().filter(|service| service.backends.iter().any(is_stray)) {
            Arc::make_mut(service).backends.retain(|backend| !is_stray(backend));
        }
    }
    set.firewalls = firewalls::of_node(view, node_id);
}

/// Whether the event concerns all hosts, beyond what it does to a task's endpoint.
pub(crate) fn depends_on(event: &Event) -> bool {
    match &event.object {
        Object::Task(Some(old), Some(new)) if new.identity().is_some() => {
            // A pod on the host's network has no endpoint.
            let shown =
                |task: &Task| (task.networks.len(), task.desired_state, task.networks.is_empty() && task.can_serve());
            shown(old) != shown(new)
        }
        Object::Service(Some(old), Some(new)) => own_ports::host_pods(old) != own_ports::host_pods(new),
        Object::Node(Some(old), Some(new)) => own_ports::is_too_old(old) != own_ports::is_too_old(new),
        _ if event.is_about::<Document>() => event.name().starts_with("namespaces/"),
        _ => {
            let is_of_services = event.is_about::<ClusterService>() || event.is_about::<FixedBackends>();
            is_of_services || event.is_about::<NetworkPolicy>() || event.is_about::<Settings>()
        }
    }
}
