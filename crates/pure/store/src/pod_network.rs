//! Finds the overlay network that all Kubernetes pods share, and the ports that Kubernetes Services publish on every
//! host.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::kubernetes::policies::NetworkPolicy;
use skep_model::kubernetes::rbac::AccountKey;
use skep_model::kubernetes::services::{ClusterService, POD_NETWORK, service_addresses};
use skep_model::networking::network::Network;
use skep_model::resource::ONLY;
use skep_model::services::service::Protocol;

use crate::view::View;

impl View {
    /// Returns `None` if the API was never switched on: a network of that name is then a user's own.
    pub fn pod_network(&self) -> Option<&Arc<Network>> {
        self.get::<AccountKey>(ONLY)?;
        self.find_network(POD_NETWORK).ok()
    }

    /// The address at which pods reach the API.
    pub fn api_address(&self) -> Option<Ipv4Addr> {
        service_addresses(&self.pod_network()?.spec).next()
    }

    pub fn has_egress_policy(&self, namespace: &str) -> bool {
        self.all::<NetworkPolicy>().any(|stored| stored.spec.namespace == namespace && stored.spec.egress.is_some())
    }

    /// The ports that Services ask for on every host, each with the name of one that does.
    pub fn ports_of_cluster_services(&self) -> BTreeMap<(Protocol, u16), &str> {
        let ports = self.all::<ClusterService>().flat_map(|stored| {
            stored.spec.node_ports().chain(stored.spec.balancer_ports()).map(move |(port, _)| (port, stored.name))
        });
        ports.collect()
    }
}
