//! Lists, inspection and history of images.

use std::collections::{BTreeMap, BTreeSet};

use super::filter::Filter;
use super::id::ImageId;
use super::state::{Image, State};
use super::types::{Filters, HistoryItem, ImageDetails, ImageSummary, ImageUsage};
use super::{ImageError, ImageStore, Result};
use skep_build::pattern::Glob;
use skep_model::Timestamp;
use skep_model::containers::reference::Reference;
use skep_os::clock::now;

const LIST_FILTERS: [&str; 6] = ["reference", "dangling", "label", "before", "since", "until"];

impl ImageStore {
    /// `GET /images/json`, newest first. With `all`, includes intermediate images. Supported filters: reference,
    /// dangling, label, before, since, until.
    pub fn list(&self, filters: &Filters, all: bool) -> Result<Vec<ImageSummary>> {
        let filter = Filter::new(filters, &LIST_FILTERS).map_err(ImageError::Invalid)?;
        let dangling = filter.flag("dangling", false).map_err(ImageError::Invalid)?;
        let dangling = (!filter.values("dangling").is_empty()).then_some(dangling);
        let created = |key: &str| -> Result<Vec<Timestamp>> {
            filter.values(key).iter().map(|name| Ok(self.image(name)?.file.created_at())).collect()
        };
        let before = created("before")?.into_iter().min();
        let since = created("since")?.into_iter().max();
        let until = filter.earliest_until(now()).map_err(ImageError::Invalid)?;

        let patterns = Vec::from_iter(filter.values("reference").iter().map(|pattern| Glob::for_name(pattern)));

        // The caller's patterns and labels are compared once the lock is free.
        let candidates = {
            let state = self.state();
            let is_wanted = |image: &&Image| {
                let at = image.file.created_at();
                before.is_none_or(|t| at < t)
                    && since.is_none_or(|t| at > t)
                    && until.is_none_or(|t| at < t)
                    && match dangling {
                        Some(true) => state.is_dangling(&image.id),
                        Some(false) => state.names_of(&image.id).next().is_some(),
                        None => all || !state.is_intermediate(&image.id),
                    }
            };
            let with_names =
                |image: &Image| (summary(&state, image), Vec::from_iter(state.names_of(&image.id).cloned()));
            Vec::from_iter(state.images().filter(is_wanted).map(with_names))
        };
        let mut images = Vec::new();
        for (mut summary, mut names) in candidates {
            if !patterns.is_empty() {
                names.retain(|name| matches_any(&patterns, name));
                if names.is_empty() {
                    continue;
                }
                (summary.repo_tags, summary.repo_digests) = shown(names.iter());
            }
            if filter.labels_match(&summary.labels) {
                images.push(summary);
            }
        }
        images.sort_by(|a, b| b.created.cmp(&a.created).then_with(|| a.id.cmp(&b.id)));
        Ok(images)
    }

    /// Returns the ids of an image and of all that were built or committed from it here.
    pub fn descendants(&self, ancestor: &ImageId) -> BTreeSet<ImageId> {
        let mut open = vec![ancestor.clone()];
        let mut found = BTreeSet::new();
        let state = self.state();
        open.extend(state.built_on(ancestor).map(|image| image.id.clone()));
        while let Some(id) = open.pop() {
            if found.insert(id.clone()) {
                open.extend(state.children(&id).map(|child| child.id.clone()));
            }
        }
        found
    }

    /// `docker image inspect`.
    pub fn inspect(&self, name_or_id: &str) -> Result<ImageDetails> {
        let image = self.image(name_or_id)?;
        let raw: serde_json::Value = serde_json::from_slice(&self.raw_config(&image.id)?)
            .map_err(|error| ImageError::Internal(format!("the image's config cannot be read: {error}")))?;
        // A separate statement, because a lock guard inside the struct literal would live until its end, and
        // `rootfs_layers` takes the same lock.
        let summary = summary(&self.state(), &image);
        Ok(ImageDetails {
            summary,
            raw_config: raw.get("config").cloned().unwrap_or_default(),
            layer_dirs: self.rootfs_layers(&image.id)?,
            last_tagged: image.kept.last_tagged,
            file: image.file,
        })
    }

    /// `docker history`, newest first.
    pub fn history(&self, name_or_id: &str) -> Result<Vec<HistoryItem>> {
        let image = self.image(name_or_id)?;
        let mut diff_ids = image.file.rootfs.diff_ids.iter();
        let mut items = Vec::new();
        for step in &image.file.history {
            let layer = if step.empty_layer { None } else { diff_ids.next() };
            let size_bytes = match layer {
                Some(id) => self.inner.layers.need(id)?.size_bytes,
                None => 0,
            };
            items.push(HistoryItem {
                id: None,
                created: Timestamp::parse_rfc3339(&step.created).unwrap_or(Timestamp::ZERO),
                created_by: step.created_by.clone(),
                tags: Vec::new(),
                size_bytes,
                comment: step.comment.clone(),
            });
        }
        items.reverse();
        let state = self.state();
        let lineage = std::iter::successors(Some(&image), |child| state.image(child.kept.parent.as_ref()?));
        for (item, image) in items.iter_mut().zip(lineage) {
            item.tags = summary(&state, image).repo_tags;
            item.id = Some(image.id.clone());
        }
        Ok(items)
    }

    /// Returns for each image the size of its layers that another image has, too.
    pub fn shared_bytes(&self) -> BTreeMap<ImageId, u64> {
        let layers_of = |image: &Image| (image.id.clone(), image.file.rootfs.diff_ids.iter().cloned().collect());
        let images: BTreeMap<ImageId, BTreeSet<_>> = self.state().images().map(layers_of).collect();
        let mut seen = BTreeSet::new();
        let shared: BTreeSet<_> = images.values().flatten().filter(|layer| !seen.insert(*layer)).cloned().collect();
        let size = |layer| self.inner.layers.get(layer).map_or(0, |layer| layer.size_bytes);
        images.iter().map(|(id, layers)| (id.clone(), layers.intersection(&shared).map(size).sum())).collect()
    }

    /// Returns the disk usage of all images.
    pub fn usage(&self) -> ImageUsage {
        // Layers that only the build cache has are counted there.
        let needed = self.state().needed_layers();
        ImageUsage {
            layers_bytes: needed.iter().filter_map(|id| self.inner.layers.get(id)).map(|layer| layer.size_bytes).sum(),
        }
    }
}

pub(super) fn summary(state: &State, image: &Image) -> ImageSummary {
    let (repo_tags, repo_digests) = shown(state.names_of(&image.id));
    ImageSummary {
        id: image.id.clone(),
        parent: image.kept.parent.clone(),
        repo_tags,
        repo_digests,
        created: image.file.created_at(),
        size_bytes: image.size_bytes,
        labels: image.file.config.labels.clone(),
    }
}

fn shown<'a>(names: impl Iterator<Item = &'a Reference>) -> (Vec<String>, Vec<String>) {
    let (tags, digests): (Vec<_>, Vec<_>) = names.partition(|name| name.digest.is_none());
    let familiar = |names: Vec<&Reference>| names.into_iter().map(Reference::familiar).collect();
    (familiar(tags), familiar(digests))
}

/// A pattern may match the short or the full name, with or without its tag.
fn matches_any(patterns: &[Glob], name: &Reference) -> bool {
    let forms = [name.familiar(), name.familiar_name(), name.to_string(), name.name()];
    patterns.iter().any(|pattern| forms.iter().any(|form| pattern.matches(form)))
}
