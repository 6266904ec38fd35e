//! Keeps the build cache correct across power failures. Builds do not wait until the cache is synced to disk, so after
//! a reboot the cache drops every entry that may be incomplete.
//!
//! | the entry holds | after a reboot |
//! |---|---|
//! | the layer of a build step | stays if the image store, which checks its layers, still has the layer |
//! | a build context or a download | is dropped, because it can be fetched again |
//! | a cache mount | stays if the disk was synced after the mount's last use |

use std::fs;
use std::sync::Arc;

use skep_os::file::{Durability, write};
use skep_os::{in_background, locked};

use super::{Cache, MOUNT, Slot};

/// Marker file of a cache mount. It is created before a step writes to the mount, and removed once the disk is synced.
const UNSYNCED: &str = "unsynced";

impl Slot {
    fn is_unsynced(&self) -> bool {
        self.directory.join(UNSYNCED).exists()
    }

    /// Creates the marker file. The caller must hold the slot's lock. Blocks.
    pub(super) fn mark_unsynced(&self) -> std::io::Result<()> {
        if self.is_unsynced() { Ok(()) } else { write(&self.directory.join(UNSYNCED), b"", Durability::Synced) }
    }

    /// Returns the time at which the last use began, or `None` while a step uses the entry.
    fn last_use_if_idle(&self) -> Option<skep_model::Timestamp> {
        let _alone = self.lock.try_write().ok()?;
        self.entry().map(|entry| entry.last_used)
    }
}

impl Cache {
    pub(super) fn is_whole(&self, slot: &Slot, has_rebooted: bool) -> bool {
        let Some(entry) = slot.entry() else { return false };
        match &entry.record {
            Some(record) => self.images.layer_bytes(&record.layer).is_some(),
            // This kind has no files.
            None if entry.kind == super::CONFIG => true,
            None => !has_rebooted || (entry.kind == MOUNT && !slot.is_unsynced()),
        }
    }

    /// Syncs the disk if steps have used cache mounts, so that these outlast a reboot.
    pub(crate) async fn sync_mounts(self: Arc<Self>) {
        if let Some(Err(error)) = in_background("cache-sync", move || self.sync_idle_mounts()).await {
            tracing::warn!(%error, "could not sync the cache mounts of builds; a reboot drops them");
        }
    }

    fn sync_idle_mounts(&self) -> std::io::Result<()> {
        // Slots are not held during the sync, because nothing could remove them.
        let is_waiting = |slot: &Slot| slot.entry().is_some_and(|entry| entry.kind == MOUNT) && slot.is_unsynced();
        let waiting: Vec<_> = locked(&self.slots)
            .iter()
            .filter(|(_, slot)| is_waiting(slot))
            .filter_map(|(id, slot)| Some((id.clone(), slot.last_use_if_idle()?)))
            .collect();
        if waiting.is_empty() {
            return Ok(());
        }
        skep_os::sync::file_system(&self.root)?;
        for (id, last_use) in waiting {
            let slot = self.slot(&id);
            let Ok(_alone) = slot.lock.try_write() else { continue };
            if slot.entry().is_some_and(|entry| entry.last_used == last_use) {
                fs::remove_file(slot.directory.join(UNSYNCED))?;
            }
        }
        Ok(())
    }
}
