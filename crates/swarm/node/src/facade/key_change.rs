//! The leader's loop that carries out a change of the recovery key. [`KeyWork`] decides the steps.

use std::time::Duration;

use skep_access::KeyWork;
use skep_cluster::Result;
use skep_model::Timestamp;
use skep_model::data::backup::{BackupRun, BackupTarget, RecoveryKeyChange};
use skep_store::View;

use super::Node;
use crate::boxed;
use crate::clock::now;
use crate::loops::{LeaderLoop, LoopHandle, LoopSpec};

const RETRY_PAUSE: Duration = Duration::from_mins(1);

const LOOP: LoopSpec = LoopSpec {
    debounce: Duration::ZERO,
    is_concerned: |event| {
        event.is_about::<RecoveryKeyChange>() || event.is_about::<BackupRun>() || event.is_about::<BackupTarget>()
    },
    ..LoopSpec::outward("recovery-key")
};

impl Node {
    /// Never returns.
    #[boxed]
    pub async fn change_recovery_keys(self) {
        let loops = self.loops().clone();
        loops
            .drive(LOOP, Box::new(move || Box::new(KeyChanger { node: self.clone(), retry_at: Timestamp::ZERO })))
            .await;
    }
}

struct KeyChanger {
    node: Node,
    /// A removal that has failed rests until then.
    retry_at: Timestamp,
}

#[boxed]
impl LeaderLoop for KeyChanger {
    async fn step(&mut self, view: View, _: &LoopHandle) -> Result<Option<Timestamp>> {
        let Some(work) = KeyWork::due(&view) else { return Ok(None) };
        if work.is_retry && now() < self.retry_at {
            return Ok(Some(self.retry_at));
        }
        let mut results = Vec::new();
        for target in &work.targets {
            let result = self.node.inner.host().backups.queries.change_key(target, work.added.as_ref()).await;
            results.push(result.map_err(|error| error.to_string()));
        }
        self.retry_at = now().plus(RETRY_PAUSE);
        let changes = work.finish(&self.node.view()?, results);
        if !changes.is_empty() {
            self.node.write_statuses(changes).await?;
        }
        Ok(Some(self.retry_at))
    }
}
