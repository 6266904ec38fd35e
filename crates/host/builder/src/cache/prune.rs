//! Lists the cache's entries, and removes those that were used least recently.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::clock::removal_time;
use skep_os::clock::{now, steady_since};
use skep_os::locked;

use super::Cache;
use crate::error::{Result, invalid};

/// Entries that no build has used for this long are removed, whatever their size.
const MAX_UNUSED: Duration = Duration::from_secs(60 * 24 * 3600);

/// Size limit of the cache. Layers that also belong to an image do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheLimit {
    Unlimited,
    Bytes(u64),
    PercentOfDisk(u8),
}

impl Default for CacheLimit {
    fn default() -> Self {
        Self::PercentOfDisk(10)
    }
}

/// One row of `docker buildx du`. Entries with the same layer are one row.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    pub id: String,
    pub kind: String,
    pub description: String,
    pub bytes: u64,
    pub is_in_use: bool,
    /// True if an image has the layer, so that removing the entry frees nothing.
    pub is_shared: bool,
    pub created: Timestamp,
    pub last_used: Timestamp,
    pub uses: u64,
    slots: Vec<String>,
}

/// The options of `docker builder prune`. If it sets no limit in bytes, all entries that match are removed.
#[derive(Clone, Debug, Default)]
pub struct Prune {
    /// Also remove steps whose layers belong to an image.
    pub all: bool,
    /// `field`, `field==value`, `field!=value` or `field~=part`. All must match.
    pub filters: Vec<String>,
    pub unused_for: Duration,
    pub reserved_bytes: u64,
    pub max_bytes: u64,
    pub min_free_bytes: u64,
}

impl Prune {
    pub(crate) fn matches(&self, usage: &Usage) -> Result<bool> {
        let mut matches = now().since(usage.last_used) >= self.unused_for;
        for filter in &self.filters {
            let (field, rest) = filter.split_at(filter.find(['=', '!', '~']).unwrap_or(filter.len()));
            let (operator, value) = rest.split_at_checked(2).unwrap_or(("==", "true"));
            let actual = match field {
                "id" => usage.id.clone(),
                "type" => usage.kind.clone(),
                "description" => usage.description.clone(),
                "inuse" => usage.is_in_use.to_string(),
                "shared" => usage.is_shared.to_string(),
                "private" => (!usage.is_shared).to_string(),
                _ => return Err(invalid(format!("invalid filter '{field}'"))),
            };
            let value = value.trim_matches('"');
            matches &= match operator {
                "~=" => actual.contains(value),
                "!=" => actual != value,
                _ => actual == value,
            };
        }
        Ok(matches)
    }

    /// Returns whether pruning can stop, given the size of the cache and the free space on its disk.
    fn is_satisfied(&self, bytes: u64, free_bytes: u64) -> bool {
        let is_within_reserve = self.reserved_bytes > 0 && bytes <= self.reserved_bytes;
        let has_goal = self.max_bytes > 0 || self.min_free_bytes > 0;
        let is_goal_met = (self.max_bytes == 0 || bytes <= self.max_bytes) && free_bytes >= self.min_free_bytes;
        is_within_reserve || (has_goal && is_goal_met)
    }
}

impl Cache {
    /// Returns the rows, least recently used first. Blocks.
    pub(crate) fn usage(&self) -> Vec<Usage> {
        let in_images = self.images.layers_in_use();
        let slots = locked(&self.slots).clone();
        let mut rows = BTreeMap::new();
        for (id, slot) in slots {
            let is_in_use = slot.has_other_users();
            let Some(entry) = slot.entry() else { continue };
            let layer = entry.record.as_ref().map(|record| &record.layer);
            let bytes = match layer {
                Some(layer) => self.images.layer_bytes(layer).unwrap_or(0),
                None => entry.bytes.unwrap_or_else(|| skep_engine::directory_size(&slot.data())),
            };
            if let Some(unchanged) = locked(&slot.entry).as_mut().filter(|now| now.uses == entry.uses && !is_in_use) {
                unchanged.bytes = Some(bytes);
            }
            let row = rows.entry(layer.map_or(id.clone(), ToString::to_string)).or_insert(Usage {
                id: id.chars().take(25).collect(),
                is_shared: layer.is_some_and(|layer| in_images.contains(layer)),
                kind: entry.kind,
                description: entry.description,
                created: entry.created,
                bytes,
                ..Usage::default()
            });
            row.last_used = row.last_used.max(entry.last_used);
            row.uses = row.uses.max(entry.uses);
            row.is_in_use |= is_in_use;
            row.slots.push(id);
        }
        let mut rows: Vec<_> = rows.into_values().collect();
        rows.sort_by_key(|row| row.last_used);
        rows
    }

    /// Returns the size of the disk, and its free space.
    fn disk_bytes(&self) -> (u64, u64) {
        let disk = rustix::fs::statvfs(&self.root);
        disk.map_or((0, 0), |disk| (disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize))
    }

    pub(crate) fn is_disk_nearly_full(&self) -> bool {
        let (bytes, free_bytes) = self.disk_bytes();
        free_bytes < bytes / 10
    }

    /// Removes the selected rows, and returns them, each with the bytes that it freed.
    pub(crate) async fn prune(self: Arc<Self>, prune: Prune) -> Result<Vec<Usage>> {
        let images = self.images.clone();
        let removed = skep_os::blocking(move || {
            let removed = self.remove_rows(&prune);
            self.unpin_layers();
            removed
        })
        .await;
        // This also removes the layers of steps that were cancelled before they had an entry.
        images.sweep().await?;
        removed
    }

    fn remove_rows(&self, prune: &Prune) -> Result<Vec<Usage>> {
        let rows =
            self.usage().into_iter().map(|row| Usage { bytes: if row.is_shared { 0 } else { row.bytes }, ..row });
        let rows: Vec<_> = rows.filter(|row| prune.all || !row.is_shared).collect();
        let mut bytes = rows.iter().map(|row| row.bytes).sum();
        let (_, mut free_bytes) = self.disk_bytes();
        let mut removed = Vec::new();
        for row in rows {
            if prune.matches(&row)?
                && !prune.is_satisfied(bytes, free_bytes)
                && row.slots.iter().all(|id| self.remove(id))
            {
                bytes -= row.bytes;
                free_bytes += row.bytes;
                removed.push(row);
            }
        }
        Ok(removed)
    }

    /// Removes idle entries until `bytes` more of the disk are free.
    pub(crate) async fn free_space(self: Arc<Self>, bytes: u64) -> Result<Vec<Usage>> {
        // A prune writes to the disk even if it removes nothing, and this is called as long as the disk is short.
        let cache = self.clone();
        if skep_os::blocking(move || cache.usage().iter().all(|row| row.is_shared || row.is_in_use)).await {
            return Ok(Vec::new());
        }
        let min_free_bytes = self.disk_bytes().1.saturating_add(bytes);
        self.prune(Prune { min_free_bytes, ..Prune::default() }).await
    }

    /// Keeps the cache within its limits.
    pub(crate) async fn trim(self: Arc<Self>, limit: CacheLimit) -> Result<()> {
        let max_bytes = match limit {
            CacheLimit::Unlimited => u64::MAX,
            CacheLimit::Bytes(bytes) => bytes,
            CacheLimit::PercentOfDisk(percent) => self.disk_bytes().0 / 100 * u64::from(percent),
        };
        if limit != CacheLimit::Unlimited {
            let cache = self.clone();
            let (now, steady_since) = (now(), steady_since());
            let is_old =
                move |_: &str, used: Timestamp| removal_time(used.plus(MAX_UNUSED), MAX_UNUSED, steady_since) < now;
            skep_os::blocking(move || cache.remove_matching(&is_old)).await;
        }
        self.prune(Prune { max_bytes, ..Prune::default() }).await.map(drop)
    }

    /// Removes idle entries by their description and last use. Blocks.
    pub(crate) fn remove_matching(&self, matches: &dyn Fn(&str, Timestamp) -> bool) {
        let ids: Vec<_> = locked(&self.slots).keys().cloned().collect();
        for id in ids {
            let entry = self.slot(&id).entry();
            if entry.is_some_and(|entry| matches(&entry.description, entry.last_used)) {
                self.remove(&id);
            }
        }
    }

    /// Removes an entry, unless a build uses it. Returns whether it did.
    fn remove(&self, id: &str) -> bool {
        let slot = self.slot(id);
        let alone = slot.lock.try_write().ok().filter(|_| !slot.has_other_users());
        alone.map(|_guard| slot.remove()).is_some()
    }

    /// Unpins the layers that no entry names.
    fn unpin_layers(&self) {
        let _pinning = locked(&self.pinning);
        let mut slots = locked(&self.slots);
        slots.retain(|_, slot| Arc::strong_count(slot) > 1 || slot.entry().is_some());
        let needed = slots.values().filter_map(|slot| Some(slot.entry()?.record?.layer)).collect();
        drop(slots);
        self.images.unpin_others(&needed);
    }
}
