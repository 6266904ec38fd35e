//! Writes this manager's copy of the swarm's state as a backup file.

use skep_cluster::{NodeError, Result};
use skep_store::Batch;

use super::Manager;
use crate::backup::{self, BackupKey};
use crate::clock::now;

impl Manager {
    /// Returns the parts of a backup with every write that was acknowledged before the call.
    pub(crate) async fn backup(&self, key: BackupKey) -> Result<impl Iterator<Item = Vec<u8>> + Send + use<>> {
        // An empty write: once this manager has applied it, its view has every write that was acknowledged before.
        self.propose(Batch::new(now(), Vec::new())).await?;
        let view = self.view();
        let sealed = tokio::task::spawn_blocking(move || backup::seal(&view, &key, now()));
        sealed.await.map_err(|error| NodeError::Internal(error.to_string()))?
    }
}
