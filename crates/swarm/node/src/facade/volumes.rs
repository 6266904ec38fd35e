//! Reads which node holds each volume's data. The read fails while some hosts run a release of skep that is too old to
//! record where volumes are.

use skep_cluster::Result;
use skep_store::View;

use super::Node;
use crate::denial::node_error;

impl Node {
    /// Returns the view, or an error that names the hosts to upgrade if the swarm records no homes yet.
    pub fn view_with_homes(&self) -> Result<View> {
        let view = self.view()?;
        skep_access::check_has_homes(&view).map_err(node_error)?;
        Ok(view)
    }
}
