//! Reads the swarm's networks: overlays, and networks that each node makes for itself.

use skep_cluster::{NodeError, Result};
use skep_model::networking::network::Network;

use super::Node;

impl Node {
    /// Lists all networks of the swarm; on a worker, those of its tasks and containers.
    pub fn network_list(&self) -> Result<Vec<Network>> {
        match self.view() {
            Err(NodeError::NotManager) => Ok(self.networks_here()),
            view => Ok(view?.networks().map(|n| (**n).clone()).collect()),
        }
    }

    /// Finds a network of [`Node::network_list`] by full id, then by name, then by an unambiguous prefix of the id.
    pub fn network_inspect(&self, reference: &str) -> Result<Network> {
        match self.view() {
            Err(NodeError::NotManager) => {
                let networks = self.networks_here();
                let exact = |n: &&Network| n.id.as_str() == reference || n.spec.name == reference;
                let found = networks.iter().find(exact);
                found.cloned().ok_or_else(|| NodeError::NotFound { object: "network", name: reference.to_owned() })
            }
            view => Ok((**view?.find_network(reference)?).clone()),
        }
    }

    fn networks_here(&self) -> Vec<Network> {
        let assignments = self.inner.member().and_then(|member| member.assignments().borrow().clone());
        assignments.iter().flat_map(|assignments| assignments.set.networks.values().cloned()).collect()
    }
}
