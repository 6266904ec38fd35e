//! Admits a change of the recovery key, and decides its steps. Only the leader touches the targets' keys, and for one
//! change at a time: two changes at once would delete each other's keys (ADR 0056).

use skep_model::data::backup::{BackupTarget, KeyChangeStep, RecoveryKey, RecoveryKeyChange, TargetSlot};
use skep_model::resource::{ONLY, Resource};
use skep_store::{Change, Format, View};

use super::backup_target::{REHEARSAL, find, volume_in_work};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

fn targets(view: &View) -> Vec<(TargetSlot, &BackupTarget)> {
    let slots = [TargetSlot::First, TargetSlot::Second].into_iter();
    slots.filter_map(|slot| Some((slot, view.backup_target(slot)?.spec))).collect()
}

fn busy_volume(view: &View) -> Option<String> {
    targets(view).into_iter().find_map(|(slot, _)| volume_in_work(view, slot))
}

/// Stores the record. A client that has lost its answer may ask again with the same key, which changes nothing.
pub(crate) fn begin(request: &Request<'_>, key: &RecoveryKey) -> Result<Admitted> {
    let view = request.view;
    let first = find(view, TargetSlot::First)?;
    let refuse = |reason: &str| Err(Denied::BadRequest(reason.to_owned()));
    if view.is_rehearsal() {
        return refuse(REHEARSAL);
    }
    if view.format() < Format::FIFTH {
        return refuse("the key can be changed once all managers run this release: upgrade the swarm first");
    }
    if let Some(last) = view.get::<RecoveryKeyChange>(ONLY).filter(|last| !last.status.has_ended()) {
        return match last.spec.new == *key {
            true => Ok(request.admit(Vec::new())),
            false => Err(Denied::Busy("the recovery key is being changed: try again when that has ended".to_owned())),
        };
    }
    if targets(view).iter().any(|(_, target)| target.key == *key) {
        return refuse("that is the present recovery key");
    }
    if let Some(name) = busy_volume(view) {
        return Err(Denied::Busy(format!("the backup target is in use for {name}: try again when that has ended")));
    }
    let record = Resource::with_status(ONLY, RecoveryKeyChange { new: key.clone() }, KeyChangeStep::AddingNew);
    Ok(request.admit_as("backup-target.change-key", first.target.to_string(), vec![view.put(record)]))
}

/// The work on the targets that the present step needs.
pub struct KeyWork {
    /// Each target with the key that it had before the change.
    pub targets: Vec<BackupTarget>,
    pub new: RecoveryKey,
    pub removes_old: bool,
}

impl KeyWork {
    /// Returns `None` if no change is under way, or if it must wait for a backup, which may create a repository.
    pub fn due(view: &View) -> Option<Self> {
        let record = view.get::<RecoveryKeyChange>(ONLY)?;
        let (new, present) = (record.spec.new.clone(), targets(view).into_iter());
        match record.status {
            KeyChangeStep::AddingNew => {
                let targets = present.map(|(_, target)| target.clone()).collect();
                busy_volume(view).is_none().then_some(Self { targets, new, removes_old: false })
            }
            KeyChangeStep::RemovingOld { old } => {
                // A target that was replaced meanwhile has a key of its own, which must stay.
                let with_old_key = present.filter(|(_, target)| target.key == new).filter_map(|(slot, target)| {
                    let (_, key) = old.iter().find(|(other, _)| *other == slot)?;
                    Some(BackupTarget { key: key.clone(), ..target.clone() })
                });
                Some(Self { targets: with_old_key.collect(), new, removes_old: true })
            }
            KeyChangeStep::Done { .. } | KeyChangeStep::Failed { .. } => None,
        }
    }

    /// Returns the changes that record the work's end. They are empty if it must be done again, because a backup or
    /// another target has come in between. Each of `failures` is a sentence about a target that was not changed.
    pub fn finish(&self, view: &View, mut warnings: Vec<String>, failures: Vec<String>) -> Vec<Change> {
        let Some(record) = view.get::<RecoveryKeyChange>(ONLY).filter(|it| it.spec.new == self.new) else {
            return Vec::new();
        };
        let reaching = |step| vec![view.put(record.with_status(step))];
        if self.removes_old {
            warnings.extend(failures.iter().map(|failure| format!("The old key still opens {failure}.")));
            return reaching(KeyChangeStep::Done { warnings });
        }
        if !failures.is_empty() {
            return reaching(KeyChangeStep::Failed {
                reason: format!("cannot add the key to {}", failures.join("; ")),
            });
        }
        if !Self::due(view).is_some_and(|due| due.targets == self.targets && !due.removes_old) {
            return Vec::new();
        }
        let present = targets(view);
        if present.is_empty() {
            return reaching(KeyChangeStep::Failed { reason: "the backup target was removed".to_owned() });
        }
        let old = present.iter().map(|(slot, target)| (*slot, target.key.clone())).collect();
        let switched = present.iter().map(|(slot, target)| {
            view.put(Resource::new(slot.resource_name(), BackupTarget { key: self.new.clone(), ..(*target).clone() }))
        });
        switched.chain(reaching(KeyChangeStep::RemovingOld { old })).collect()
    }
}
