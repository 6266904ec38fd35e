//! Two queries that only the leader can answer.
//!
//! The first returns an index of the Raft log that includes every acknowledged write. The second waits until the load
//! balancers and the proxy of every connected host have applied the state at such an index.

use std::time::Duration;

use skep_cluster::{NodeError, Result};
use skep_model::NodeId;
use tokio::sync::watch;

use super::Node;
use crate::boxed;

impl Node {
    /// Returns an index of the log that covers every acknowledged write. Fails unless a quorum confirms that this
    /// manager leads.
    #[boxed]
    pub async fn confirmed_index(&self) -> Result<u64> {
        let view = self.inner.manager()?.consensus().linearizable_view().await;
        Ok(view.map_err(|error| NodeError::Unreachable(error.to_string()))?.index())
    }

    /// Waits until the balancers and the proxy of every connected host follow the state at `index` of the log. Returns
    /// the hosts that have not confirmed that after `patience`. Only the leader knows; other managers fail.
    #[boxed]
    pub async fn await_routes(&self, index: u64, patience: Duration) -> Result<Vec<NodeId>> {
        let no_answer = || NodeError::Unreachable("this manager is not the leader".to_owned());
        let dispatcher = self.inner.manager()?.dispatcher().ok_or_else(no_answer)?;
        let (sender, mut lagging) = watch::channel(None);
        dispatcher.confirm(index, sender).await;
        let none_lags = lagging.wait_for(|hosts| hosts.as_ref().is_some_and(Vec::is_empty));
        let has_leadership_ended = matches!(tokio::time::timeout(patience, none_lags).await, Ok(Err(_)));
        let hosts = lagging.borrow().clone();
        hosts.filter(|_| !has_leadership_ended).ok_or_else(no_answer)
    }
}
