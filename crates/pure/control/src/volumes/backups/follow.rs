//! Updates each volume's backup record, which has the schedule and the past results, when the volume's labels or the
//! swarm's backup target change.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::backup::{BackupHistory, BackupTarget, Protection, SWARM_STATE, TargetSlot, USUAL_SCHEDULE};
use skep_model::data::volume::Home;
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::deploys::stack::{DataStep, Stack};
use skep_model::resource::Resource;
use skep_model::schedule::CLOCK_MARGIN;
use skep_model::schedule::Schedule;
use skep_store::Format;

use super::run::Scene;
use crate::plan::Plan;

/// Time for which a failure is shown if no schedule will try again.
const FAILURE_SHOWN: Duration = Duration::from_hours(24);

/// A target means daily backups unless its owner has said otherwise. In release 0.4.0 it meant none.
pub(super) fn give_usual_schedule(plan: &mut Plan) {
    let view = plan.view().clone();
    let Some(stored) = view.backup_target(TargetSlot::First).filter(|_| view.format() >= Format::FIFTH) else { return };
    if stored.spec.schedule.is_none() && !stored.spec.is_schedule_off {
        let target = BackupTarget { schedule: USUAL_SCHEDULE.parse().ok(), ..stored.spec.clone() };
        plan.push(view.put(Resource::new(stored.name, target)));
    }
}

/// Enters the schedules that the policies and the target give, and empties the histories of volumes that are gone.
pub(super) fn follow_policies(scene: &mut Scene<'_>) {
    let (now, usual) = (scene.plan.now(), scene.settings().and_then(|target| target.schedule.clone()));
    let is_stored = scene.view.has_full_backups();
    // Each schedule, and whether its absence is somebody's choice.
    let mut schedules = BTreeMap::from([(SWARM_STATE, (usual.clone(), true))]);
    for volume in scene.records.iter().filter(|_| scene.slot.is_first() || scene.target.is_some()) {
        let is_plain = !volume.spec.labels.contains_key(FOLDER_LABEL);
        let policy = scene.protection(&volume.name).or((is_stored && is_plain).then(Protection::default));
        let policy = policy.filter(|policy| policy.off.is_none() && volume.home().is_some());
        let is_meant = policy.is_none() || !is_stored || !scene.slot.is_first();
        schedules.insert(&volume.name, (policy.and_then(|policy| policy.schedule_with(usual.as_ref())), is_meant));
    }
    for (name, copy) in scene.plain.iter().filter(|_| scene.target.is_some()) {
        schedules.insert(name, (copy.policy.schedule_with(usual.as_ref()), true));
    }
    for (_, history) in scene.histories.iter_mut().filter(|(name, _)| !schedules.contains_key(name.as_str())) {
        *history = BackupHistory::default();
    }
    for (name, (schedule, is_meant)) in schedules {
        let history = scene.histories.edit(name);
        if history.target_since != scene.target_since {
            follow_target(history, scene.target_since);
        }
        let lost_at = history.unscheduled_at.or(history.schedule.as_ref().map(|_| now));
        history.unscheduled_at = lost_at.filter(|_| schedule.is_none() && !is_meant);
        follow_schedule(history, schedule, now);
        // Nobody needs a backup of data that a user has given up.
        if scene.records.get(name).is_some_and(|volume| volume.status.home == Home::Forgotten) {
            (history.failure, history.upkeep_failure) = (None, None);
        }
    }
}

/// A restore, a recovery, an undo, an import or a rename gives a volume other data than its last backup has. A recovery
/// would bring the earlier data back, or find none.
pub(super) fn note_replaced_data(scene: &mut Scene<'_>) {
    let replaced =
        scene.records.iter().filter(|volume| volume.is_getting_other_data() && scene.view.has_full_backups());
    for name in Vec::from_iter(replaced.map(|volume| volume.name.clone())) {
        let is_converted = scene
            .view
            .all::<Stack>()
            .filter_map(|stack| scene.view.coming_revision(stack.name))
            .any(|coming| matches!(&coming.data_step, DataStep::Convert(volumes) if volumes.contains_key(&name)));
        let history = scene.histories.edit(&name);
        history.note_other_data();
        // The earlier version's test says nothing about the new server's files.
        if is_converted {
            history.database_tests.opened = None;
        }
    }
}

/// A new target has none of the earlier snapshots.
fn follow_target(history: &mut BackupHistory, target_since: Timestamp) {
    *history = BackupHistory {
        target_since,
        schedule: history.schedule.take(),
        scheduled_since: history.scheduled_since,
        covered_until: history.covered_until,
        unscheduled_at: history.unscheduled_at,
        ..BackupHistory::default()
    };
}

fn follow_schedule(history: &mut BackupHistory, schedule: Option<Schedule>, now: Timestamp) {
    if history.schedule != schedule || history.covered_until > now.plus(CLOCK_MARGIN) {
        (history.schedule, history.scheduled_since, history.covered_until) = (schedule, now, now);
    }
    if history.schedule.is_none() {
        for failure in [&mut history.failure, &mut history.upkeep_failure] {
            failure.take_if(|failure| failure.at.believed(now).plus(FAILURE_SHOWN) <= now);
        }
    }
}
