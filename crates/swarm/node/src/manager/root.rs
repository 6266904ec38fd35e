//! Completes a rotation of the swarm's root CA: once every node has a certificate from the new CA, the new CA replaces
//! the old CA.
//!
//! The dispatcher tells the nodes about the new CA. A node that is down delays the rotation until the node returns or
//! is removed.

use std::time::Duration;

use skep_cluster::Result;
use skep_cluster::ca::{finish, issuer_of};
use skep_consensus::Consensus;
use skep_model::Timestamp;
use skep_store::{Batch, Change, Object, ObjectKey, View};

use super::internal;
use crate::boxed;
use crate::clock::now;
use crate::loops::{LeaderLoop, LoopHandle, LoopSpec, MakeLoop};

pub(super) const LOOP: LoopSpec = LoopSpec {
    debounce: Duration::ZERO,
    is_concerned: |event| matches!(event.object, Object::Cluster(..) | Object::Node(..)),
    ..LoopSpec::named("root-rotation")
};

pub(super) fn make(consensus: &Consensus, term: u64) -> MakeLoop {
    let consensus = consensus.clone();
    Box::new(move || Box::new(RootRotation { consensus: consensus.clone(), term }))
}

struct RootRotation {
    consensus: Consensus,
    term: u64,
}

#[boxed]
impl LeaderLoop for RootRotation {
    async fn step(&mut self, view: View, _: &LoopHandle) -> Result<Option<Timestamp>> {
        if let Some(batch) = due(&view)? {
            self.consensus.propose_as_leader(self.term, batch).await.map_err(internal)?;
            tracing::info!("the swarm's root certificate was rotated");
        }
        Ok(None)
    }
}

fn due(view: &View) -> Result<Option<Batch>> {
    let Some(cluster) = view.cluster() else { return Ok(None) };
    let Some(next) = &cluster.root_ca.rotation else { return Ok(None) };
    let issuer = issuer_of(&next.cert_pem)?;
    if view.nodes().any(|node| node.description.tls_issuer_key != issuer.key) {
        return Ok(None);
    }
    let Some((root_ca, tokens)) = finish(&cluster.root_ca)? else { return Ok(None) };
    let at = now();
    let changes = vec![Change::SetRootCa { root_ca, at }, Change::SetJoinTokens(tokens)];
    Ok(Some(Batch::new(at, changes).if_version(ObjectKey::Cluster, cluster.meta.version)))
}
