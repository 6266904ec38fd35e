//! Autolock (`--autolock`): keeps this manager's keys on disk encrypted with the swarm's current unlock key.

use std::time::Duration;

use skep_cluster::ca::CertificateFiles;
use skep_consensus::{Consensus, Notice};
use skep_store::Object;
use tokio_util::sync::CancellationToken;

/// Delay after a failed write; the disk may have free space by then.
const RETRY: Duration = Duration::from_secs(5);

/// Applies the swarm's current lock to this manager's keys. Returns false if that failed, after logging it.
pub(super) async fn lock(consensus: &Consensus, certificates: &CertificateFiles) -> bool {
    let cluster = consensus.view().cluster().cloned();
    let files = certificates.clone();
    let locked = tokio::task::spawn_blocking(move || match cluster {
        Some(cluster) => files.follow(cluster.unlock_key.as_ref(), cluster.meta.version),
        None => Ok(()),
    });
    match locked.await {
        Ok(Ok(())) => true,
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot lock this manager's keys with the swarm's unlock key");
            false
        }
        Err(_) => false,
    }
}

/// Calls [`lock`] after every change of the cluster object.
pub(super) async fn follow(consensus: Consensus, certificates: CertificateFiles, cancel: CancellationToken) {
    let mut events = consensus.events();
    loop {
        let failed = !lock(&consensus, &certificates).await;
        let retry = async { if failed { tokio::time::sleep(RETRY).await } else { std::future::pending().await } };
        let mut moved = std::pin::pin!(async {
            loop {
                match events.next().await {
                    None => return false,
                    Some(Notice::Resync { .. }) => return true,
                    Some(Notice::Applied { events, .. }) => {
                        if events.iter().any(|event| matches!(event.object, Object::Cluster(..))) {
                            return true;
                        }
                    }
                }
            }
        });
        tokio::select! {
            () = cancel.cancelled() => return,
            () = retry => {}
            moved = moved.as_mut() => if !moved { return },
        }
    }
}
