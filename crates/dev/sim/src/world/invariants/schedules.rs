//! Invariant: each due time of a backup schedule gets one run, whichever manager leads. After the faults end, every run
//! ends, and every schedule makes a good backup again.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::data::backup::policy::{HOOK_LABEL, SCHEDULE_LABEL};
use skep_model::data::backup::{BackupHistory, BackupRun, BackupTarget, SWARM_STATE, Work};
use skep_model::data::volume::{Home, HostVolumes, Volume};
use skep_model::nodes::node::NodeState;
use skep_model::resource::ONLY;
use skep_model::services::service::Service;
use skep_store::View;

use super::{Holds, Invariant, Settled};
use crate::world::care::PERIOD;
use crate::world::storage::MOST_SLOTS;
use crate::world::volumes::{CopyEvent, local_volumes};

#[derive(Default)]
pub(crate) struct Schedules {
    /// Names of the scheduled runs so far.
    runs: BTreeSet<String>,
    /// The volumes that have had a run, by the number of the period.
    covered: BTreeMap<i64, BTreeSet<String>>,
    /// The lowest id that a snapshot from after the faults can have.
    first_calm_id: String,
}

impl Schedules {
    /// A volume that has had its run may come again with others of its stack, so a run needs one volume that is due.
    /// The extra run after a restore belongs to no due time.
    fn follow(&mut self, view: &View) -> Holds {
        for run in view.all::<BackupRun>().filter(|run| !run.spec.is_requested && !run.spec.is_extra) {
            let Work::Backup(names) = &run.spec.work else { continue };
            if self.runs.insert(run.name.to_owned()) {
                let period = run.meta.created_at.0 / 1_000_000_000 / PERIOD.as_secs().cast_signed();
                let covered = self.covered.entry(period).or_default();
                if names.is_subset(covered) {
                    return Err(format!("{names:?} get a second run for one due time"));
                }
                covered.extend(names.iter().cloned());
            }
        }
        Ok(())
    }
}

impl Invariant for Schedules {
    fn copies(&mut self, event: &CopyEvent<'_>) -> Holds {
        if let CopyEvent::Calm { first_id } = event {
            self.first_calm_id.clone_from(first_id);
        }
        let CopyEvent::State { view, .. } = event else { return Ok(()) };
        self.follow(view)
    }

    fn settled(&mut self, world: &Settled) -> Holds {
        let Some((_, view)) = world.managers.first() else { return Ok(()) };
        if let Some(run) = view.all::<BackupRun>().find(|run| !run.status.stage.has_ended()) {
            return Err(format!("a run has not ended: {:?}, {:?}", run.spec, run.status));
        }
        for name in scheduled(view) {
            let history = view.get::<BackupHistory>(&name).map(|history| history.spec);
            let last_good = history.and_then(|history| history.last_good.as_ref());
            if last_good.is_none_or(|snapshot| snapshot.id < self.first_calm_id) {
                return Err(format!("{name} has had no good backup since the faults ended: {history:?}"));
            }
        }
        Ok(())
    }
}

/// Returns the volumes that have a schedule and nothing in its way, without asking the product. A hook needs a task.
fn scheduled(view: &View) -> BTreeSet<String> {
    let Some(target) = view.get::<BackupTarget>(ONLY) else { return BTreeSet::new() };
    let is_for_all = target.spec.schedule.is_some();
    let has = |service: &Service, label: &str| service.spec.labels.contains_key(label);
    let wanting = view.services().filter(|service| is_for_all || has(service, SCHEDULE_LABEL));
    let mut names: BTreeSet<String> = wanting.flat_map(|service| volumes_of(view, service)).collect();
    for service in view.services().filter(|service| has(service, HOOK_LABEL)) {
        // Its hook also counts while it has no replica, and another service uses the volume.
        let hooked = (1..=MOST_SLOTS).flat_map(|slot| local_volumes(&service.spec.task.container, Some(slot)));
        names = &names - &hooked.collect();
    }
    names.retain(|name| is_at_home(view, name));
    names.extend(is_for_all.then(|| SWARM_STATE.to_owned()));
    names
}

/// Returns the volumes of the service's template, in the slots that it has.
fn volumes_of(view: &View, service: &Service) -> BTreeSet<String> {
    let slots = view.tasks_of_service(&service.id).filter(|task| task.is_wanted()).filter_map(|task| task.slot);
    slots.flat_map(|slot| local_volumes(&service.spec.task.container, Some(slot))).collect()
}

pub(super) fn is_at_home(view: &View, name: &str) -> bool {
    let Some(volume) = view.get::<Volume>(name) else { return false };
    let Home::Node { node, epoch, .. } = &volume.status.home else { return false };
    let is_up = view.node(node).is_some_and(|node| node.status.state == NodeState::Ready);
    let report = view.get::<HostVolumes>(node.as_str());
    is_up && report.is_some_and(|report| report.spec.has(name, &volume.spec.marker(*epoch)))
}
