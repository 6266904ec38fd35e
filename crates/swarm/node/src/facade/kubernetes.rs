//! Supplies what a manager needs to serve the Kubernetes API: a TLS certificate, and a feed of every change to the
//! swarm's state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_cluster::ca::Signer;
use skep_cluster::{NodeError, Result};
use skep_store::Recorder;

use super::Node;
use crate::address;

impl Node {
    /// Gives every view of this manager to `recorder`. A repeated call does nothing, unless the manager was restarted.
    pub fn record_views(&self, recorder: &Arc<dyn Recorder>) -> Result<()> {
        self.inner.manager()?.consensus().record_with(recorder);
        Ok(())
    }

    /// Returns a new key and its chain to the swarm's root as PEM, for `names` and this host's addresses.
    pub fn kubernetes_certificate(&self, mut names: BTreeSet<String>, life: Duration) -> Result<String> {
        let view = self.view()?;
        let root = &view.cluster().ok_or(NodeError::NoSwarm)?.root_ca;
        let (_, key) = root.signing();
        if key.is_empty() {
            return Err(NodeError::Certificate("only an external CA has the key of the swarm's root".into()));
        }
        names.extend(address::outward()?.iter().map(ToString::to_string));
        Signer::of(root)?.sign_server("kubernetes", names.into_iter().collect(), life)
    }
}
