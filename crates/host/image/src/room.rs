//! Makes sure that the disk has space for an incoming layer: measures the free space, asks for a clean-up if it is low,
//! and refuses a layer that does not fit.

use std::sync::Arc;

use skep_model::nodes::disk::{Mark, Space};
use skep_model::size::format_bytes;

use super::cleaner::Cleaner;
use super::{ImageError, ImageStore, Result};
use crate::boxed;

impl ImageStore {
    /// Only the first call counts.
    pub fn use_cleaner(&self, cleaner: Arc<dyn Cleaner>) {
        let _ = self.inner.cleaner.set(cleaner);
    }

    /// Measures the file system of the layers. If that fails, the result has no size.
    pub fn space(&self) -> Space {
        let skep_os::du::FileSystem { used, free } = skep_os::du::file_system(&self.inner.layers.scratch_root());
        let space = Space::new(used.bytes.saturating_add(free.bytes), free.bytes);
        space.with_inodes(used.inodes.saturating_add(free.inodes), free.inodes)
    }

    /// Has a clean-up made if the disk is under pressure, or would be with `bytes` more.
    #[boxed]
    pub async fn make_room(&self, bytes: u64) {
        let space = self.space();
        let is_worth_cleaning = space.to_free(bytes) > 0 && !space.is_smaller_than(bytes);
        if is_worth_cleaning && let Some(cleaner) = self.inner.cleaner.get() {
            cleaner.make_room(bytes).await;
        }
    }

    /// Has room made for `bytes` of a layer, and fails if they would still take from the reserve.
    pub(super) async fn ensure_room(&self, layer: &str, bytes: u64) -> Result<()> {
        self.make_room(bytes).await;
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
