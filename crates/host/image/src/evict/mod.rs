//! Image eviction: removes images when the disk is nearly full.
//!
//! Two kinds of images may be evicted: images that came from a registry or from another host, and outdated images that
//! were built for a stack's earlier deploys. The module `choose` picks the images, and the caller says which images
//! services and containers still need.

mod choose;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::containers::reference::Reference;
use skep_os::clock::now;

pub use self::choose::Demand;
use self::choose::{Facts, choose};
use super::id::ImageId;
use super::state::{Image, State};
use super::{ImageStore, Result};
use crate::boxed;

impl ImageStore {
    /// Returns the images that were only pulled or fetched, and the past builds of stacks. Each has the tags and
    /// digests by which a service may name it.
    pub fn replaceable(&self) -> BTreeMap<ImageId, Vec<String>> {
        let state = self.state();
        let names = |image: &Image| {
            let names = state.names_of(&image.id).map(|name| name.digest.clone().unwrap_or_else(|| name.familiar()));
            names.chain(image.kept.public.iter().map(ToString::to_string)).collect()
        };
        let obtained = state.images().filter(|image| state.removable_since(image).is_some());
        obtained.map(|image| (image.id.clone(), names(image))).collect()
    }

    /// Returns the past builds of stacks, without those for which a deploy may still be waiting. Another build of
    /// that deploy can take long.
    pub fn past_builds(&self) -> BTreeSet<ImageId> {
        const LONGEST_DEPLOY: Duration = Duration::from_hours(6);
        let state = self.state();
        let is_over = |image: &&Image| {
            let has_run = |built| image.kept.released.is_some_and(|released| released > built);
            state.past_build(image).is_some_and(|built| has_run(built) || now().since(built) > LONGEST_DEPLOY)
        };
        state.images().filter(is_over).map(|image| image.id.clone()).collect()
    }

    /// Returns the images to evict for `wanted_bytes`, in order. An image without an entry in `demands` stays.
    pub fn choose_evictions(&self, wanted_bytes: u64, demands: &BTreeMap<ImageId, Demand>) -> Vec<ImageId> {
        let images: Vec<_> = {
            let state = self.state();
            state.images().map(|image| (image.clone(), state.removable_since(image))).collect()
        };
        let facts = images.into_iter().map(|(image, obtained)| {
            let layers = image.file.rootfs.diff_ids.iter().map(|id| (id.clone(), self.layer_bytes(id).unwrap_or(0)));
            Facts {
                obtained,
                released: image.kept.released,
                demand: demands.get(&image.id).copied().unwrap_or(Demand::Needed),
                layers: layers.collect(),
                id: image.id,
            }
        });
        choose(&facts.collect::<Vec<_>>(), wanted_bytes, now())
    }

    /// Deletes an image with its names. Returns false, and keeps it, if a container has it by now or a user has made
    /// it their own.
    #[boxed]
    pub async fn evict(&self, id: &ImageId) -> Result<bool> {
        let Some((image, names)) = self.change_to_free(|state| take_replaceable(state, id)).await? else {
            return Ok(false);
        };
        let labels = &image.file.config.labels;
        names.iter().for_each(|_| self.emit_with("untag", id.as_str(), labels.clone(), id.as_str()));
        self.emit_with("delete", id.as_str(), labels.clone(), id.as_str());
        self.collect_garbage().await?;
        Ok(true)
    }

    /// Removes the layers that failed transfers have left.
    #[boxed]
    pub async fn remove_unused_layers(&self) -> Result<()> {
        self.collect_garbage().await.map(drop)
    }
}

fn take_replaceable(state: &mut State, id: &ImageId) -> Option<(Image, Vec<Reference>)> {
    state.removable_since(state.image(id)?).filter(|_| !state.is_held(id))?;
    let names: Vec<_> = state.names_of(id).cloned().collect();
    for name in &names {
        state.unname(name);
    }
    Some((state.delete(id)?, names))
}
