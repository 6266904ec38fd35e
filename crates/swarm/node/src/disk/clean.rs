//! Frees disk space on this host: removes the build cache and then unneeded images, until the disk has enough room.
//! Each removal is logged.

use std::collections::BTreeSet;

use skep_engine::EngineError;
use skep_engine::container::{ListOptions, RemoveOptions};
use skep_image::{Demand, ImageId};
use skep_model::error::sentence;
use skep_model::nodes::disk::Mark;

use super::DiskKeeper;

impl DiskKeeper {
    /// Does nothing unless `incoming` more bytes would put the disk under pressure.
    pub(super) async fn clean(&self, incoming: u64) {
        let _alone = self.cleaning.lock().await;
        let images = self.engine.images();
        if images.space().to_free(incoming) == 0 {
            return;
        }
        let missing_bytes = || images.space().shortfall(Mark::Relief, incoming);
        if let Err(error) = images.remove_unused_layers().await {
            tracing::warn!(error = error.sentence(), "could not remove unused layers");
        }
        self.remove_build_cache(missing_bytes()).await;

        let replaceable = images.replaceable();
        if self.keeps_images || replaceable.is_empty() || missing_bytes() == 0 {
            return;
        }
        let Some(demands) = self.demands(&replaceable).await else {
            tracing::warn!("the disk is filling, but no image is removed: no manager answers which ones services need");
            return;
        };
        for id in images.choose_evictions(missing_bytes(), &demands) {
            if missing_bytes() == 0 {
                break;
            }
            let names = replaceable.get(&id).map(|names| names.join(" "));
            match self.remove_image(&id).await {
                Ok(true) => tracing::info!(image.id = %id, names, "removed an unused image to free disk space"),
                Ok(false) => {}
                Err(error) => tracing::warn!(image.id = %id, names, %error, "could not remove an unused image"),
            }
            // The cache has the layers of a build, too.
            self.remove_build_cache(missing_bytes()).await;
        }
    }

    /// Removes those of a stack's past builds that no kept revision and no container has, also on a disk with room.
    pub(super) async fn remove_forgotten(&self, builds: &BTreeSet<ImageId>) {
        let _alone = self.cleaning.lock().await;
        let mut replaceable = self.engine.images().replaceable();
        replaceable.retain(|id, _| builds.contains(id) && !self.keeps_images);
        if replaceable.is_empty() {
            return;
        }
        let demands = self.demands(&replaceable).await.unwrap_or_default();
        for (id, _) in demands.iter().filter(|(_, demand)| **demand == Demand::Unused) {
            match self.remove_image(id).await {
                Ok(true) => tracing::info!(image.id = %id, "removed the build of a forgotten revision"),
                Ok(false) => {}
                Err(error) => tracing::warn!(image.id = %id, %error, "could not remove an unused image"),
            }
        }
    }

    async fn remove_build_cache(&self, bytes: u64) {
        match self.builder.free_space(bytes).await {
            Ok(removed) => removed.iter().for_each(|entry| {
                let (description, bytes) = (&entry.description, entry.bytes);
                tracing::info!(description, bytes, "removed an entry of the build cache to free disk space");
            }),
            Err(error) => tracing::warn!(error = sentence(&error), "could not remove the build cache"),
        }
    }

    /// Removes an image together with the stopped containers of old tasks that have it. Returns false if it has become
    /// needed since it was chosen.
    async fn remove_image(&self, id: &ImageId) -> Result<bool, EngineError> {
        let containers = self.engine.list(ListOptions { all: true });
        if self.wanted().demand(id, &containers) == Demand::Needed {
            return Ok(false);
        }
        for container in containers.iter().filter(|container| container.image_id == id.as_str()) {
            // Its anonymous volumes stay: they may have data that cannot be had again.
            match self.engine.remove(container.id.as_str(), RemoveOptions { force: false, volumes: false }).await {
                Ok(()) => tracing::info!(name = container.name, "removed an old task's container to free disk space"),
                Err(EngineError::NoSuchContainer(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(self.engine.images().evict(id).await?)
    }
}
