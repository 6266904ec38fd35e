//! Lists all named volumes and their copies as they are on disk now, and notifies subscribers when that list changes.

use std::collections::BTreeSet;

use skep_model::data::backup::policy::{KEEP_LABEL, SCHEDULE_LABEL};
use skep_model::data::volume::mounts::is_homeless;
use skep_model::data::volume::{HostVolumes, LocalVolume, PlainVolume};
use skep_model::names::is_volume_name;
use skep_model::nodes::disk::Space;
use skep_model::{COMPOSE_PROJECT_LABEL, Labels, STACK_LABEL};
use skep_os::locked;
use tokio::sync::watch;

use super::markers::read_marker;
use super::{Entry, VolumeStore};
use crate::volume::types::Saved;
use crate::volume::{Result, copy};

/// Limit of a label's value in a report.
const MAX_LABEL_CHARS: usize = 100;

/// Returns the facts that the store has in memory. `is_empty` only says that nothing mounts the volume.
fn from_memory(entry: &Entry) -> LocalVolume {
    LocalVolume {
        marker: None,
        is_replicated: entry.saved.device.is_some(),
        is_homeless: is_homeless(entry.driver(), &entry.saved.options, &entry.saved.labels),
        is_empty: entry.mounts.is_empty(),
        stack: entry.saved.labels.get(STACK_LABEL).cloned().unwrap_or_default(),
        bytes: None,
        plain: plain(entry),
    }
}

/// Returns `None` if the volume's files are not in its own folder.
fn plain(entry: &Entry) -> Option<PlainVolume> {
    let Saved { options, labels, device, .. } = &entry.saved;
    if is_homeless(entry.driver(), options, &Labels::new()) || device.is_some() {
        return None;
    }
    let label = |key: &str| Some((key.to_owned(), format!("{:.MAX_LABEL_CHARS$}", labels.get(key)?)));
    Some(PlainVolume {
        project: label(COMPOSE_PROJECT_LABEL).map(|(_, project)| project).unwrap_or_default(),
        labels: [SCHEDULE_LABEL, KEEP_LABEL].into_iter().filter_map(label).collect(),
    })
}

impl VolumeStore {
    /// Signals when a named volume or a copy is created, removed, marked, mounted or unmounted.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.inner.changes.subscribe()
    }

    /// Signals [`Self::changes`]. Callers use it when they find that something else has changed the disk.
    pub fn note_change(&self) {
        self.inner.changes.send_replace(());
    }

    /// Reads the volumes, the copies that are set aside, the standbys and the records of removals. Blocks.
    ///
    /// A volume whose data has vanished is left out. The names in `expected` are looked for even if they are
    /// anonymous, or were missing when the daemon started.
    pub fn survey(&self, expected: &BTreeSet<String>) -> Result<HostVolumes> {
        let _layout = locked(&self.inner.layout);
        expected.iter().filter(|name| is_volume_name(name)).for_each(|name| self.rediscover(name));
        let known: Vec<(String, LocalVolume)> = {
            let volumes = self.volumes();
            let named = volumes.iter().filter(|(name, entry)| !entry.is_anonymous() || expected.contains(*name));
            named.map(|(name, entry)| (name.clone(), from_memory(entry))).collect()
        };
        let volumes = known.into_iter().filter_map(|(name, volume)| {
            let volume = self.with_disk_facts(&name, volume)?;
            Some((name, volume))
        });
        let servers = self.occupants().borrow().servers(&self.homes());
        Ok(HostVolumes {
            volumes: volumes.collect(),
            set_aside: self.set_aside_copies()?,
            removed: self.removed_markers()?,
            servers,
            compose_folders: self.compose_folders(),
            standbys: self.standbys()?,
            ..HostVolumes::default()
        })
    }

    /// Measures the file system of the volumes.
    pub fn space(&self) -> Space {
        let skep_os::du::FileSystem { used, free } = skep_os::du::file_system(&self.inner.root);
        Space::new(used.bytes.saturating_add(free.bytes), free.bytes)
    }

    /// Returns `None` if the volume's data has vanished.
    fn with_disk_facts(&self, name: &str, volume: LocalVolume) -> Option<LocalVolume> {
        // Its device may be frozen.
        if volume.is_replicated {
            let marker = read_marker(&self.inner.root.join(name));
            return Some(LocalVolume { is_empty: marker.is_none(), marker, ..volume });
        }
        // Its data may be on a server that does not answer.
        if volume.is_homeless {
            return Some(LocalVolume { is_empty: false, ..volume });
        }
        let has_no_file = match copy::is_empty(&self.data_dir(name)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
            looked => looked.unwrap_or(false),
        };
        let marker = read_marker(&self.inner.root.join(name));
        let plain = volume.plain.filter(|_| marker.is_none());
        Some(LocalVolume { marker, plain, is_empty: volume.is_empty && has_no_file, ..volume })
    }
}
