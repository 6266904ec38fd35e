//! Removal and pruning of images, with moby's rules (`daemon/images/image_delete.go`). Names are removed first, and an
//! image is deleted with its last name. Images that containers or other images use are kept, unless forced.

use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use skep_model::containers::reference::Reference;
use skep_os::clock::now;

use super::filter::Filter;
use super::id::{DiffId, Digest, ImageId};
use super::layer::Layer;
use super::state::{Image, tag_key};
use super::store::parse_reference;
use super::types::{ContainerUse, Filters, ImagePruneReport, RemoveOptions, RemovedItem};
use super::{ImageError, ImageStore, Result};

const PRUNE_FILTERS: [&str; 4] = ["dangling", "until", "label", "label!"];

/// Reasons that prevent a deletion unless it is forced.
#[derive(Clone, Copy)]
struct Guard {
    references: bool,
    stopped: bool,
}

impl ImageStore {
    /// `DELETE /images/{name}`: removes names, and deletes images without any. `in_use` returns the containers of an
    /// image.
    pub async fn remove(
        &self,
        name_or_id: &str,
        options: RemoveOptions,
        in_use: impl Fn(&ImageId) -> Vec<ContainerUse> + Send,
    ) -> Result<Vec<RemovedItem>> {
        let image = self.image(name_or_id)?;
        let mut items = Vec::new();
        let hex = name_or_id.strip_prefix("sha256:").unwrap_or(name_or_id);
        if image.id.hex().starts_with(hex) || format!("sha256:{hex}").parse::<Digest>().is_ok() {
            self.remove_by_id(image, options, &in_use, &mut items).await?;
        } else {
            self.remove_name(image, name_or_id, options, &in_use, &mut items).await?;
        }
        Ok(items)
    }

    /// The image's only name goes with it. Several need force.
    async fn remove_by_id(
        &self,
        image: Image,
        options: RemoveOptions,
        in_use: &(impl Fn(&ImageId) -> Vec<ContainerUse> + Send),
        items: &mut Vec<RemovedItem>,
    ) -> Result<()> {
        let names = self.names(&image.id);
        if is_single(&names) {
            let guard = Guard { references: false, stopped: !options.force };
            self.check(&image, &in_use(&image.id), guard)?;
            self.untag(&image, &names, items).await?;
        }
        self.delete(image, options, false, in_use, items).await
    }

    /// Takes a name from an image. The last tag of a repository takes its digests along, and the last name the image.
    async fn remove_name(
        &self,
        image: Image,
        name: &str,
        options: RemoveOptions,
        in_use: &(impl Fn(&ImageId) -> Vec<ContainerUse> + Send),
        items: &mut Vec<RemovedItem>,
    ) -> Result<()> {
        if !options.force
            && is_single(&self.names(&image.id))
            && let Some(container) = in_use(&image.id).first()
        {
            return Err(ImageError::Conflict(format!(
                "conflict: unable to remove repository reference {name:?} (must force) - container {} is using its \
                 referenced image {}",
                short(&container.container_id),
                image.id.short()
            )));
        }
        let reference = parse_reference(name)?;
        let key = match &reference.digest {
            Some(_) => Reference { tag: None, ..reference.clone() },
            None => tag_key(&reference),
        };
        self.untag(&image, std::slice::from_ref(&key), items).await?;
        let mut of_repository = self.names(&image.id);
        of_repository.retain(|name| name.domain == key.domain && name.path == key.path);
        if key.digest.is_none() && of_repository.iter().all(|name| name.digest.is_some()) {
            self.untag(&image, &of_repository, items).await?;
        }
        if self.names(&image.id).is_empty() {
            self.delete(image, options, true, in_use, items).await?;
        }
        Ok(())
    }

    /// Deletes an image and its unnamed parents. With `quiet`, a name was already removed, so a conflict is no error,
    /// and the image is kept.
    async fn delete(
        &self,
        image: Image,
        options: RemoveOptions,
        mut quiet: bool,
        in_use: &(impl Fn(&ImageId) -> Vec<ContainerUse> + Send),
        items: &mut Vec<RemovedItem>,
    ) -> Result<()> {
        let mut force = options.force;
        let mut next = Some(image);
        while let Some(image) = next.take() {
            let guard = Guard { references: !force, stopped: !force };
            if let Err(refusal) = self.check(&image, &in_use(&image.id), guard) {
                if quiet {
                    break;
                }
                return Err(refusal);
            }
            let names = self.names(&image.id);
            self.untag(&image, &names, items).await?;
            self.change_to_free(|state| state.delete(&image.id)).await?;
            self.emit_with("delete", image.id.as_str(), image.file.config.labels.clone(), image.id.as_str());
            items.push(RemovedItem::Deleted(image.id.clone()));
            if !options.no_prune {
                next = image.kept.parent.as_ref().and_then(|parent| self.state().image(parent).cloned());
            }
            let gone = self.collect_garbage().await?;
            items.extend(chain_ids(&image.file.rootfs.diff_ids, &gone).into_iter().map(RemovedItem::Deleted));
            (force, quiet) = (false, true);
        }
        Ok(())
    }

    fn names(&self, id: &ImageId) -> Vec<Reference> {
        self.state().names_of(id).cloned().collect()
    }

    async fn untag(&self, image: &Image, names: &[Reference], items: &mut Vec<RemovedItem>) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        self.change_to_free(|state| names.iter().for_each(|name| drop(state.unname(name)))).await?;
        for name in names {
            self.emit("untag", image.id.as_str(), &image.id, image.id.as_str());
            items.push(RemovedItem::Untagged(name.familiar()));
        }
        Ok(())
    }

    fn check(&self, image: &Image, containers: &[ContainerUse], guard: Guard) -> Result<()> {
        let refuse = |force: &str, why: &str| {
            Err(ImageError::Conflict(format!("conflict: unable to delete {} ({force}) - {why}", image.id.short())))
        };
        let state = self.state();
        if state.has_children(&image.id) {
            return refuse("cannot be forced", "image has dependent child images");
        }
        if let Some(container) = containers.iter().find(|c| c.running) {
            let id = short(&container.container_id);
            return refuse("cannot be forced", &format!("image is being used by running container {id}"));
        }
        if guard.references && state.names_of(&image.id).next().is_some() {
            return refuse("must be forced", "image is referenced in multiple repositories");
        }
        if guard.stopped
            && let Some(container) = containers.first()
        {
            let id = short(&container.container_id);
            return refuse("must be forced", &format!("image is being used by stopped container {id}"));
        }
        Ok(())
    }

    /// `POST /images/prune`. Supported filters: dangling (default true), until, label, label!. The images in
    /// `kept` stay.
    pub async fn prune(
        &self,
        filters: &Filters,
        kept: &[ImageId],
        in_use: impl Fn(&ImageId) -> Vec<ContainerUse> + Send,
    ) -> Result<ImagePruneReport> {
        let filter = Filter::new(filters, &PRUNE_FILTERS).map_err(ImageError::Invalid)?;
        let dangling_only = filter.flag("dangling", true).map_err(ImageError::Invalid)?;
        let until = filter.until(now()).map_err(ImageError::Invalid)?;
        let candidates: Vec<Image> = {
            let state = self.state();
            let unneeded = |image: &&Image| {
                let is_meant =
                    if dangling_only { state.is_dangling(&image.id) } else { !state.is_intermediate(&image.id) };
                is_meant
                    && until.is_none_or(|t| image.file.created_at() < t)
                    && filter.labels_match(&image.file.config.labels)
            };
            state.images().filter(unneeded).filter(|image| !kept.contains(&image.id)).cloned().collect()
        };
        let before = self.inner.layers.total_bytes();
        let mut report = ImagePruneReport::default();
        for image in candidates {
            match self.prune_one(image, &in_use, &mut report.items).await {
                Err(ImageError::Conflict(why)) => tracing::debug!(why, "could not prune an image"),
                outcome => outcome?,
            }
        }
        report.reclaimed_bytes = before.saturating_sub(self.inner.layers.total_bytes());
        self.emit_prune(report.reclaimed_bytes);
        Ok(report)
    }

    /// Removes one name after the other, as Docker does. So the image of a container keeps its last one.
    async fn prune_one(
        &self,
        image: Image,
        in_use: &(impl Fn(&ImageId) -> Vec<ContainerUse> + Send),
        items: &mut Vec<RemovedItem>,
    ) -> Result<()> {
        let names = self.names(&image.id);
        if names.iter().any(|name| self.is_builtin(name)) {
            return Ok(());
        }
        if names.is_empty() {
            return self.remove_by_id(image, RemoveOptions::default(), in_use, items).await;
        }
        for name in names {
            // A digest may have gone with its tag.
            if self.state().named(&name) == Some(&image.id) {
                self.remove_name(image.clone(), &name.familiar(), RemoveOptions::default(), in_use, items).await?;
            }
        }
        Ok(())
    }

    fn emit_prune(&self, reclaimed_bytes: u64) {
        let attributes = std::collections::BTreeMap::from([("reclaimed".to_owned(), reclaimed_bytes.to_string())]);
        let kind = super::event::ObjectKind::Image;
        let event = super::event::ObjectEvent { kind, action: "prune", id: String::new(), attributes };
        (self.config().events)(event);
    }
}

/// Same as moby's `isSingleReference`: at most one tag, and any digests in the same repository.
fn is_single(names: &[Reference]) -> bool {
    let tags = names.iter().filter(|name| name.digest.is_none()).count();
    let mut repositories: Vec<_> = names.iter().map(|name| (&name.domain, &name.path)).collect();
    repositories.dedup();
    names.len() <= 1 || (tags <= 1 && repositories.len() == 1)
}

fn short(container_id: &str) -> &str {
    container_id.get(..12).unwrap_or(container_id)
}

/// Returns Docker's ids of removed layers, from the top down. Each is the digest of a layer together with all below it
/// (OCI `ChainID`).
fn chain_ids(diff_ids: &[DiffId], gone: &[Arc<Layer>]) -> Vec<Digest> {
    let mut chain: Option<Digest> = None;
    let mut removed = Vec::new();
    for diff_id in diff_ids {
        let id = match &chain {
            None => diff_id.clone(),
            Some(below) => Digest::from_hasher(Sha256::new_with_prefix(format!("{below} {diff_id}"))),
        };
        if gone.iter().any(|layer| layer.diff_id == *diff_id) {
            removed.push(id.clone());
        }
        chain = Some(id);
    }
    removed.reverse();
    removed
}
