//! Decides whether a container may start on a volume of this host. It uses what the host knows about where each
//! volume's data is, and which containers write to the volume now.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::mounts::is_within;
use super::writers::{HomeNote, PlainWriter, TaskWriter, UNGUARDED_LABEL, described};
use crate::NodeId;

/// The homes of a swarm, by the volume's name.
pub type HomeNotes = BTreeMap<String, Arc<HomeNote>>;

/// The part of a host's assignments that its engine keeps on disk, because restart policies start containers before the
/// swarm is there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownHomes {
    /// This host. `None` outside a swarm.
    pub node: Option<NodeId>,
    pub notes: HomeNotes,
    /// The volumes about which this host has an order. The swarm lists their copies.
    pub ordered: BTreeSet<String>,
    /// The volumes whose home this host was when it left a swarm that goes on.
    pub awaited: BTreeSet<String>,
}

/// A container that asks to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartingContainer {
    Plain(PlainWriter),
    /// `written` is as in [`PlainWriter`].
    Task {
        service: String,
        written: BTreeSet<String>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Creation,
    Start,
}

/// The containers that run or are being started, and can write to data, by their ids.
#[derive(Clone, Debug, Default)]
pub struct Occupants {
    plain: BTreeMap<String, PlainWriter>,
    /// Each task with the data that it has. It stays here until it has stopped, also when its service is removed.
    tasks: BTreeMap<String, Vec<(String, TaskWriter)>>,
}

impl KnownHomes {
    fn is_own(&self, note: &HomeNote) -> bool {
        self.node.as_ref() == Some(&note.node)
    }

    pub fn is_here(&self, name: &str) -> bool {
        self.notes.get(name).is_some_and(|note| self.is_own(note))
    }

    pub fn is_elsewhere(&self, name: &str) -> bool {
        self.notes.get(name).is_some_and(|note| !self.is_own(note))
    }

    /// Returns what a host keeps when it leaves a swarm that goes on.
    #[must_use]
    pub fn after_leaving(&self) -> Self {
        let own = self.notes.iter().filter(|(_, note)| self.is_own(note) && note.folder.is_none());
        Self { awaited: own.map(|(name, _)| name.clone()).collect(), ..Self::default() }
    }

    /// Whether a removed volume is set aside. `force` changes nothing about that, because Compose always sends it.
    pub fn keeps_removed(&self, name: &str) -> bool {
        self.ordered.contains(name) || self.awaited.contains(name)
    }

    /// Refuses to remove data that a swarm waits for. `aside` is the folder of the copies that are set aside.
    pub fn check_removal(&self, name: &str, aside: &str) -> Result<(), String> {
        if !self.awaited.contains(name) {
            return Ok(());
        }
        Err(format!(
            "remove {name}: this host was the volume's home when it left its swarm, so this may be the only copy. Join \
             the swarm again, or add `--force`: the data is then kept in {aside} until you delete it there"
        ))
    }

    /// The services that write on this host, each with its data.
    fn writers_here(&self) -> impl Iterator<Item = (&str, &HomeNote, &TaskWriter)> {
        let here = self.notes.iter().filter(|(_, note)| self.is_own(note));
        here.flat_map(|(name, note)| note.writers.iter().map(move |task| (note.data(name), &**note, task)))
    }

    /// Those of [`Self::writers_here`] that stand for one container of `service`.
    fn of_task(&self, service: &str, written: &BTreeSet<String>) -> Vec<(&str, &HomeNote, &TaskWriter)> {
        let is_written = |data: &str| written.iter().any(|source| is_within(source, data));
        self.writers_here().filter(|(data, _, task)| task.service == service && is_written(data)).collect()
    }

    /// Checks that a plain container mounts nothing in place of data that is on another host. `mounted` has read-only
    /// mounts, too. `has_own_files` tells whether this host has files in a volume or folder that are not the swarm's.
    ///
    /// Hosts may use one name for unrelated data. So a container that exists goes on with its own files, unless it is
    /// the service's twin; and a tool may use a folder that has files.
    pub fn check_place(
        &self,
        plain: &PlainWriter,
        mounted: &BTreeSet<String>,
        moment: Moment,
        has_own_files: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        for (name, note) in self.notes.iter().filter(|(_, note)| !self.is_own(note)) {
            let data = note.data(name);
            let Some(source) = mounted.iter().find(|source| is_within(source, data)) else { continue };
            let is_abandoned_folder = note.folder.is_some() && note.writers.is_empty();
            if is_abandoned_folder {
                continue;
            }
            let mut rivals = note.writers.iter().filter(|task| plain.clash(data, task).is_some());
            let means_the_data = match moment {
                Moment::Creation => note.folder.is_none() || rivals.next().is_some(),
                Moment::Start => rivals.any(|task| plain.is_twin_of(task)),
            };
            if means_the_data || !has_own_files(data) {
                return Err(format!(
                    "the data of {} is on {1}, its home: run the container on {1}. To use separate data on this host, \
                     give the container the label {UNGUARDED_LABEL}={source}",
                    described(data),
                    note.host
                ));
            }
        }
        Ok(())
    }
}

impl Occupants {
    /// Checks that a container would not be a second writer. A service keeps its data also between two of its tasks.
    pub fn check(&self, homes: &KnownHomes, starting_container: &StartingContainer) -> Result<(), String> {
        let refusal = match starting_container {
            StartingContainer::Plain(plain) => {
                let wanted = homes.writers_here().map(|(data, _, task)| (data, task));
                let running = self.tasks.values().flatten().map(|(data, task)| (data.as_str(), task));
                wanted.chain(running).find_map(|(data, task)| plain.clash(data, task)).map(|clash| clash.refusal())
            }
            StartingContainer::Task { service, written } => {
                homes.of_task(service, written).into_iter().find_map(|(data, note, task)| {
                    let clash = self.plain().find_map(|plain| plain.clash(data, task))?;
                    Some(clash.reason_to_wait(&note.host))
                })
            }
        };
        refusal.map_or(Ok(()), Err)
    }

    /// Records that a container runs. Returns true if [`Self::plain`] has changed.
    pub fn enter(&mut self, homes: &KnownHomes, id: &str, starting_container: StartingContainer) -> bool {
        match starting_container {
            StartingContainer::Plain(plain) if plain.written.is_empty() => false,
            StartingContainer::Plain(plain) => {
                self.plain.insert(id.to_owned(), plain);
                true
            }
            StartingContainer::Task { service, written } => {
                let held = homes.of_task(&service, &written).into_iter();
                self.tasks.insert(id.to_owned(), held.map(|(data, _, task)| (data.to_owned(), task.clone())).collect());
                false
            }
        }
    }

    /// Records that a container has ended. Returns true if [`Self::plain`] has changed.
    pub fn leave(&mut self, id: &str) -> bool {
        self.tasks.remove(id);
        self.plain.remove(id).is_some()
    }

    pub fn plain(&self) -> impl Iterator<Item = &PlainWriter> {
        self.plain.values()
    }

    /// The containers for the host's report, first those that are in a task's way. Tools are left out, because each
    /// change of a report is a write to the swarm's log.
    pub fn servers(&self, homes: &KnownHomes) -> Vec<PlainWriter> {
        let is_in_the_way =
            |plain: &&PlainWriter| homes.writers_here().any(|(data, _, task)| plain.clash(data, task).is_some());
        let (mut servers, others): (Vec<_>, Vec<_>) = self.plain().partition(is_in_the_way);
        servers.extend(others.into_iter().filter(|plain| plain.looks_like_server()));
        servers.into_iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The service `db` writes to the volume `data` and the folder `/srv/db` on `n1`.
    fn homes(own: &str) -> KnownHomes {
        let note = |folder: Option<&str>| {
            let writers = vec![TaskWriter { service: "db".into(), programs: Vec::new() }];
            Arc::new(HomeNote {
                node: "n1".parse().unwrap(),
                host: "n1".into(),
                folder: folder.map(Into::into),
                writers,
            })
        };
        let notes = [("data".to_owned(), note(None)), ("marker".to_owned(), note(Some("/srv/db")))].into();
        KnownHomes { node: own.parse().ok(), notes, ..KnownHomes::default() }
    }

    fn of_compose(source: &str) -> PlainWriter {
        let written = [source.to_owned()].into();
        PlainWriter { name: "old-db-1".into(), project: Some("old".into()), written, ..PlainWriter::default() }
    }

    #[test]
    fn the_second_writer_is_refused_in_either_order_until_the_first_has_stopped() {
        for source in ["data", "/srv/db"] {
            let (homes, mut occupants) = (homes("n1"), Occupants::default());
            let plain = StartingContainer::Plain(of_compose(source));
            let task = StartingContainer::Task { service: "db".into(), written: [source.to_owned()].into() };
            occupants.enter(&homes, "plain", plain.clone());
            assert!(occupants.check(&homes, &task).unwrap_err().contains("docker stop old-db-1"));
            occupants.leave("plain");
            assert_eq!(occupants.check(&homes, &task), Ok(()));
            assert!(occupants.check(&homes, &plain).unwrap_err().contains("the service db writes"));

            occupants.enter(&homes, "task", task);
            let without_service = KnownHomes::default();
            assert!(occupants.check(&without_service, &plain).is_err());
            occupants.leave("task");
            assert_eq!(occupants.check(&without_service, &plain), Ok(()));
        }
    }

    #[test]
    fn away_from_the_home_only_a_hosts_own_files_are_mounted() {
        let tool = |source| PlainWriter { project: None, ..of_compose(source) };
        for (plain, moment, has_own_files, is_allowed) in [
            (tool("data"), Moment::Creation, true, false),
            (tool("data"), Moment::Start, false, false),
            (of_compose("data"), Moment::Start, true, true),
            (tool("/srv/db"), Moment::Creation, false, false),
            (tool("/srv/db"), Moment::Creation, true, true),
            (of_compose("/srv/db"), Moment::Creation, true, false),
            (of_compose("other"), Moment::Creation, false, true),
        ] {
            let checked = homes("n2").check_place(&plain, &plain.written, moment, |_| has_own_files);
            assert_eq!(checked.is_ok(), is_allowed, "{plain:?} {moment:?}");
        }
    }
}
