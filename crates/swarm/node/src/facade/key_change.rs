//! The leader's loop that carries out a change of the recovery key. [`KeyWork`] decides the steps.

use skep_access::KeyWork;
use skep_cluster::Result;
use skep_model::Timestamp;
use skep_model::data::backup::{BackupRun, BackupTarget, RecoveryKeyChange};
use skep_store::View;

use super::Node;
use crate::boxed;
use crate::loops::{LeaderLoop, LoopHandle, LoopSpec};

const LOOP: LoopSpec = LoopSpec {
    debounce: std::time::Duration::ZERO,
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
        loops.drive(LOOP, Box::new(move || Box::new(KeyChanger(self.clone())))).await;
    }
}

struct KeyChanger(Node);

#[boxed]
impl LeaderLoop for KeyChanger {
    async fn step(&mut self, view: View, _: &LoopHandle) -> Result<Option<Timestamp>> {
        let (Self(node), Some(work)) = (self, KeyWork::due(&view)) else { return Ok(None) };
        let (mut warnings, mut failures) = (Vec::new(), Vec::new());
        for target in &work.targets {
            match node.inner.host().backups.queries.change_key(target, &work.new, work.removes_old).await {
                Ok(problems) => warnings.extend(problems),
                Err(error) => failures.push(format!("{}: {error}", target.target)),
            }
        }
        let changes = work.finish(&node.view()?, warnings, failures);
        if !changes.is_empty() {
            node.write_statuses(changes).await?;
        }
        Ok(None)
    }
}
