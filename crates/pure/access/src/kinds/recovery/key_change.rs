//! Admits a change of the recovery key, and decides its steps. Only the leader touches the targets' keys, and for one
//! change at a time: two changes at once would delete each other's keys (ADR 0056).
//!
//! Every change ends by removing all keys but the swarm's, also if it has failed. So it takes over what an earlier
//! change could not remove.

use skep_model::data::backup::{
    BackupHistory, BackupRun, BackupTarget, KeyChangeFailure, KeyChangeStatus, KeyChangeStep, RecoveryKey,
    RecoveryKeyChange, Stage, TargetSlot, subject,
};
use skep_model::resource::{ONLY, Resource};
use skep_model::size::format_bytes;
use skep_store::{Change, Format, View};

use super::backup_target::{REHEARSAL, find, volume_in_work};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

fn targets(view: &View) -> impl Iterator<Item = (TargetSlot, &BackupTarget)> {
    TargetSlot::BOTH.into_iter().filter_map(move |slot| Some((slot, view.backup_target(slot)?.spec)))
}

fn urls(view: &View) -> Vec<String> {
    targets(view).map(|(_, target)| target.target.to_string()).collect()
}

/// A backup may create a repository, an upkeep may remove one, and every job that has begun has the old key.
fn busy_volume(view: &View) -> Option<String> {
    let mut begun = view.all::<BackupRun>().filter(|run| !matches!(run.status.stage, Stage::Waiting | Stage::Ended(_)));
    let of_begun = begun.find_map(|run| run.spec.work.volumes().pop_first().map(str::to_owned));
    of_begun.or_else(|| targets(view).find_map(|(slot, _)| volume_in_work(view, slot)))
}

/// Stores the record. A client that has lost its answer may ask again with the same key, which changes nothing.
pub(crate) fn begin(request: &Request<'_>, key: &RecoveryKey, author: &str) -> Result<Admitted> {
    let view = request.view;
    let first = find(view, TargetSlot::First)?;
    let refuse = |reason: &str| Err(Denied::BadRequest(reason.to_owned()));
    if view.is_rehearsal() {
        return refuse(REHEARSAL);
    }
    if view.format() < Format::FIFTH {
        return refuse("the key can be changed once all hosts run this release: upgrade the swarm first");
    }
    if let Some(last) = view.get::<RecoveryKeyChange>(ONLY) {
        let is_under_way = !last.status.step.has_ended();
        if last.spec.new == *key && (is_under_way || first.key == *key) {
            return Ok(request.admit(Vec::new()).warning([full_upload(view)]));
        }
        if is_under_way {
            return Err(Denied::Busy("the recovery key is being changed: try again when that has ended".to_owned()));
        }
    }
    if targets(view).any(|(_, target)| target.key == *key) {
        return refuse("that is the present recovery key");
    }
    if let Some(name) = busy_volume(view) {
        let name = subject(&name);
        return Err(Denied::Busy(format!("the backup target is in use for {name}: try again when that has ended")));
    }
    let (author, requested_at) = (author.to_owned(), request.facts.now);
    let record = Resource::new(ONLY, RecoveryKeyChange { new: key.clone(), author, requested_at, targets: urls(view) });
    let admitted = request.admit_as("backup-target.change-key", first.target.to_string(), vec![view.put(record)]);
    // An older worker would go on writing to the repositories of the old key.
    let batch = admitted.batch.needing_on_workers(Format::FIFTH);
    Ok(Admitted { batch, ..admitted }.warning([full_upload(view)]))
}

fn full_upload(view: &View) -> String {
    let histories = view.all::<BackupHistory>().filter(|it| TargetSlot::First.volume_of(it.name).is_some());
    let bytes: u64 = histories.filter_map(|it| it.spec.last_good.as_ref()).map(|snapshot| snapshot.bytes).sum();
    format!(
        "The next backup of each volume uploads all its data again, so that the old key opens none of it: about {} in \
         all. The earlier backups keep their room until they expire.",
        format_bytes(bytes)
    )
}

/// The work on the targets that the record needs now.
#[derive(Debug, PartialEq, Eq)]
pub struct KeyWork {
    change: RecoveryKeyChange,
    pub targets: Vec<BackupTarget>,
    /// The key that they get. With `None`, they lose all keys but their present one.
    pub added: Option<RecoveryKey>,
    /// True if this work has failed before, so that it can wait.
    pub is_retry: bool,
}

/// The end of the work on one target: its warnings, or its error.
pub type KeyResult = std::result::Result<Vec<String>, String>;

impl KeyWork {
    /// Returns `None` if there is nothing to do, or if the change must wait for a job.
    pub fn due(view: &View) -> Option<Self> {
        let record = view.get::<RecoveryKeyChange>(ONLY)?;
        let (change, KeyChangeStatus { step, uncleared }) = (record.spec.clone(), record.status);
        let among = |is_meant: &dyn Fn(&String) -> bool| {
            targets(view).map(|(_, it)| it).filter(|it| is_meant(&it.target.to_string())).cloned().collect()
        };
        if *step == KeyChangeStep::AddingNew {
            let (targets, added) = (among(&|url| change.targets.contains(url)), Some(change.new.clone()));
            return busy_volume(view).is_none().then_some(Self { change, targets, added, is_retry: false });
        }
        let targets = among(&|url| uncleared.contains_key(url));
        let is_retry = uncleared.values().all(|error| !error.is_empty());
        (!uncleared.is_empty()).then_some(Self { change, targets, added: None, is_retry })
    }

    /// Returns the changes that record the work's end. `results` has one entry for each target.
    pub fn finish(&self, view: &View, results: Vec<KeyResult>) -> Vec<Change> {
        let Some(record) = view.get::<RecoveryKeyChange>(ONLY).filter(|it| *it.spec == self.change) else {
            return Vec::new();
        };
        let (status, mut changes) = match &self.added {
            Some(new) => match self.after_adding(view, new, results) {
                Some(next) => next,
                None => return Vec::new(),
            },
            None => (self.after_removal(&record.status.step, results), Vec::new()),
        };
        changes.extend((status != *record.status).then(|| view.put(record.with_status(status))));
        changes
    }

    /// Returns the next status, and the changes that give the swarm the new key. Returns `None` if the work must be
    /// done again, because a job or another setting has come in between.
    fn after_adding(
        &self,
        view: &View,
        new: &RecoveryKey,
        results: Vec<KeyResult>,
    ) -> Option<(KeyChangeStatus, Vec<Change>)> {
        let uncleared = self.change.targets.iter().map(|url| (url.clone(), String::new())).collect();
        let failure = match results.into_iter().find_map(KeyResult::err) {
            _ if urls(view) != self.change.targets => Some(KeyChangeFailure::TargetsChanged),
            error => error.map(KeyChangeFailure::NotAdded),
        };
        if let Some(failure) = failure {
            return Some((KeyChangeStatus { step: KeyChangeStep::Failed(failure), uncleared }, Vec::new()));
        }
        if Self::due(view).as_ref() != Some(self) {
            return None;
        }
        let switched = targets(view).map(|(slot, target)| {
            view.put(Resource::new(slot.resource_name(), BackupTarget { key: new.clone(), ..target.clone() }))
        });
        Some((KeyChangeStatus { step: KeyChangeStep::RemovingOld, uncleared }, switched.collect()))
    }

    fn after_removal(&self, step: &KeyChangeStep, results: Vec<KeyResult>) -> KeyChangeStatus {
        let step = match step {
            KeyChangeStep::RemovingOld => {
                KeyChangeStep::Done { warnings: results.iter().flatten().flatten().cloned().collect() }
            }
            ended => ended.clone(),
        };
        let failed = self.targets.iter().zip(results);
        let uncleared = failed.filter_map(|(it, result)| Some((it.target.to_string(), result.err()?))).collect();
        KeyChangeStatus { step, uncleared }
    }
}
