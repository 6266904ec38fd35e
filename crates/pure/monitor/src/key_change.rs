//! Says what is wrong with the last change of the recovery key. Its client may be long gone.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::backup::{KeyChangeStep, RecoveryKeyChange, TargetSlot};
use skep_model::resource::ONLY;
use skep_store::View;

/// A change takes seconds for each repository, unless it waits for a backup.
const USUAL_TIME: Duration = Duration::from_mins(15);

pub(crate) fn problem(view: &View, now: Timestamp) -> Option<String> {
    view.backup_target(TargetSlot::First)?;
    let record = view.get::<RecoveryKeyChange>(ONLY)?;
    let RecoveryKeyChange { author, requested_at, .. } = record.spec;
    let change = format!("The change of the recovery key by {author}");
    let is_late = now.since(*requested_at) > USUAL_TIME;
    let of_step = match &record.status.step {
        KeyChangeStep::Failed(failure) => Some(format!(
            "{change} has failed: {failure}. The swarm has kept its old key. Run `skep backup target change-key` again."
        )),
        KeyChangeStep::AddingNew if is_late => Some(format!(
            "{change} has not ended, so keep both keys. It waits for the targets and for their backups: see \
             `skep backup status`."
        )),
        KeyChangeStep::RemovingOld if is_late => {
            Some(format!("{change} has not ended. The swarm uses the new key, and is still removing the old one."))
        }
        KeyChangeStep::AddingNew | KeyChangeStep::RemovingOld | KeyChangeStep::Done { .. } => None,
    };
    let sentences = Vec::from_iter(of_step.into_iter().chain(record.status.failed_removals()));
    (!sentences.is_empty()).then(|| sentences.join(" "))
}
