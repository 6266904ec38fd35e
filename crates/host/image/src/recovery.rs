//! Recovery of the image store after a power failure. It marks each new layer as synced once the layer is on disk,
//! checks the layers that older versions of skep wrote, and drops the images that have lost a layer.
//! `layer::durability` explains the rules.

use std::sync::Arc;
use std::time::Duration;

use skep_os::{in_background, try_blocking};

use super::id::{DiffId, ImageId};
use super::state::State;
use super::{ImageError, ImageStore, Result};

/// Time from a new layer to the sync that covers it. By then the kernel has written most of it unasked.
const SYNC_DELAY: Duration = Duration::from_secs(35);

impl ImageStore {
    /// Starts the work in the background. It does not keep the store alive. Must be called on the runtime.
    pub(super) fn start_recovery(&self) {
        let store = Arc::downgrade(&self.inner);
        let added = self.inner.layers.unsynced_added();
        tokio::spawn(async move {
            loop {
                added.notified().await;
                tokio::time::sleep(SYNC_DELAY).await;
                let Some(inner) = store.upgrade() else { return };
                if let Some(Err(error)) = in_background("layer-sync", move || inner.layers.mark_synced()).await {
                    tracing::warn!(%error, "could not sync new layers; they are checked after the next boot");
                }
            }
        });
        let store = Arc::downgrade(&self.inner);
        let unchecked = self.inner.layers.unchecked();
        if !unchecked.is_empty() {
            tracing::info!(layers = unchecked.len(), "checking the layers of an earlier release in the background");
        }
        tokio::spawn(async move {
            for diff_id in unchecked {
                let Some(store) = store.upgrade().map(|inner| Self { inner }) else { return };
                let checker = store.clone();
                in_background("layer-check", move || checker.inner.layers.check(&diff_id)).await;
                if let Err(error) = store.drop_incomplete_images().await {
                    tracing::warn!(error = error.sentence(), "could not store the removal of a damaged image");
                }
            }
        });
    }

    /// Mends or drops those of these layers that are here and damaged. Call [`Self::drop_incomplete_images`] later.
    pub(super) async fn check_layers(&self, diff_ids: Vec<DiffId>) -> Result<()> {
        let store = self.clone();
        try_blocking(move || {
            diff_ids.iter().for_each(|diff_id| store.inner.layers.check(diff_id));
            Ok::<_, ImageError>(())
        })
        .await
    }

    /// Drops the images of which a layer is missing, with their names. A task that needs one fetches it again.
    pub(super) async fn drop_incomplete_images(&self) -> Result<()> {
        if self.incomplete_images(&self.state()).is_empty() {
            return Ok(());
        }
        self.change_to_free(|state| self.drop_incomplete_from(state)).await
    }

    pub(super) fn drop_incomplete_from(&self, state: &mut State) {
        for id in self.incomplete_images(state) {
            let names: Vec<_> = state.names_of(&id).cloned().collect();
            let shown = names.iter().map(|name| name.familiar()).collect::<Vec<_>>().join(", ");
            tracing::warn!(
                image.id = %id,
                names = shown,
                "dropped an image with a damaged layer: services fetch it again; otherwise pull, load or build it"
            );
            names.iter().for_each(|name| _ = state.unname(name));
            // Its other layers stay for the containers that run on them.
            state.retire(&id);
        }
    }

    fn incomplete_images(&self, state: &State) -> Vec<ImageId> {
        let is_missing = |diff_id| self.inner.layers.get(diff_id).is_none();
        let incomplete = state.images().filter(|image| image.file.rootfs.diff_ids.iter().any(is_missing));
        incomplete.map(|image| image.id.clone()).collect()
    }
}
