//! Converts a swarm to the newest state format once every host is upgraded (ADR 0024).

use std::time::Duration;

use skep_cluster::Result;
use skep_consensus::Consensus;
use skep_model::Timestamp;
use skep_store::{Batch, Change, Format, View};

use super::internal;
use crate::boxed;
use crate::clock::now;
use crate::loops::{LeaderLoop, LoopHandle, LoopSpec, MakeLoop};

/// Hosts report their formats outside the replicated state, so the leader has no event to wait for.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

pub(super) const LOOP: LoopSpec = LoopSpec { is_concerned: |_| false, ..LoopSpec::named("state-format") };

pub(super) fn make(consensus: &Consensus, term: u64) -> MakeLoop {
    let consensus = consensus.clone();
    Box::new(move || Box::new(FormatUpgrade { consensus: consensus.clone(), term }))
}

/// Has nothing more to do once the swarm has this program's format.
///
/// Only managers must read the new format. The upgrade still waits for the workers, because it ends the way back to the
/// older release, and an upgrade may yet fail on a worker.
struct FormatUpgrade {
    consensus: Consensus,
    term: u64,
}

#[boxed]
impl LeaderLoop for FormatUpgrade {
    async fn step(&mut self, view: View, _: &LoopHandle) -> Result<Option<Timestamp>> {
        if batch_to(&view, self.consensus.own_format()).is_none() {
            return Ok(None);
        }
        let format = self.consensus.read_by_all();
        // A swarm that is being founded gets its format with its first entry.
        let is_founded = view.cluster().is_some();
        if is_founded && let Some(batch) = batch_to(&view, format) {
            self.consensus.propose_as_leader(self.term, batch).await.map_err(internal)?;
            tracing::info!(%format, "converted the swarm's state");
        }
        Ok(Some(now().plus(CHECK_PERIOD)))
    }
}

/// Returns the batch that brings the state to `format`, unless it is there already.
fn batch_to(view: &View, format: Format) -> Option<Batch> {
    if format >= Format::RESOURCES && !view.is_converted() {
        return Some(Batch::new(now(), vec![Change::Migrate]).needing(format));
    }
    (view.format() < format).then(|| Batch::new(now(), Vec::new()).needing(format))
}
