//! The data that the leader works on while it decides about backups and restores. A [`Run`] is an editable copy of one
//! such operation. A [`Scene`] has the other records that the leader reads or changes.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_access::PlainCopy;
use skep_model::data::backup::{
    BackupRun, BackupTarget, Details, Lineage, Protection, RunStatus, Stage, TargetSlot, Work,
};
use skep_model::id::base36_25;
use skep_model::resource::Resource;
use skep_model::{NodeId, Timestamp};
use skep_store::{Format, View};

use super::histories::Histories;
use crate::ctx::IdSource;
use crate::plan::Plan;
use crate::volumes::record::{Records, is_ready, report};
use crate::volumes::uses::Uses;

/// Time for which a run waits for a host that is down or says nothing. A short outage does not end a long upload.
pub(super) const HOST_AWAITED: Duration = Duration::from_mins(1);
pub(super) const CANCELLED: &str = "it was cancelled";

pub(super) struct Scene<'a> {
    pub(super) view: &'a View,
    pub(super) plan: &'a mut Plan,
    pub(super) uses: &'a Uses,
    pub(super) records: &'a mut Records,
    /// The volumes without a home, by the names of their repositories.
    pub(super) plain: &'a BTreeMap<String, PlainCopy>,
    pub(super) histories: Histories,
    pub(super) ids: &'a mut dyn IdSource,
    pub(super) slot: TargetSlot,
    pub(super) target: Option<&'a BackupTarget>,
    /// Creation time of the target, which tells it from its predecessor. Zero without one.
    pub(super) target_since: Timestamp,
}

pub(super) struct Run {
    pub(super) name: String,
    pub(super) created_at: Timestamp,
    pub(super) spec: BackupRun,
    pub(super) status: RunStatus,
}

impl Scene<'_> {
    /// The first target, whose schedule and retention count for both. `None` if this one is missing.
    pub(super) fn settings(&self) -> Option<&BackupTarget> {
        self.target.and(self.view.backup_target(TargetSlot::First)).map(|stored| stored.spec)
    }

    pub(super) fn may_write(&self) -> bool {
        self.target.is_some() && !self.view.is_passive()
    }

    pub(super) fn protection(&self, name: &str) -> Option<Protection> {
        match self.plain.get(name) {
            Some(copy) => Some(copy.policy.clone()),
            None => crate::volumes::policies::protection(self.view, self.uses, name),
        }
    }

    /// The node that is up and has the data of this repository.
    pub(super) fn holder(&self, name: &str) -> Option<&NodeId> {
        match self.plain.get(name) {
            Some(copy) => Some(&copy.node).filter(|node| is_ready(self.view, node)),
            None => self.records.get(name).filter(|volume| volume.is_at_hand(self.view))?.status.home.node(),
        }
    }

    /// A manager that can take an order.
    pub(super) fn manager(&self) -> Option<NodeId> {
        let mut managers = self.view.nodes().filter(|node| node.manager.is_some()).map(|node| &node.id);
        managers.find(|node| is_ready(self.view, node) && report(self.view, node).is_some()).cloned()
    }
}

/// The thing that `skep backup now --give-up` consents to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GivenUp {
    EarlierSize,
    BrokenSnapshots,
}

impl Run {
    /// Returns the one failure that `--give-up` answers for this volume. It never answers two, because a broken
    /// snapshot may have the only copy of what a shrunken dump lacks.
    pub(super) fn gives_up(&self, scene: &Scene<'_>, name: &str) -> Option<GivenUp> {
        if !self.spec.accepts_smaller || !self.spec.work.volumes().contains(name) {
            return None;
        }
        let history = scene.histories.get(name);
        let has_only_upkeep_failed = history.is_some_and(|it| it.failure.is_none() && it.upkeep_failure.is_some());
        if has_only_upkeep_failed && scene.view.format() >= Format::FOURTH {
            Some(GivenUp::BrokenSnapshots)
        } else {
            Some(GivenUp::EarlierSize)
        }
    }

    /// Makes a run of the leader's own.
    pub(super) fn new(scene: &mut Scene<'_>, work: Work) -> Self {
        let (name, spec) =
            (base36_25(scene.ids.next_id()), BackupRun { slot: scene.slot, ..BackupRun::new(work, false) });
        Self { name, created_at: scene.plan.now(), spec, status: RunStatus::default() }
    }

    /// The stored runs that have not ended, oldest first.
    pub(super) fn unfinished(view: &View) -> Vec<Self> {
        let mut stored = Vec::from_iter(view.all::<BackupRun>().filter(|run| !run.status.stage.has_ended()));
        stored.sort_by_key(|run| run.meta.created_at);
        let runs = stored.into_iter().map(|run| Self {
            name: run.name.to_owned(),
            created_at: run.meta.created_at,
            spec: run.spec.clone(),
            status: run.status.clone(),
        });
        runs.collect()
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.status.stage != Stage::Waiting && !self.status.stage.has_ended()
    }

    pub(super) fn end_if_done(&mut self, now: Timestamp) {
        if self.status.parts.is_empty() {
            self.status.stage = Stage::Ended(now);
        }
    }

    /// Plans the run, if it is new or has changed.
    pub(super) fn write(self, plan: &mut Plan) {
        if plan.view().get::<BackupRun>(&self.name).is_none_or(|stored| *stored.status != self.status) {
            plan.push(plan.view().put(Resource::with_status(&self.name, self.spec, self.status)));
        }
    }
}

/// The details that every snapshot has.
pub(super) fn details(scene: &Scene<'_>, name: &str) -> Details {
    let last_good = scene.histories.get(name).and_then(|history| history.last_good.as_ref());
    let misdated = last_good.filter(|last| last.moment > scene.plan.now() && scene.view.has_full_backups());
    let supersedes = Vec::from_iter(misdated.map(|last| last.id.clone()));
    let Lineage { owner, ancestors } = scene.view.lineage();
    let began_at = scene.view.has_full_backups().then(|| scene.plan.now());
    Details { swarm: owner, began_at, ancestors: ancestors.into_keys().collect(), supersedes, ..Details::default() }
}
