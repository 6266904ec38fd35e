//! Updates the swarm's spec, and rotates the swarm's root CA, join tokens and unlock key.

use skep_model::deploys::validate;
use skep_model::nodes::cluster::ClusterSpec;
use skep_store::{Change, ObjectKey};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::intent::{RotateTokens, SigningRoot};
use crate::request::Request;

pub(crate) fn update(
    request: &Request<'_>,
    version: u64,
    spec: &ClusterSpec,
    rotate: RotateTokens,
    root: &SigningRoot,
) -> Result<Admitted> {
    let cluster = request.view.cluster().ok_or(Denied::NoSwarm)?;
    validate::cluster(spec)?;
    let spec = Box::new(spec.clone());
    let Some(fresh) = &request.facts.swarm_keys else {
        return Err(Denied::Lacks(FactRequest::MakeSwarmKeys { spec, root: root.clone() }));
    };
    // There is a key exactly while managers are locked, as in swarmkit's `UpdateCluster`.
    let unlock_key = match &cluster.unlock_key {
        _ if !spec.auto_lock_managers => None,
        Some(current) if !rotate.unlock_key => Some(current.clone()),
        Some(_) | None => Some(fresh.unlock_key.clone()),
    };
    let mut changes = vec![Change::SetClusterSpec(spec), Change::SetUnlockKey(unlock_key)];
    if fresh.root_ca != cluster.root_ca {
        changes.push(Change::SetRootCa { root_ca: fresh.root_ca.clone(), at: request.facts.now });
    }
    if rotate.worker || rotate.manager {
        let mut tokens = cluster.join_tokens.clone();
        if rotate.worker {
            tokens.worker.clone_from(&fresh.join_tokens.worker);
        }
        if rotate.manager {
            tokens.manager.clone_from(&fresh.join_tokens.manager);
        }
        changes.push(Change::SetJoinTokens(tokens));
    }
    request.admit_update(ObjectKey::Cluster, version, changes)
}
