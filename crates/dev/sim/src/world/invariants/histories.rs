//! Invariant: the backup target really has the snapshot that the swarm records as a volume's last good backup.
//!
//! When old snapshots are removed, the volumes of a task keep at least one set of snapshots from the same moment. So
//! those volumes can be restored together.

use std::collections::BTreeSet;

use skep_model::data::backup::{BackupHistory, BackupTarget, Snapshot, Target};
use skep_model::resource::ONLY;
use skep_store::View;

use super::{Holds, Invariant};
use crate::world::volumes::{CopyEvent, Targets};

#[derive(Default)]
pub(crate) struct Histories {
    /// The sets of volumes that have counted as saved at one moment, with their target.
    saved_together: BTreeSet<(String, BTreeSet<String>)>,
}

fn with_group_members(name: &str, snapshot: &Snapshot) -> BTreeSet<String> {
    snapshot.details.companions.iter().cloned().chain([name.to_owned()]).collect()
}

fn have_a_common_moment(targets: &Targets, target: &Target, names: &BTreeSet<String>) -> bool {
    let moments = |name: &String| targets.snapshots(target, name).iter().map(|saved| saved.snapshot.moment);
    let mut candidates = names.first().into_iter().flat_map(moments);
    candidates.any(|moment| names.iter().all(|name| moments(name).any(|own| own == moment)))
}

impl Histories {
    fn check(&mut self, view: &View, targets: &Targets) -> Holds {
        let Some(stored) = view.get::<BackupTarget>(ONLY) else { return Ok(()) };
        let target = &stored.spec.target;
        let place = target.to_string();
        let last_good = |name: &str| {
            let history = view
                .get::<BackupHistory>(name)
                .filter(|history| history.spec.target_since == stored.meta.created_at)?;
            history.spec.last_good.as_ref()
        };
        let mut wanted = BTreeSet::new();
        for name in view.all::<BackupHistory>().map(|history| history.name) {
            let Some(snapshot) = last_good(name) else { continue };
            if targets.find(target, name, &snapshot.id).is_none() {
                return Err(format!("the last good backup of {name} is {}, which {place} does not have", snapshot.id));
            }
            let names = with_group_members(name, snapshot);
            if names.iter().all(|other| last_good(other).is_some_and(|own| own.moment == snapshot.moment)) {
                self.saved_together.insert((place.clone(), names.clone()));
            }
            wanted.insert((place.clone(), names));
        }
        // Volumes that have been saved apart since are no longer needed together.
        let is_current = |names: &BTreeSet<String>| {
            names.iter().all(|name| last_good(name).is_some_and(|own| with_group_members(name, own) == *names))
        };
        self.saved_together.retain(|together| wanted.contains(together) && is_current(&together.1));
        match self.saved_together.iter().find(|(_, names)| !have_a_common_moment(targets, target, names)) {
            Some((_, names)) => Err(format!("retention has removed the last moment that all of {names:?} have")),
            None => Ok(()),
        }
    }
}

impl Invariant for Histories {
    fn copies(&mut self, event: &CopyEvent<'_>) -> Holds {
        let CopyEvent::State { view, targets } = event else { return Ok(()) };
        self.check(view, targets)
    }
}
