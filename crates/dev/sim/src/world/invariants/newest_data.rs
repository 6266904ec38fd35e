//! Invariant: a service's volume loses no acknowledged write (ADR 0027).
//!
//! - A task writes only to a copy of the volume that has all acknowledged writes.
//! - The volume's tasks run on one host at a time.
//! - The last copy that has all acknowledged writes is never discarded.
//!
//! A user can choose to give data up: by switching to another copy, restoring a backup, or making the swarm forget or
//! remove the volume. A task that got its node before that choice may keep using the old copy until its host learns of
//! the choice. The same exception holds for a task that got its node before the swarm began to track volumes.
//!
//! The leader also gives data up when it fails over to a standby (a copy on a second node). In that case, every task
//! must use the new copy.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::TaskId;

use super::{Holds, Invariant};
use crate::world::volumes::{DataEvent, FirstHome, Folder, Mounter, Writes};

#[derive(Default)]
pub(crate) struct NewestData {
    /// Tasks that got their node before the conversion; `None` until then.
    before_conversion: Option<BTreeSet<TaskId>>,
    volumes: BTreeMap<String, Promise>,
}

#[derive(Default)]
struct Promise {
    acknowledged: Writes,
    /// The copy that was chosen last, and the tasks that need not use it.
    folder: Option<u64>,
    excused: BTreeSet<TaskId>,
    is_on_every_host: bool,
}

impl Promise {
    fn of(folder: Option<&Folder>, excused: BTreeSet<TaskId>) -> Self {
        let acknowledged = folder.map(|folder| folder.writes.clone()).unwrap_or_default();
        Self { acknowledged, folder: folder.map(|folder| folder.id), excused, is_on_every_host: false }
    }

    fn binds(&self, task: &Mounter) -> bool {
        task.needs_the_data && !self.is_on_every_host && !self.excused.contains(&task.id)
    }

    fn is_kept_by(&self, folder: &Folder) -> bool {
        self.acknowledged.is_subset(&folder.writes)
    }
}

impl NewestData {
    fn promise(&mut self, name: &str) -> Option<&mut Promise> {
        let earlier = self.before_conversion.as_ref()?;
        Some(self.volumes.entry(name.to_owned()).or_insert_with(|| Promise::of(None, earlier.clone())))
    }
}

impl Invariant for NewestData {
    fn data(&mut self, event: &DataEvent<'_>) -> Holds {
        match *event {
            DataEvent::Converted { earlier } => self.before_conversion = Some(earlier.clone()),
            DataEvent::FirstHome { name, home, folder } => {
                let Some(promise) = self.promise(name) else { return Ok(()) };
                check_first_home(name, home, folder)?;
                let acknowledged = std::mem::take(&mut promise.acknowledged);
                *promise = Promise::of(folder, std::mem::take(&mut promise.excused));
                promise.acknowledged.extend(acknowledged);
            }
            DataEvent::EveryHost { name } => {
                let Some(promise) = self.promise(name) else { return Ok(()) };
                if promise.excused.len() < 2 || !promise.acknowledged.is_empty() {
                    return Err(format!("every host keeps its own copy of {name}, although one had the data"));
                }
                promise.is_on_every_host = true;
            }
            DataEvent::Chosen { name, folder, earlier } => {
                self.volumes.insert(name.to_owned(), Promise::of(folder, earlier.clone()));
            }
            DataEvent::FailedOver { name, folder } => {
                if let Some(promise) = self.promise(name) {
                    *promise = Promise::of(Some(folder), std::mem::take(&mut promise.excused));
                }
            }
            DataEvent::Written { name, writer, folder, write, ref elsewhere } => {
                let Some(promise) = self.promise(name) else { return Ok(()) };
                let is_on_the_chosen_copy = writer.needs_the_data && promise.folder == Some(folder.id);
                if !promise.binds(writer) && !is_on_the_chosen_copy {
                    return Ok(());
                }
                let (task, host) = (&writer.name, writer.host);
                if !promise.is_kept_by(folder) {
                    let missing = promise.acknowledged.difference(&folder.writes).count();
                    let state = if folder.writes.first() == Some(&write) { "an empty" } else { "an older" };
                    return Err(format!(
                        "{task} writes to {state} copy of {name} on {host}: it lacks {missing} writes"
                    ));
                }
                if let Some(other) = elsewhere.iter().find(|other| promise.binds(other)) {
                    return Err(format!("{task} writes to {name} on {host}, and {} on {}", other.name, other.host));
                }
                promise.acknowledged.clone_from(&folder.writes);
            }
            DataEvent::Discarded { name, host, folder, ref rest } => {
                let Some(promise) = self.promise(name).filter(|promise| !promise.acknowledged.is_empty()) else {
                    return Ok(());
                };
                if promise.is_kept_by(folder) && !rest.iter().any(|copy| promise.is_kept_by(copy)) {
                    return Err(format!("{host} discards the last copy of {name} that has every write"));
                }
            }
            DataEvent::RemovedByUser { name, folder } => {
                if let Some(promise) = self.promise(name).filter(|promise| promise.is_kept_by(folder)) {
                    promise.acknowledged.clear();
                }
            }
        }
        Ok(())
    }
}

/// Checks that a volume from before the conversion gets its home where its task runs, or else where it has data.
fn check_first_home(name: &str, home: &FirstHome, folder: Option<&Folder>) -> Holds {
    let FirstHome { host, placed_on, running_on, data_on } = home;
    if let Some(other) = running_on.first().filter(|_| !running_on.contains(host)) {
        return Err(format!("{name} gets its home on {host}, although its task runs on {other}"));
    }
    let starts_empty = folder.is_none_or(|folder| folder.writes.is_empty()) && !placed_on.contains(host);
    match data_on.first() {
        Some(other) if starts_empty => Err(format!("{name} starts empty on {host}, although {other} has its data")),
        Some(_) | None => Ok(()),
    }
}
