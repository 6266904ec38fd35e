//! Keeps this host's list of which node holds the data of each service's volume (the volume's *home*). Also tracks the
//! containers that write to such a volume.
//!
//! `model::data::volume::occupancy` uses the list and the writers to refuse a second writer.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skep_model::data::volume::mounts::is_homeless;
use skep_model::data::volume::occupancy::{KnownHomes, Occupants, StartingContainer};
use skep_model::error::sentence;
use skep_os::locked;
use tokio::sync::watch;

use super::{VolumeStore, write_json};
use crate::volume::{Result, VolumeError, copy};

/// File with the [`KnownHomes`]. Not a valid volume name.
const HOMES: &str = ".homes.json";
/// Time for which a removal waits for the leader to hear of it.
const LEADER_AWAITED: Duration = Duration::from_secs(2);

pub(super) struct Homes {
    known: watch::Sender<Arc<KnownHomes>>,
    /// Held while the file is written, so that older homes never replace newer ones.
    saving: Mutex<()>,
    /// A container is checked and recorded under this one lock. It signals changes of the plain containers.
    occupants: watch::Sender<Occupants>,
}

impl Homes {
    /// Blocks.
    pub(super) fn load(root: &Path) -> Self {
        let saved = std::fs::read(root.join(HOMES)).ok().and_then(|text| {
            let warn = |error: &serde_json::Error| tracing::warn!(%error, "could not read the saved homes of volumes");
            serde_json::from_slice::<KnownHomes>(&text).inspect_err(warn).ok()
        });
        let known = watch::Sender::new(Arc::new(saved.unwrap_or_default()));
        Self { known, saving: Mutex::default(), occupants: watch::Sender::default() }
    }
}

impl VolumeStore {
    pub fn homes(&self) -> Arc<KnownHomes> {
        self.inner.homes.known.borrow().clone()
    }

    /// Applies these homes at once, and saves them in the background.
    pub fn follow_homes(&self, homes: KnownHomes) {
        if *self.homes() == homes {
            return;
        }
        self.inner.homes.known.send_replace(Arc::new(homes));
        self.note_change();
        let store = self.clone();
        tokio::task::spawn_blocking(move || {
            let _saving = locked(&store.inner.homes.saving);
            if let Err(error) = write_json(&store.inner.root.join(HOMES), &*store.homes()) {
                tracing::warn!(error = sentence(&error), "could not save the homes of volumes");
            }
        });
    }

    /// Signals when a plain container begins or ends to write.
    pub fn occupants(&self) -> watch::Receiver<Occupants> {
        self.inner.homes.occupants.subscribe()
    }

    /// Records a container that starts, unless it would be a second writer.
    pub(crate) fn admit(&self, container_id: &str, starting_container: StartingContainer) -> Result<()> {
        let (homes, mut checked) = (self.homes(), Ok(()));
        self.change_occupants(|occupants| {
            checked = occupants.check(&homes, &starting_container);
            checked.is_ok() && occupants.enter(&homes, container_id, starting_container)
        });
        checked.map_err(VolumeError::Conflict)
    }

    /// Records a container that an earlier daemon started.
    pub(crate) fn adopt_occupant(&self, container_id: &str, starting_container: StartingContainer) {
        let homes = self.homes();
        self.change_occupants(|occupants| occupants.enter(&homes, container_id, starting_container));
    }

    pub(crate) fn release_occupant(&self, container_id: &str) {
        self.change_occupants(|occupants| occupants.leave(container_id));
    }

    fn change_occupants(&self, change: impl FnOnce(&mut Occupants) -> bool) {
        if self.inner.homes.occupants.send_if_modified(change) {
            self.note_change();
        }
    }

    /// Whether a folder or a volume has files, and is no copy of a swarm's volume. Blocks.
    pub(crate) fn has_own_files(&self, source: &str) -> bool {
        let has_files = |path: &Path| path.is_file() || copy::is_empty(path).is_ok_and(|is_empty| !is_empty);
        if source.starts_with('/') {
            return has_files(Path::new(source));
        }
        self.entry(source).is_ok_and(|entry| {
            is_homeless(entry.driver(), &entry.saved.options, &entry.saved.labels)
                || (entry.saved.device.is_none() && !self.has_marker_file(source) && has_files(&self.data_dir(source)))
        })
    }

    /// Waits until the leader has given up the home of a removed volume, so that the user's next command sees that.
    pub(super) async fn await_end_of_home(&self, name: &str) {
        let mut known = self.inner.homes.known.subscribe();
        let _ = tokio::time::timeout(LEADER_AWAITED, known.wait_for(|homes| !homes.is_here(name))).await;
    }
}
