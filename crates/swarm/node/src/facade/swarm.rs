//! The node's operations behind the `docker swarm …` commands, such as init, join and unlock.

use skep_cluster::{NodeError, Result};
use skep_model::NodeId;
use skep_model::data::backup::TargetSlot;
use skep_model::nodes::cluster::Cluster;

use super::Node;
use crate::backup::BackupKey;
use crate::boxed;
use crate::config::{InitRequest, JoinRequest, RestoreRequest};

impl Node {
    /// Makes this host the first manager of a new swarm.
    #[boxed]
    pub async fn swarm_init(&self, request: InitRequest) -> Result<NodeId> {
        self.inner.init(request).await
    }

    /// Joins the swarm that the token belongs to, in the token's role.
    #[boxed]
    pub async fn swarm_join(&self, request: JoinRequest) -> Result<()> {
        self.inner.join(request).await
    }

    #[boxed]
    pub async fn swarm_leave(&self, force: bool) -> Result<()> {
        self.inner.leave(force).await
    }

    /// Returns the cluster object, including join tokens.
    pub fn swarm_inspect(&self) -> Result<Cluster> {
        self.view()?.cluster().map(|c| (**c).clone()).ok_or(NodeError::NoSwarm)
    }

    /// Returns the parts of a backup with every write that was acknowledged before the call.
    #[boxed]
    pub async fn swarm_backup(&self, key: BackupKey) -> Result<Box<dyn Iterator<Item = Vec<u8>> + Send>> {
        let parts: Box<dyn Iterator<Item = Vec<u8>> + Send> = Box::new(self.inner.manager()?.backup(key).await?);
        Ok(parts)
    }

    /// Makes this host the only manager of the swarm in a backup. If that is refused, nothing changes.
    #[boxed]
    pub async fn swarm_restore(&self, mut request: RestoreRequest, file: Vec<u8>) -> Result<NodeId> {
        // A manager that goes back to its own export has the key.
        if let Some(view) = self.view().ok().filter(|_| request.key.recovery_key.is_empty())
            && let Some(target) = view.backup_target(TargetSlot::First)
        {
            target.spec.key.printable().expose().clone_into(&mut request.key.recovery_key);
        }
        Ok(self.inner.restore(request, file, None).await?.0)
    }

    /// Returns `SWMKEY-1-…`, or an empty string while managers are not locked.
    pub fn swarm_unlock_key(&self) -> Result<String> {
        Ok(self.swarm_inspect()?.unlock_key.map(|key| key.0).unwrap_or_default())
    }

    /// Unlocks this manager's keys and resumes its part in the swarm. A wrong key changes nothing.
    #[boxed]
    pub async fn swarm_unlock(&self, key: &str) -> Result<()> {
        self.inner.unlock(key).await
    }
}
