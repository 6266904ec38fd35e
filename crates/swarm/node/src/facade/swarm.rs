//! `docker swarm …`.

use skep_cluster::ca::{RootRequest, new_tokens, new_unlock_key, next_root};
use skep_cluster::{NodeError, Result};
use skep_model::NodeId;
use skep_model::cluster::{Cluster, ClusterSpec};

use skep_store::{Batch, Change, ObjectKey};

use super::Node;
use crate::backup::BackupKey;
use crate::boxed;
use crate::clock::now;
use crate::config::{InitRequest, JoinRequest, RestoreRequest};

/// Secrets that `swarm update` replaces.
#[derive(Clone, Copy, Debug, Default)]
pub struct RotateTokens {
    pub worker: bool,
    pub manager: bool,
    /// The unlock key. Ignored while managers are not locked, because there is none.
    pub unlock_key: bool,
}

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

    /// `root` is a signing root that the user provides. A change of `spec.force_rotate` creates a new one.
    #[boxed]
    pub async fn swarm_update(
        &self,
        version: u64,
        spec: ClusterSpec,
        rotate: RotateTokens,
        root: RootRequest,
    ) -> Result<()> {
        let manager = self.inner.manager()?;
        let view = manager.view();
        let cluster = view.cluster().ok_or(NodeError::NoSwarm)?;
        skep_model::validate::cluster(&spec)?;
        let root_ca = next_root(cluster, &spec, &root, now())?;
        manager.check_signers(&spec, &root_ca).await?;
        // As in swarmkit's `UpdateCluster`, there is a key exactly while managers are locked.
        let unlock_key = match &cluster.unlock_key {
            _ if !spec.auto_lock_managers => None,
            Some(current) if !rotate.unlock_key => Some(current.clone()),
            Some(_) | None => Some(new_unlock_key()),
        };
        let mut changes = vec![Change::SetClusterSpec(Box::new(spec)), Change::SetUnlockKey(unlock_key)];
        if root_ca != cluster.root_ca {
            changes.push(Change::SetRootCa { root_ca, at: now() });
        }
        if rotate.worker || rotate.manager {
            let fresh = new_tokens(&cluster.root_ca.digest)?;
            let mut tokens = cluster.join_tokens.clone();
            if rotate.worker {
                tokens.worker = fresh.worker;
            }
            if rotate.manager {
                tokens.manager = fresh.manager;
            }
            changes.push(Change::SetJoinTokens(tokens));
        }
        let batch = Batch::new(now(), changes).if_version(ObjectKey::Cluster, version);
        manager.propose(batch).await?;
        // Lock this host's keys before the answer. After a failure, the background task retries, as on the other
        // managers.
        manager.lock_keys().await;
        Ok(())
    }

    /// Returns the parts of a backup with every write that was acknowledged before the call.
    #[boxed]
    pub async fn swarm_backup(&self, key: BackupKey) -> Result<Box<dyn Iterator<Item = Vec<u8>> + Send>> {
        let parts: Box<dyn Iterator<Item = Vec<u8>> + Send> = Box::new(self.inner.backup(key).await?);
        Ok(parts)
    }

    /// Makes this host the only manager of the swarm in a backup. If that is refused, nothing changes.
    #[boxed]
    pub async fn swarm_restore(&self, request: RestoreRequest, file: Vec<u8>) -> Result<NodeId> {
        self.inner.restore(request, file).await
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
