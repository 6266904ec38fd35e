//! Builds the orders that tell each host its backup and restore jobs. A host gets the backup target's credentials only
//! while it has a job, and gets only the passwords for its own jobs.

use std::collections::BTreeMap;

use skep_model::NodeId;
use skep_model::data::backup::{BackupRun, BackupTarget, JobOrder, RunOrder};
use skep_model::worker::assignment::AssignmentSet;
use skep_store::View;

pub(super) fn add_orders(view: &View, node: &NodeId, set: &mut AssignmentSet) {
    for run in view.all::<BackupRun>() {
        let stored =
            view.backup_target(run.spec.slot).filter(|stored| stored.meta.created_at == run.status.target_since);
        let Some(BackupTarget { target, key, .. }) = stored.map(|stored| stored.spec) else { continue };
        let parts = run.status.parts.iter().filter(|(_, part)| part.node == *node);
        let jobs = BTreeMap::from_iter(parts.map(|(name, part)| {
            let password = key.restic_password(part.job.repository(name));
            (name.clone(), JobOrder { job: part.job.clone(), password, may_begin: !part.has_begun })
        }));
        if !jobs.is_empty() {
            set.runs.insert(run.name.to_owned(), RunOrder { target: target.clone(), stage: run.status.stage, jobs });
        }
    }
}
