//! Free space for layers that arrive: measures the disk, has a clean-up made, and refuses what does not fit.

use std::sync::Arc;

use skep_model::disk::{Mark, Space};
use skep_model::size::format_bytes;

use super::cleaner::Cleaner;
use super::{ImageError, ImageStore, Result};

impl ImageStore {
    /// Only the first call counts.
    pub fn use_cleaner(&self, cleaner: Arc<dyn Cleaner>) {
        let _ = self.inner.cleaner.set(cleaner);
    }

    /// Measures the file system of the layers. If that fails, the result has no size.
    pub fn space(&self) -> Space {
        let Ok(disk) = rustix::fs::statvfs(self.inner.layers.scratch_root()) else { return Space::default() };
        let used = disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize);
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        Space { size: used.saturating_add(free), free }
    }

    /// Has room made for `bytes` of a layer, and fails if they would still take from the reserve.
    pub(super) async fn ensure_room(&self, layer: &str, bytes: u64) -> Result<()> {
        let space = self.space();
        let is_worth_cleaning = space.to_free(bytes) > 0 && !space.is_smaller_than(bytes);
        if is_worth_cleaning && let Some(cleaner) = self.inner.cleaner.get() {
            cleaner.make_room(bytes).await;
        }
        if self.space().falls_below(Mark::Reserve, bytes) { Err(self.no_room(layer, bytes)) } else { Ok(()) }
    }

    pub(super) fn no_room(&self, layer: &str, bytes: u64) -> ImageError {
        let space = self.space();
        ImageError::DiskFull(format!(
            "layer {layer} needs {}, but {} has {space} and keeps {} in reserve",
            format_bytes(bytes),
            self.config().data_root.display(),
            format_bytes(space.bytes_at(Mark::Reserve)),
        ))
    }
}
