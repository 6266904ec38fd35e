//! Watches the backups and restores in the replicated log, and writes their progress to the run's trace.

use skep_model::data::backup::{BackupRun, Stage as RunStage, Work};
use skep_store::View;

use super::target::snapshot_id;
use super::{CopyEvent, Stage};
use crate::node_ids::host_of;
use crate::trace::Detail;
use crate::world::World;

impl World {
    pub(super) fn follow_runs(&mut self, view: &View) {
        for run in view.all::<BackupRun>() {
            let stage = run.status.stage;
            if self.volumes.stages.get(run.name) == Some(&stage) {
                continue;
            }
            self.volumes.stages.insert(run.name.to_owned(), stage);
            let (detail, kind) = match run.spec.work {
                Work::Backup(_) => (Detail::Story, "backup"),
                Work::Restore { .. } | Work::RestorePath { .. } | Work::RestoreImages(_) => (Detail::Story, "restore"),
                Work::Upkeep(_) | Work::DatabaseTest(_) | Work::SaveSetAside(_) => (Detail::Step, "upkeep"),
            };
            let subject = format!("the {kind} of {}", Vec::from_iter(run.spec.work.volumes()).join(", "));
            self.tell(Detail::Step, format!("run {}, {subject}: {:?}", run.name, run.status));
            match (stage, run.status.failures.first_key_value()) {
                (RunStage::Preparing, _) => self.tell(detail, format!("{subject} begins")),
                (RunStage::Ended(_), None) => self.tell(detail, format!("{subject} succeeds")),
                (RunStage::Ended(_), Some((name, reason))) => {
                    self.tell(detail, format!("{subject} fails for {name}: {reason}"));
                }
                (RunStage::Thawing(_), _) => {
                    if let Some(part) = run.status.parts.values().find(|part| part.job.pauses()) {
                        self.job_reaches(Stage::Thawing, host_of(&part.node), run.name);
                    }
                }
                (RunStage::Waiting | RunStage::Freezing(_), _) => {}
            }
        }
    }

    /// Shows the invariants the newest view, with the targets as they are now.
    pub(super) fn show_state(&mut self) {
        let Some(view) = &self.volumes.records.view else { return };
        let holds = self.watch.copies(&CopyEvent::State { view, targets: &self.volumes.targets });
        self.check(holds);
    }

    /// Brings the targets back, because the faults end.
    pub(crate) fn calm_backups(&mut self) {
        self.volumes.targets.are_down = false;
        self.show(&CopyEvent::Calm { first_id: snapshot_id(self.volumes.serial) });
    }
}
