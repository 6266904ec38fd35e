//! A simulated host's disk with its named volumes. Every change is atomic and durable. The disk keeps its content when
//! the host leaves the swarm.

pub(super) mod drbd;
mod generations;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::data::volume::replication::CopyNote;
use skep_model::data::volume::{HostVolumes, LocalVolume, Marker, SetAsideCopy, StandbyCopy};
use skep_model::{TaskId, Timestamp};

use self::drbd::Drbd;

/// Content of a copy: the numbers of its writes. No number is used twice in a world.
pub(crate) type Writes = BTreeSet<u64>;

/// A copy of a volume.
#[derive(Clone, Debug, Default)]
pub(crate) struct Folder {
    /// Identity in the world, which stays when the folder is marked, set aside or brought back.
    pub(crate) id: u64,
    pub(crate) marker: Option<Marker>,
    pub(crate) writes: Writes,
    /// Key of the block copy whose content or mount point this is.
    pub(crate) block_key: Option<String>,
}

impl Folder {
    fn spare_key(&self) -> String {
        format!("folder{}", self.id)
    }

    /// Whether the folder has this key, or would have it once it is set aside.
    pub(super) fn has_key(&self, key: &str) -> bool {
        self.spare_key() == key
            || self.block_key.as_deref() == Some(key)
            || self.marker.as_ref().is_some_and(|marker| marker.key() == key)
    }
}

/// The content that a folder had at one instant.
#[derive(Clone, Debug)]
pub(crate) struct Capture {
    pub(crate) name: String,
    /// Id of the folder that was read.
    pub(crate) folder: u64,
    pub(crate) writes: Writes,
    /// True time of the reading.
    pub(crate) at: Duration,
}

impl Capture {
    pub(crate) fn of(name: &str, folder: &Folder, at: Duration) -> Self {
        Self { name: name.to_owned(), folder: folder.id, writes: folder.writes.clone(), at }
    }
}

pub(super) struct StandbyFolder {
    pub(super) folder: Folder,
    /// The last whole round, and its time by this host's clock.
    pub(super) whole: Option<(Capture, Timestamp)>,
}

impl StandbyFolder {
    fn report(&self) -> Option<StandbyCopy> {
        let (marker, moment) = (self.folder.marker.clone()?, self.whole.as_ref().map(|(_, moment)| *moment));
        Some(StandbyCopy { marker, moment, bytes: None, done_bytes: None, pause: None, problem: None })
    }
}

/// The description of one copy of a replicated volume.
pub(super) struct Block {
    pub(super) note: CopyNote,
    pub(super) drbd: Drbd,
    pub(super) is_mounted: bool,
    /// The write that a container waits for.
    pub(super) in_flight: Option<InFlight>,
}

#[derive(Clone)]
pub(super) struct InFlight {
    pub(super) write: u64,
    pub(super) task: TaskId,
    pub(super) since: Duration,
}

struct SetAside {
    name: String,
    since: Timestamp,
    folder: Folder,
}

#[derive(Default)]
pub(super) struct VolumeDisk {
    pub(super) volumes: BTreeMap<String, Folder>,
    set_aside: BTreeMap<String, SetAside>,
    pub(super) standbys: BTreeMap<String, StandbyFolder>,
    /// Copies of replicated volumes, by key.
    pub(super) blocks: BTreeMap<String, Block>,
    /// Volumes that the daemon cannot see for a while, by name.
    hidden: BTreeMap<String, Folder>,
    /// Names of volumes whose data is on a server.
    pub(super) external: BTreeSet<String>,
    pub(super) removed: BTreeSet<Marker>,
    /// True if the disk has no room for a volume that arrives.
    pub(super) is_full: bool,
}

impl VolumeDisk {
    pub(super) fn report(&self, is_mounted: impl Fn(&str) -> bool) -> HostVolumes {
        let volume = |(name, folder): (&String, &Folder)| {
            let is_empty = folder.writes.is_empty() && !is_mounted(name);
            let is_replicated = folder.block_key.is_some();
            (
                name.clone(),
                LocalVolume { marker: folder.marker.clone(), is_empty, is_replicated, ..LocalVolume::default() },
            )
        };
        let copy = |(key, SetAside { name, since, folder }): (&String, &SetAside)| {
            let marker = folder.marker.clone();
            (key.clone(), SetAsideCopy { name: name.clone(), marker, since: *since, bytes: None })
        };
        let external = |name: &String| (name.clone(), LocalVolume { is_homeless: true, ..LocalVolume::default() });
        HostVolumes {
            volumes: self.volumes.iter().map(volume).chain(self.external.iter().map(external)).collect(),
            set_aside: self.set_aside.iter().map(copy).collect(),
            removed: self.removed.clone(),
            standbys: self.standbys.iter().filter_map(|(name, copy)| Some((name.clone(), copy.report()?))).collect(),
            ..HostVolumes::default()
        }
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.volumes.keys().cloned().collect()
    }

    pub(super) fn marker(&self, name: &str) -> Option<&Marker> {
        self.volumes.get(name)?.marker.as_ref()
    }

    /// Returns every folder that has data of this name, whether or not a container can mount it.
    pub(super) fn copies<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Folder> {
        let set_aside = self.set_aside.values().filter(move |copy| copy.name == name).map(|copy| &copy.folder);
        let standby = self.standbys.get(name).map(|standby| &standby.folder);
        let folder = self.volumes.get(name).filter(|folder| folder.block_key.is_none());
        let blocks = self.blocks.values().filter(move |block| block.note.name == name).map(|block| &block.drbd.data);
        folder.into_iter().chain(self.hidden.get(name)).chain(set_aside).chain(standby).chain(blocks)
    }

    /// Returns the key of the block copy whose mount point the volume is.
    pub(super) fn offered_key(&self, name: &str) -> Option<&String> {
        self.volumes.get(name)?.block_key.as_ref()
    }

    pub(super) fn close_offer(&mut self, key: &str) {
        for mount_point in self.volumes.values_mut().filter(|folder| folder.block_key.as_deref() == Some(key)) {
            mount_point.marker = None;
        }
    }

    /// Creates the volume, unless it exists.
    pub(super) fn create(&mut self, name: &str, id: u64) {
        self.volumes.entry(name.to_owned()).or_insert_with(|| Folder { id, ..Folder::default() });
    }

    pub(super) fn mark(&mut self, name: &str, marker: Marker) {
        if let Some(folder) = self.volumes.get_mut(name) {
            folder.marker = Some(marker);
        }
    }

    pub(super) fn set_aside(&mut self, name: &str, since: Timestamp) {
        if let Some(folder) = self.volumes.remove(name) {
            self.keep(SetAside { name: name.to_owned(), since, folder });
        }
    }

    /// Adds a copy that was never the volume here. It replaces none that has its key.
    pub(super) fn add_set_aside(&mut self, name: &str, folder: Folder, since: Timestamp) {
        self.keep(SetAside { name: name.to_owned(), since, folder });
    }

    fn keep(&mut self, copy: SetAside) {
        let free_key = copy.folder.marker.as_ref().map(Marker::key).filter(|key| !self.set_aside.contains_key(key));
        self.set_aside.insert(free_key.unwrap_or_else(|| copy.folder.spare_key()), copy);
    }

    pub(super) fn bring_back(&mut self, key: &str, marker: Marker) {
        if let Some(SetAside { name, folder, .. }) = self.set_aside.remove(key) {
            self.volumes.insert(name, Folder { marker: Some(marker), ..folder });
        }
    }

    pub(super) fn discard(&mut self, key: &str) -> Option<Folder> {
        self.set_aside.remove(key).map(|copy| copy.folder)
    }

    /// Removes a volume for a user, and remembers its marker.
    pub(super) fn remove(&mut self, name: &str) -> Option<Folder> {
        let folder = self.volumes.remove(name)?;
        self.removed.extend(folder.marker.clone());
        Some(folder)
    }

    pub(super) fn hide(&mut self, name: &str) {
        if !self.hidden.contains_key(name) {
            self.hidden.extend(self.volumes.remove_entry(name));
        }
    }

    pub(super) fn hidden_names(&self) -> Vec<String> {
        self.hidden.keys().cloned().collect()
    }

    /// Puts a hidden folder back in its place. If the swarm has made another volume there meanwhile, that one stays.
    pub(super) fn unhide(&mut self, name: &str, since: Timestamp) {
        let Some(folder) = self.hidden.remove(name) else { return };
        if self.marker(name).is_some() {
            return self.keep(SetAside { name: name.to_owned(), since, folder });
        }
        self.set_aside(name, since);
        self.volumes.insert(name.to_owned(), folder);
    }
}
