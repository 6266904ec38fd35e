//! Tells each host its jobs. It gets the target's credentials only while it has one, and only its jobs' passwords.

use std::collections::BTreeMap;

use skep_model::NodeId;
use skep_model::assignment::AssignmentSet;
use skep_model::backup::{BackupRun, BackupTarget, JobOrder, RunOrder};
use skep_model::resource::ONLY;
use skep_store::View;

pub(super) fn add_orders(view: &View, node: &NodeId, set: &mut AssignmentSet) {
    let Some(stored) = view.get::<BackupTarget>(ONLY) else { return };
    let BackupTarget { target, key, .. } = stored.spec;
    for run in view.all::<BackupRun>().filter(|run| run.status.target_since == stored.meta.created_at) {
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
