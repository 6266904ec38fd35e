//! Migrates a swarm of state format 1 once every host is upgraded (ADR 0024).

use std::time::Duration;

use skep_consensus::Consensus;
use skep_store::{Batch, Change, Format};

use crate::clock::now;

/// Hosts report their formats outside the replicated state, so the leader has no event to wait for.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Runs while this manager leads, and ends when the swarm is migrated.
///
/// Only managers read resources. The migration still waits for the workers, because it ends the way back to the older
/// release, and an upgrade may yet fail on a worker.
pub(super) async fn run(consensus: Consensus, term: u64) {
    while !consensus.view().is_migrated() {
        // A swarm that is being founded is migrated by its first entry.
        if consensus.view().cluster().is_some() && consensus.read_by_all() >= Format::RESOURCES {
            match consensus.propose_as_leader(term, Batch::new(now(), vec![Change::Migrate])).await {
                Ok(_) => return tracing::info!(format = %Format::RESOURCES, "migrated the swarm's state"),
                Err(error) => tracing::debug!(%error, "cannot migrate the swarm's state yet"),
            }
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}
