//! The image store's API for the builder: adds and pins layers that belong to no image yet, and makes images of them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use skep_boxed::boxed;
use skep_model::containers::reference::Reference;

use super::Result;
use super::error::ImageError;
use super::id::{DiffId, Digest, ImageId};
use super::state::Kept;
use super::store::{ImageStore, Lease};

impl ImageStore {
    /// Keeps layers while the lease exists. Fails if one is missing.
    pub fn lease_layers(&self, layers: &[DiffId]) -> Result<Lease> {
        let lease = self.lease(layers);
        layers.iter().try_for_each(|id| self.inner.layers.need(id).map(drop)).map(|()| lease)
    }

    /// Moves the upper directory of an unmounted overlay into the store. Blocks.
    pub fn adopt_layer(&self, upper: &Path) -> Result<Lease> {
        self.inner.layers.register_upper(upper, |ids| self.lease(ids))
    }

    /// Keeps a leased layer until [`Self::unpin_others`] leaves it out.
    pub fn pin(&self, layer: &DiffId) -> Result<()> {
        let path = self.inner.layers.pin_path(layer);
        fs::write(&path, "").map_err(ImageError::io("write", path))
    }

    /// Call [`Self::sweep`] next to free the space. Blocks.
    pub fn unpin_others(&self, kept: &BTreeSet<DiffId>) {
        let others = self.inner.layers.ids().into_iter().filter(|id| !kept.contains(id));
        others.for_each(|id| _ = fs::remove_file(self.inner.layers.pin_path(&id)));
    }

    /// Returns the size of a layer's files and its blob, or `None` if it is missing.
    pub fn layer_bytes(&self, id: &DiffId) -> Option<u64> {
        let blob = fs::metadata(self.inner.layers.blob_path(id)).map_or(0, |blob| blob.len());
        self.inner.layers.get(id).map(|layer| layer.size_bytes + blob)
    }

    /// Returns the layers of images, containers and running operations.
    pub fn layers_in_use(&self) -> BTreeSet<DiffId> {
        self.state().needed_layers()
    }

    /// Adds an image whose layers the caller has leased.
    #[boxed]
    pub async fn add_built(&self, config: Vec<u8>, names: &[Reference]) -> Result<ImageId> {
        let id = Digest::of(&config);
        if !self.state().image(&id).is_some_and(|image| image.kept.built) {
            self.add_image(config, Kept { built: true, ..Kept::default() }, Vec::new()).await?;
            self.emit("create", id.as_str(), &id, id.as_str());
        }
        for name in names {
            self.name_new(Some(name), &id, "build").await?;
        }
        Ok(id)
    }

    /// Returns an HTTP client with the daemon's proxies and root certificates.
    pub fn web_client(&self) -> Result<reqwest::Client> {
        self.inner.registries.settings().web_client()
    }
}
