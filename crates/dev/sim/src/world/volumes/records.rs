//! Watches the leader's records of volumes in the replicated log, and writes each change to the run's trace.
//!
//! This module also tells the invariants which copy of a volume was chosen as the valid one. A user can make that
//! choice. The leader also makes it when an upgraded swarm begins to track existing volumes.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::data::volume::{Home, Volume, VolumeStatus};
use skep_model::nodes::node::NodeState;
use skep_model::resource::Stored;
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, TaskId};
use skep_store::{Batch, Change, Event, Object, View};

use super::{DataEvent, FirstHome, Stage, Volumes, local_volumes};
use crate::HostId;
use crate::node_ids::host_of;
use crate::trace::Detail;
use crate::world::World;
use crate::world::storage::Kind;

/// Returns the label of a volume's record that tells a user's decision from the leader's. It names the last
/// request that promoted a copy or forgot the data: `NUMBER`, or `NUMBER HOST KEY`. The key is empty for a volume
/// without a marker.
pub(crate) fn choice_label(name: &str) -> String {
    format!("choice-{name}")
}

#[derive(Default)]
pub(super) struct Records {
    /// The newest view that was seen.
    pub(super) view: Option<View>,
    /// The host that was each volume's home before its data was last replaced.
    pub(super) sources: BTreeMap<String, HostId>,
    /// All tasks that ever had a node.
    placed: BTreeSet<TaskId>,
    /// The tasks with a node, and the last serial number, at the conversion.
    converted: Option<(BTreeSet<TaskId>, u64)>,
    known: BTreeMap<String, Record>,
}

#[derive(Default)]
struct Record {
    version: u64,
    /// All choices so far. A restore can bring the label of an old one back.
    choices: BTreeSet<String>,
    status: VolumeStatus,
    had_a_home: bool,
}

impl World {
    /// Takes a manager's view before anything acts on it. `events` are those of an entry, if they are known.
    pub(crate) fn follow_records(&mut self, view: &View, events: Option<&[Event]>) {
        let records = &mut self.volumes.records;
        for event in events.into_iter().flatten() {
            if let Object::Task(_, Some(task)) = &event.object {
                records.note(task);
            }
        }
        if records.view.as_ref().is_some_and(|newest| view.index() <= newest.index()) {
            return;
        }
        records.view = Some(view.clone());
        if events.is_none() {
            records.note_all(view);
        }
        if view.is_converted() && records.converted.is_none() {
            records.note_all(view);
            records.converted = Some((records.placed.clone(), self.volumes.serial));
            let holds = self.watch.data(&DataEvent::Converted { earlier: &records.placed });
            self.check(holds);
        }
        // An external volume has a record for a moment if its service is created before a host has reported it.
        for volume in view.all::<Volume>().filter(|volume| Kind::named(volume.name) == Some(Kind::Local)) {
            let old = self.volumes.records.known.entry(volume.name.to_owned()).or_default();
            if old.version != volume.meta.version {
                let old = std::mem::take(old);
                let new = self.record_changed(view, &volume, &old);
                self.volumes.records.known.insert(volume.name.to_owned(), new);
            }
        }
        self.follow_runs(view);
        self.show_state();
    }

    fn record_changed(&mut self, view: &View, volume: &Stored<'_, Volume>, old: &Record) -> Record {
        let (name, status) = (volume.name, volume.status);
        let choice = volume.spec.labels.get(&choice_label(name)).filter(|choice| !old.choices.contains(*choice));
        self.tell_of_record(name, &old.status, status);
        self.tell_of_pair(name, &old.status, status);
        let is_replaced = self.follow_replacement(view, volume, &old.status, choice.is_some());
        if let Some(choice) = choice {
            self.chosen(view, name, choice);
        } else if status.home == Home::EveryHost {
            let holds = self.watch.data(&DataEvent::EveryHost { name });
            self.check(holds);
        } else if let Some(node) = status.home.node().filter(|_| !old.had_a_home && !is_replaced) {
            self.first_home(view, name, node);
        }
        let had_a_home = old.had_a_home || choice.is_some() || status.home.node().is_some();
        let choices = old.choices.iter().chain(choice).cloned().collect();
        Record { version: volume.meta.version, choices, status: status.clone(), had_a_home }
    }

    fn tell_of_record(&mut self, name: &str, old: &VolumeStatus, new: &VolumeStatus) {
        self.tell(Detail::Step, format!("volume {name}: {new:?}"));
        let (source, home) = (old.home.node().map(host_of), new.home.node().map(host_of));
        if let Some(failure) = new.failure.as_ref().filter(|_| old.failure != new.failure) {
            self.tell(Detail::Story, format!("the move of {name} fails: {}", failure.reason));
        }
        match (source, home, &old.moving) {
            (Some(source), Some(home), Some(_)) if old.moved_at != new.moved_at => {
                self.volumes.tally.moves += 1;
                self.move_reaches(Stage::Switched, name, source, home);
            }
            (_, Some(home), _) if old.home.node() != new.home.node() => {
                self.tell(Detail::Story, format!("{name} has its home on {home}"));
            }
            (Some(_), None, _) => self.tell(Detail::Story, format!("{name} has no home any more")),
            _ => {}
        }
        let (Some(home), Some(moving)) = (home, &new.moving) else { return };
        let before = old.moving.as_ref().filter(|before| before.epoch == moving.epoch);
        let target = host_of(&moving.to);
        if before.is_none() {
            self.tell(Detail::Story, format!("{name} begins to move from {home} to {target}"));
        }
        if moving.is_finishing() && before.is_none_or(|before| !before.is_finishing()) {
            self.move_reaches(Stage::Stopping, name, home, target);
        }
    }

    fn tell_of_pair(&mut self, name: &str, old: &VolumeStatus, new: &VolumeStatus) {
        let (old, new) = (&old.replication, &new.replication);
        let Some(pair) = new.pair.as_ref().filter(|_| old.epoch != new.epoch) else { return };
        let hosts = Vec::from_iter(pair.sides().map(|side| host_of(&side.node).to_string())).join(" and ");
        self.tell(Detail::Story, format!("{name} is {:?} on {hosts} in epoch {}", pair.phase, new.epoch));
        if pair.takeover.is_some() && old.pair.as_ref().is_some_and(|old| old.takeover != pair.takeover) {
            self.volumes.tally.failovers += 1;
        }
        if let Some(second) = pair.second_node().filter(|_| self.volumes.dice.percent(40)) {
            self.spring_ambush(Stage::NewPhase, host_of(&pair.home.node), host_of(second));
        }
    }

    fn first_home(&mut self, view: &View, name: &str, node: &NodeId) {
        let Some((earlier, serial)) = &self.volumes.records.converted else { return };
        let mounts = |task: &Task| local_volumes(&task.spec.container, task.slot).iter().any(|volume| volume == name);
        let is_earlier = |task: &Task| earlier.contains(&task.id) && task.slot.is_some() && task.is_live();
        let tasks = || view.tasks().filter(|task| is_earlier(task) && mounts(task));
        let running = tasks().filter(|task| task.status.state == TaskState::Running);
        let is_ready = |host: &HostId| {
            let node = view.node(&self.hosts[host.0].node_id);
            node.is_some_and(|node| node.status.state == NodeState::Ready)
        };
        let folder = |host: HostId| self.volumes.disks[host.0].volumes.get(name);
        let has_data =
            |host: &HostId| folder(*host).and_then(|folder| folder.writes.first()).is_some_and(|w| w <= serial);
        // A copy on a host that the services may not use is taken for one of other services.
        let is_constrained = view.services().any(|service| service.spec.task.placement.is_some());
        let hosts = self.all_hosts().into_iter().filter(|_| !is_constrained);
        let home = FirstHome {
            host: host_of(node),
            placed_on: tasks().filter_map(|task| task.node_id.as_ref().map(host_of)).collect(),
            running_on: running.filter_map(|task| task.node_id.as_ref().map(host_of)).collect(),
            data_on: hosts.filter(is_ready).filter(has_data).collect(),
        };
        let holds = self.watch.data(&DataEvent::FirstHome { name, folder: folder(home.host), home: &home });
        self.check(holds);
    }

    /// Finds the copy that the user saw in its host's report. The host may have set it aside since.
    fn chosen(&mut self, view: &View, name: &str, choice: &str) {
        self.volumes.records.note_all(view);
        let words: Vec<&str> = choice.split(' ').collect();
        let disk = words.get(1).and_then(|host| self.volumes.disks.get(host.parse::<usize>().ok()?));
        let folder = disk.zip(words.get(2)).and_then(|(disk, key)| match *key {
            "" => disk.volumes.get(name),
            key => disk.copies(name).find(|folder| folder.has_key(key)),
        });
        let holds = self.watch.data(&DataEvent::Chosen { name, folder, earlier: &self.volumes.records.placed });
        self.check(holds);
    }
}

impl Volumes {
    /// Records the tasks that a leader places before it knows of the conversion, which may precede them in the log.
    pub(crate) fn note_decision(&mut self, view: &View, batch: &Batch) {
        for change in batch.changes.iter().filter(|_| !view.is_converted()) {
            let placed = match change {
                Change::CreateTask(task) if task.node_id.is_some() => &task.id,
                Change::AssignTask { task_id, .. } => task_id,
                _ => continue,
            };
            self.records.placed.insert(placed.clone());
        }
    }
}

impl Records {
    pub(super) fn last_source(&self, name: &str) -> Option<HostId> {
        self.sources.get(name).copied()
    }

    pub(super) fn placed_so_far(&mut self, view: &View) -> &BTreeSet<TaskId> {
        self.note_all(view);
        &self.placed
    }

    fn note(&mut self, task: &Task) {
        if task.node_id.is_some() && !task.spec.container.mounts.is_empty() {
            self.placed.insert(task.id.clone());
        }
    }

    fn note_all(&mut self, view: &View) {
        view.tasks().for_each(|task| self.note(task));
    }
}
