//! Builds the orders that tell each host its backup and restore jobs. A host gets the backup target's credentials only
//! while it has a job, and gets only the passwords for its own jobs.

use std::collections::BTreeMap;

use skep_model::NodeId;
use skep_model::data::backup::{
    BackupRun, Credential, JobOrder, JobResult, LOCAL_PASSWORD, ReleaseBackup, RunOrder, Snapshot, Target,
};
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::{Phase, Stack};
use skep_model::worker::assignment::AssignmentSet;
use skep_store::View;

pub(super) fn add_orders(view: &View, node: &NodeId, set: &mut AssignmentSet) {
    for run in view.all::<BackupRun>() {
        let stored =
            view.backup_target(run.spec.slot).filter(|stored| stored.meta.created_at == run.status.target_since);
        let target = stored.map(|stored| stored.spec).filter(|_| !run.spec.is_local);
        if target.is_none() && !run.spec.is_local {
            continue;
        }
        let parts = run.status.parts.iter().filter(|(_, part)| part.node == *node);
        let jobs = BTreeMap::from_iter(parts.map(|(name, part)| {
            let password = target.map_or_else(
                || Credential::new(LOCAL_PASSWORD),
                |it| it.key.restic_password(part.job.repository(name)),
            );
            (name.clone(), JobOrder { job: part.job.clone(), password, may_begin: !part.has_begun })
        }));
        if !jobs.is_empty() {
            let target = target.map_or_else(|| Target::Folder(String::new()), |it| it.target.clone());
            set.runs.insert(
                run.name.to_owned(),
                RunOrder { target, is_local: run.spec.is_local, stage: run.status.stage, jobs },
            );
        }
    }
}

/// Lists the local snapshots that the node keeps: those that a rollback can return to, and those that a deploy has just
/// taken. They go with their volume's record.
pub(super) fn add_kept_snapshots(view: &View, node: &NodeId, set: &mut AssignmentSet) {
    let mut keep = |name: &String, snapshot: &Snapshot| {
        if view.get::<Volume>(name).is_some() {
            let kept = set.snapshots.entry(name.clone()).or_default();
            kept.owner = snapshot.details.owner();
            kept.ids.insert(snapshot.id.clone());
        }
    };
    for release in view.all::<ReleaseBackup>().map(|stored| stored.spec) {
        let own = release.snapshots.iter().filter(|(name, _)| release.nodes.get(*name) == Some(node));
        own.for_each(|(name, snapshot)| keep(name, snapshot));
    }
    let is_awaited = |run: &str| {
        let mut rollouts = view.all::<Stack>().filter_map(|stack| stack.status.rollout.as_ref());
        rollouts.any(|rollout| matches!(&rollout.phase, Phase::BackingUp(own) if own == run))
    };
    for run in view.all::<BackupRun>().filter(|run| run.spec.is_local && is_awaited(run.name)) {
        for (name, result) in &run.status.results {
            if let JobResult::Saved { snapshot, .. } = result {
                keep(name, snapshot);
            }
        }
    }
}
