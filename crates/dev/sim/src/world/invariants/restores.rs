//! Invariant: a restore from a backup replaces all of its volumes or none, and only once. Tasks that start afterwards
//! find exactly the backup's data. The replaced data is kept for a day.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::TaskId;
use skep_model::data::backup::{BackupRun, Work};
use skep_store::View;

use super::{Holds, Invariant};
use crate::world::volumes::{CopyEvent, DataEvent, Restored, Writes};

#[derive(Default)]
pub(crate) struct Restores {
    /// The copies that have become the data, by the run's name and then by the volume's.
    swapped: BTreeMap<String, BTreeMap<String, Restored>>,
    promises: BTreeMap<String, Promise>,
    /// Folders that were replaced less than a day ago.
    kept: BTreeSet<u64>,
}

struct Promise {
    snapshot: Writes,
    /// Number of the last write before the restore.
    serial: u64,
    /// Tasks that got their node before the restore.
    excused: BTreeSet<TaskId>,
}

impl Restores {
    fn check_runs(&self, view: &View) -> Holds {
        for run in view.all::<BackupRun>() {
            let Work::Restore { volumes, .. } = &run.spec.work else { continue };
            let has_succeeded = run.status.stage.has_ended() && run.status.failures.is_empty();
            let swapped = self.swapped.get(run.name);
            for (name, source) in volumes {
                match swapped.and_then(|swapped| swapped.get(name)) {
                    None if has_succeeded => return Err(format!("a restore has succeeded without replacing {name}")),
                    None if swapped.is_some() => {
                        return Err(format!("a restore replaces other volumes, but not {name}"));
                    }
                    Some(copy) if copy.snapshot != source.snapshot.id => {
                        return Err(format!("{name} gets the snapshot {}, not {}", copy.snapshot, source.snapshot.id));
                    }
                    Some(_) | None => {}
                }
            }
        }
        Ok(())
    }
}

impl Invariant for Restores {
    fn copies(&mut self, event: &CopyEvent<'_>) -> Holds {
        if let CopyEvent::Restored { name, copy, folder, serial, earlier, replaced } = *event {
            if self.swapped.entry(copy.run.clone()).or_default().insert(name.to_owned(), copy.clone()).is_some() {
                return Err(format!("one run restores {name} twice"));
            }
            let promise = Promise { snapshot: folder.writes.clone(), serial, excused: earlier.clone() };
            self.promises.insert(name.to_owned(), promise);
            self.kept.extend(replaced);
        } else if let CopyEvent::NextDay = event {
            self.kept.clear();
        } else if let CopyEvent::State { view, .. } = event {
            self.check_runs(view)?;
        }
        Ok(())
    }

    fn data(&mut self, event: &DataEvent<'_>) -> Holds {
        match *event {
            DataEvent::Written { name, writer, folder, .. } => {
                let Some(promise) = self.promises.get(name) else { return Ok(()) };
                let is_bound = writer.needs_the_data && !promise.excused.contains(&writer.id);
                if is_bound && !folder.writes.range(..=promise.serial).eq(&promise.snapshot) {
                    return Err(format!("{} finds other data in {name} than the restored snapshot", writer.name));
                }
            }
            DataEvent::Discarded { name, host, folder, .. } if self.kept.contains(&folder.id) => {
                return Err(format!("{host} discards the data of {name} on the day on which a restore replaced it"));
            }
            DataEvent::Chosen { name, .. } | DataEvent::RemovedByUser { name, .. } => drop(self.promises.remove(name)),
            DataEvent::Discarded { .. }
            | DataEvent::FailedOver { .. }
            | DataEvent::Converted { .. }
            | DataEvent::FirstHome { .. }
            | DataEvent::EveryHost { .. } => {}
        }
        Ok(())
    }
}
