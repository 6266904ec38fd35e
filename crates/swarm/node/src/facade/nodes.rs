//! Reads the swarm's nodes.

use skep_cluster::Result;
use skep_model::nodes::node::Node as NodeObject;

use super::Node;

impl Node {
    pub fn node_list(&self) -> Result<Vec<NodeObject>> {
        Ok(self.view()?.nodes().map(|n| (**n).clone()).collect())
    }

    /// `reference` is an id, a hostname or an unambiguous prefix of an id; `self` is this node.
    pub fn node_inspect(&self, reference: &str) -> Result<NodeObject> {
        let view = self.view()?;
        let own;
        let reference = if reference == "self" {
            own = self.inner.manager()?.node_id().to_string();
            own.as_str()
        } else {
            reference
        };
        Ok((**view.find_node(reference)?).clone())
    }
}
