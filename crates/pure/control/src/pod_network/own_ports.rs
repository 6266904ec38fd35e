//! Lets pods on the host's network share a port with their own `LoadBalancer` Service.
//!
//! Given a port on which such pods listen, this module finds the Service that publishes the same port and forwards it
//! to these pods.

use skep_model::Labels;
use skep_model::kubernetes::pod_identity::PodIdentity;
use skep_model::kubernetes::services::ClusterService;
use skep_model::networking::network::HOST;
use skep_model::nodes::node::Node;
use skep_model::services::service::{Protocol, Service};
use skep_store::View;

/// Returns the identity and labels of a workload's pods, if they are on the host's network.
pub(super) fn host_pods(service: &Service) -> Option<(&PodIdentity, &Labels)> {
    let spec = &service.spec;
    let identity: &PodIdentity = spec.task.pod.as_ref()?.identity.as_ref()?;
    let labels = spec.workload.as_ref()?.pod_labels.as_ref().unwrap_or(&identity.labels);
    spec.networks().iter().any(|network| network.target == HOST).then_some((identity, labels))
}

/// A host with release 0.2 would take the port away from its pod.
pub(super) fn is_too_old(node: &Node) -> bool {
    node.description.engine_version.starts_with("0.2.")
}

/// Returns the oldest load balancer that leads this port to the same port of the workload's pods.
pub(super) fn balancer_of<'a>(view: &'a View, workload: &Service, wanted: (Protocol, u16)) -> Option<&'a str> {
    let (identity, labels) = host_pods(workload)?;
    if view.nodes().any(|node| is_too_old(node)) {
        return None;
    }
    let (protocol, number) = wanted;
    let balancers = view.all::<ClusterService>().filter(|stored| {
        let is_in_namespace = stored.name.split('/').next() == Some(identity.namespace.as_str());
        let port = stored.spec.balancer_ports().find(|(published, _)| *published == wanted);
        let target = port.and_then(|(_, port)| port.target.number_in(&identity.ports, protocol));
        is_in_namespace && target == Some(number) && stored.spec.selects(labels)
    });
    balancers.min_by_key(|stored| stored.meta.created_at).map(|stored| stored.name)
}
