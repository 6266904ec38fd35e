//! Completes a rotation of the root certificate: once every node has a certificate of the new root, that root replaces
//! the old one.
//!
//! The dispatcher tells the nodes. A node that is down delays the rotation until it returns or is removed.

use std::time::Duration;

use skep_cluster::Result;
use skep_cluster::ca::{finish, issuer_of};
use skep_consensus::Consensus;
use skep_store::{Batch, Change, ObjectKey, View};
use tokio_util::sync::CancellationToken;

use crate::clock::now;

/// Check interval during a rotation. That of swarmkit's reconciler is three seconds.
const PERIOD: Duration = Duration::from_secs(1);

pub(super) async fn run(consensus: Consensus, term: u64, cancel: CancellationToken) {
    let mut events = consensus.events();
    loop {
        match due(&consensus.view()) {
            Ok(None) => {}
            Ok(Some(batch)) => match consensus.propose_as_leader(term, batch).await {
                Ok(_) => tracing::info!("the swarm's root certificate was rotated"),
                // The state has changed in the meantime. The next round tries again.
                Err(error) => tracing::debug!(%error, "cannot end the rotation of the root yet"),
            },
            Err(error) => tracing::error!(%error, "cannot end the rotation of the root"),
        }
        let rotates = consensus.view().cluster().is_some_and(|cluster| cluster.root_ca.rotation.is_some());
        tokio::select! {
            () = cancel.cancelled() => return,
            () = tokio::time::sleep(PERIOD), if rotates => {}
            notice = events.next() => if notice.is_none() { return },
        }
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
