//! Migrates a swarm to the newest state format once every host is upgraded (ADR 0024).

use std::time::Duration;

use skep_consensus::Consensus;
use skep_store::{Batch, Change, Format, View};

use crate::clock::now;

/// Hosts report their formats outside the replicated state, so the leader has no event to wait for.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Runs while this manager leads, and ends when the swarm has this program's format.
///
/// Only managers must read the new format. The migration still waits for the workers, because it ends the way back
/// to the older release, and an upgrade may yet fail on a worker.
pub(super) async fn run(consensus: Consensus, term: u64) {
    let newest = consensus.own_format();
    while batch_to(&consensus.view(), newest).is_some() {
        let format = consensus.read_by_all();
        // A swarm that is being founded is migrated by its first entry.
        let is_founded = consensus.view().cluster().is_some();
        let batch = batch_to(&consensus.view(), format);
        if is_founded && let Some(batch) = batch {
            match consensus.propose_as_leader(term, batch).await {
                Ok(_) => tracing::info!(%format, "migrated the swarm's state"),
                Err(error) => tracing::debug!(%error, "cannot migrate the swarm's state yet"),
            }
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

/// Returns the batch that brings the state to `format`, unless it is there already.
fn batch_to(view: &View, format: Format) -> Option<Batch> {
    if format >= Format::RESOURCES && !view.is_migrated() {
        return Some(Batch::new(now(), vec![Change::Migrate]).needing(format));
    }
    (view.format() < format).then(|| Batch::new(now(), Vec::new()).needing(format))
}
