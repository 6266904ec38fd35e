//! Reads a backup target on behalf of a user. Each call runs a child process, and has a time limit.

use skep_access::{Listing, TargetContent};
use skep_cluster::{NodeError, Result};
use skep_model::backup::{BackupTarget, RecoveryKey, Target};
use skep_model::resource::ONLY;

use super::Node;
use crate::backup::BackupKey;
use crate::boxed;

impl Node {
    /// Proves that this host can write to the target, and prepares an empty one for backups with this key.
    #[boxed]
    pub async fn probe_backup_target(&self, target: Target, key: RecoveryKey) -> Result<TargetContent> {
        self.inner.host().backups.queries.probe(target, &key).await
    }

    /// Lists the snapshots of these volumes in the swarm's target, or all that it has if `names` is empty.
    #[boxed]
    pub async fn backup_catalog(&self, names: Vec<String>) -> Result<Vec<Listing>> {
        let stored = self.view()?.get::<BackupTarget>(ONLY).map(|stored| stored.spec.clone());
        let BackupTarget { target, key, .. } = stored.ok_or_else(|| {
            NodeError::BadRequest("this swarm has no backup target; set one with `skep backup-target set`".to_owned())
        })?;
        self.inner.host().backups.queries.catalog(target, key, names).await
    }

    /// Returns the file and the key for [`Self::swarm_restore`], from this snapshot of a swarm's state or the newest.
    #[boxed]
    pub async fn fetch_swarm_state(
        &self,
        target: Target,
        key: RecoveryKey,
        snapshot: Option<String>,
    ) -> Result<(Vec<u8>, BackupKey)> {
        self.inner.host().backups.queries.fetch_state(target, key, snapshot).await
    }
}
