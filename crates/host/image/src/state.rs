//! The image database as a value: images, names, and the layers that are needed.
//!
//! Pure, without access to disks or registries. The store keeps it under a lock, and saves it after each change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skep_model::Timestamp;
use skep_model::containers::reference::{Reference, STACK_DOMAIN};

use super::config::ImageFile;
use super::id::{DiffId, Digest, ImageId};

/// An image whose layers are all present.
#[derive(Clone, Debug)]
pub(super) struct Image {
    pub(super) id: ImageId,
    pub(super) file: Arc<ImageFile>,
    pub(super) size_bytes: u64,
    pub(super) kept: Kept,
}

/// Data of an image that is not in its config.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Kept {
    /// Image from which it was committed on this host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) parent: Option<ImageId>,
    /// Original manifest from the registry. It is pushed unchanged, so that the digest stays the same.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) manifest: Option<Digest>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_tagged: Option<Timestamp>,
    /// True if `docker build` made it on this host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) built: bool,
    /// True if it was built under a stack's name. It goes once it has lost that name and its last revision.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_of_stack: bool,
    /// True if it came from another host of the swarm.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) received: bool,
    /// Manifest or index by which it was pulled without credentials. Other hosts may ask for it by this digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) public: Option<Digest>,
    /// Indexes that led to its manifest at the last pull, from the top down.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) indexes: Vec<Digest>,
    /// Time of its last pull or fetch. Absent if a user also built, loaded, imported, committed or tagged it here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) obtained: Option<Timestamp>,
    /// Time at which its last container was removed. It is saved with the next change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) released: Option<Timestamp>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    images: BTreeMap<ImageId, Image>,
    /// Normalised references, by tag or by digest.
    references: BTreeMap<Reference, ImageId>,
    /// Tags that the swarm has supplied. They follow the swarm, and this host does not offer them.
    borrowed: BTreeSet<Reference>,
    /// Layers of removed images that containers still need.
    orphans: BTreeMap<ImageId, Vec<DiffId>>,
    /// Containers and their layers, as reported by the engine.
    holds: BTreeMap<String, (ImageId, Vec<DiffId>)>,
    /// Layers that a current operation needs.
    leases: BTreeMap<DiffId, usize>,
    /// True once the engine has reported all containers after the start.
    told: bool,
}

/// Content of `images/state.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    pub(super) version: u32,
    pub(super) images: BTreeMap<ImageId, Kept>,
    pub(super) references: BTreeMap<String, ImageId>,
    pub(super) orphans: BTreeMap<ImageId, Vec<DiffId>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) borrowed: Vec<String>,
}

pub(super) const VERSION: u32 = 1;

impl State {
    /// Restores the saved state. Drops the names of images that could not be read.
    pub(super) fn restore(images: Vec<Image>, saved: &Saved) -> Self {
        let images: BTreeMap<ImageId, Image> = images.into_iter().map(|image| (image.id.clone(), image)).collect();
        let references = saved.references.iter().filter(|(_, id)| images.contains_key(*id));
        let references = references.filter_map(|(name, id)| Some((name.parse().ok()?, id.clone()))).collect();
        let borrowed = saved.borrowed.iter().filter_map(|name| name.parse().ok()).collect();
        Self { references, borrowed, orphans: saved.orphans.clone(), images, ..Self::default() }
    }

    pub(super) fn saved(&self) -> Saved {
        Saved {
            version: VERSION,
            images: self.images.values().map(|image| (image.id.clone(), image.kept.clone())).collect(),
            references: self.references.iter().map(|(name, id)| (name.to_string(), id.clone())).collect(),
            orphans: self.orphans.clone(),
            borrowed: self.borrowed.iter().map(Reference::to_string).collect(),
        }
    }

    pub(super) fn image(&self, id: &ImageId) -> Option<&Image> {
        self.images.get(id)
    }

    pub(super) fn images(&self) -> impl Iterator<Item = &Image> {
        self.images.values()
    }

    /// Adds an image. If it exists, only the facts about its origin are updated.
    pub(super) fn add(&mut self, image: Image) {
        match self.images.get_mut(&image.id) {
            Some(there) => {
                there.kept.built |= image.kept.built;
                there.kept.received &= image.kept.received;
                there.kept.obtained = there.kept.obtained.and(image.kept.obtained);
                // The indexes of a public image are its proof for other hosts.
                if image.kept.public.is_some() || (there.kept.public.is_none() && image.kept.manifest.is_some()) {
                    there.kept.indexes = image.kept.indexes;
                }
                there.kept.public = image.kept.public.or(there.kept.public.take());
                there.kept.manifest = image.kept.manifest.or(there.kept.manifest.take());
            }
            None => {
                self.images.insert(image.id.clone(), image);
            }
        }
    }

    pub(super) fn delete(&mut self, id: &ImageId) -> Option<Image> {
        let image = self.images.remove(id)?;
        if self.is_held(id) {
            self.orphans.insert(id.clone(), image.file.rootfs.diff_ids.clone());
        }
        Some(image)
    }

    /// Deletes an image that another one has replaced. Its layers are kept if a container uses them, and also until the
    /// engine has reported all containers after the start.
    pub(super) fn retire(&mut self, id: &ImageId) {
        if let Some(image) = self.delete(id)
            && !self.told
        {
            self.orphans.insert(id.clone(), image.file.rootfs.diff_ids.clone());
        }
    }

    pub(super) fn children<'a>(&'a self, id: &'a ImageId) -> impl Iterator<Item = &'a Image> {
        self.images.values().filter(move |image| image.kept.parent.as_ref() == Some(id))
    }

    /// Records that an image was committed from another, if their histories show it. So parents form no circle.
    pub(super) fn set_parent(&mut self, id: &ImageId, parent: &ImageId) {
        let Some(below) = self.images.get(parent).map(|image| image.file.clone()) else { return };
        if let Some(image) = self.images.get_mut(id)
            && image.file.history.split_last().is_some_and(|(_, earlier)| earlier == below.history)
            && image.file.rootfs.diff_ids.starts_with(&below.rootfs.diff_ids)
        {
            image.kept.parent = Some(parent.clone());
        }
    }

    pub(super) fn has_children(&self, id: &ImageId) -> bool {
        self.children(id).next().is_some()
    }

    /// Whether an image has no tag and no other was committed from it. A name with a digest does not count.
    pub(super) fn is_dangling(&self, id: &ImageId) -> bool {
        self.names_of(id).all(|name| name.digest.is_some()) && !self.has_children(id)
    }

    /// Whether an image is only there as the parent of another.
    pub(super) fn is_intermediate(&self, id: &ImageId) -> bool {
        self.names_of(id).next().is_none() && self.has_children(id)
    }

    /// A build records no parent, but its image begins with the layers of its base.
    pub(super) fn built_on(&self, id: &ImageId) -> impl Iterator<Item = &Image> {
        let base = self.images.get(id).map(|image| &image.file.rootfs.diff_ids).filter(|layers| !layers.is_empty());
        self.images.values().filter(move |image| {
            let layers = &image.file.rootfs.diff_ids;
            base.is_some_and(|base| layers.len() > base.len() && layers.starts_with(base))
        })
    }

    /// Sets the image of a name with tag or digest, and returns the previous one.
    pub(super) fn name(&mut self, reference: Reference, id: ImageId, now: Timestamp) -> Option<ImageId> {
        if reference.digest.is_none()
            && let Some(image) = self.images.get_mut(&id)
        {
            image.kept.last_tagged = Some(now);
            image.kept.is_of_stack |= image.kept.built && reference.domain == STACK_DOMAIN;
        }
        self.borrowed.remove(&reference);
        self.references.insert(reference, id)
    }

    /// Sets a tag to the image that it stands for in the swarm, unless a user has set it here.
    pub(super) fn borrow_name(&mut self, tag: Reference, id: ImageId) {
        if self.named(&tag).is_none() || self.is_borrowed(&tag) {
            self.borrowed.insert(tag.clone());
            self.references.insert(tag, id);
        }
    }

    /// Earlier releases kept no list, but only the swarm named an image that came by its id from another host.
    pub(super) fn is_borrowed(&self, tag: &Reference) -> bool {
        let image = self.named(tag).and_then(|id| self.image(id));
        image.is_some_and(|image| self.borrowed.contains(tag) || (image.kept.received && image.kept.public.is_none()))
    }

    /// Makes an image this host's own. A name that a user gives it here is then found in the swarm, and is not lost to
    /// a clean-up.
    pub(super) fn claim(&mut self, id: &ImageId) {
        if let Some(image) = self.images.get_mut(id) {
            image.kept.received = false;
            image.kept.obtained = None;
        }
    }

    /// Returns the time of an image's last pull or fetch, or `None` if it could not be had again or another image was
    /// committed from it.
    pub(super) fn obtained(&self, image: &Image) -> Option<Timestamp> {
        // Earlier releases stored no time. They did not tell pulled images from loaded ones, but did mark fetched ones.
        let obtained = image.kept.obtained.or(image.kept.received.then_some(Timestamp::ZERO));
        obtained.filter(|_| !self.has_children(&image.id))
    }

    /// Returns the time of a stack's build that only revisions may still need. A later build has taken its name, or it
    /// is a preview's.
    pub(super) fn past_build(&self, image: &Image) -> Option<Timestamp> {
        let is_of_preview = |name: &Reference| {
            let stack = name.path.split('/').next().unwrap_or_default();
            name.domain == STACK_DOMAIN && skep_model::deploys::stack::previews::split(stack).is_some()
        };
        let is_past = || self.names_of(&image.id).all(|name| name.digest.is_some() || is_of_preview(name));
        image.kept.last_tagged.filter(|_| image.kept.is_of_stack && is_past() && !self.has_children(&image.id))
    }

    /// Returns the time at which an image arrived, if a clean-up may remove it.
    pub(super) fn removable_since(&self, image: &Image) -> Option<Timestamp> {
        self.obtained(image).or_else(|| self.past_build(image))
    }

    /// Notes the pull of an image that may have been here before.
    pub(super) fn obtain_again(&mut self, id: &ImageId, now: Timestamp) {
        if let Some(image) =
            self.images.get_mut(id).filter(|image| image.kept.obtained.is_some() || image.kept.received)
        {
            image.kept.obtained = Some(now);
        }
    }

    pub(super) fn unname(&mut self, reference: &Reference) -> Option<ImageId> {
        self.borrowed.remove(reference);
        self.references.remove(reference)
    }

    pub(super) fn named(&self, reference: &Reference) -> Option<&ImageId> {
        self.references.get(reference)
    }

    /// Returns all names of an image, sorted by their full texts, as in Docker.
    pub(super) fn names_of<'a>(&'a self, id: &'a ImageId) -> impl Iterator<Item = &'a Reference> {
        let mut names = Vec::from_iter(self.references.iter().filter(|(_, named)| *named == id).map(|(name, _)| name));
        names.sort_by_cached_key(|name| name.to_string());
        names.into_iter()
    }

    pub(super) fn tags_in<'a>(&'a self, repository: &'a Reference) -> impl Iterator<Item = &'a Reference> {
        let same = move |r: &&Reference| r.domain == repository.domain && r.path == repository.path && r.tag.is_some();
        self.references.keys().filter(same)
    }

    /// Finds an image by its id, or by a digest that a registry knows it by.
    pub(super) fn with_digest(&self, digest: &Digest) -> Option<&Image> {
        let named = || self.references.iter().find(|(name, _)| name.digest.as_deref() == Some(digest.as_str()));
        self.images.get(digest).or_else(|| self.images.get(named()?.1))
    }

    /// Finds an image by reference, id, or unique id prefix.
    pub(super) fn find(&self, text: &str) -> Result<&Image, Lookup> {
        let hex = text.strip_prefix("sha256:").unwrap_or(text);
        if let Some(image) = format!("sha256:{hex}").parse::<Digest>().ok().and_then(|id| self.with_digest(&id)) {
            return Ok(image);
        }
        // A name takes precedence over an id prefix, as in moby.
        let parsed = text.parse::<Reference>();
        if let Ok(reference) = &parsed
            && let Some(image) = self.lookup_keys(reference).iter().find_map(|key| self.references.get(key))
        {
            return self.images.get(image).ok_or_else(|| Lookup::Missing(reference.familiar()));
        }
        // For a local image, the digest in a service's reference is the image's id.
        if let Some(image) = parsed.as_ref().ok().and_then(|name| self.images.get(&name.digest.as_ref()?.parse().ok()?))
        {
            return Ok(image);
        }
        if !hex.is_empty() && hex.len() <= 64 && hex.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b)) {
            let mut matching = self.images.values().filter(|image| image.id.hex().starts_with(hex));
            if let (Some(image), None) = (matching.next(), matching.next()) {
                return Ok(image);
            }
        }
        match parsed {
            Ok(reference) => Err(Lookup::Missing(reference.familiar())),
            Err(_) if text.starts_with("sha256:") || hex.len() == 64 => Err(Lookup::Missing(text.to_owned())),
            Err(error) => Err(Lookup::Invalid(error)),
        }
    }

    /// Returns the keys for a user's reference. With both a tag and a digest, only the digest counts.
    fn lookup_keys(&self, reference: &Reference) -> Vec<Reference> {
        let bare = Reference { tag: None, digest: None, ..reference.clone() };
        match (&reference.digest, reference.tag_or_latest()) {
            (Some(_), _) => vec![Reference { digest: reference.digest.clone(), ..bare }],
            (None, tag) => vec![Reference { tag: tag.map(str::to_owned), ..bare }],
        }
    }

    pub(super) fn hold(&mut self, container_id: &str, id: &ImageId) -> Option<Vec<DiffId>> {
        let diff_ids = match self.images.get(id) {
            Some(image) => image.file.rootfs.diff_ids.clone(),
            None => self.orphans.get(id)?.clone(),
        };
        self.holds.insert(container_id.to_owned(), (id.clone(), diff_ids.clone()));
        Some(diff_ids)
    }

    pub(super) fn is_held(&self, id: &ImageId) -> bool {
        self.holds.values().any(|(held, _)| held == id)
    }

    pub(super) fn release(&mut self, container_id: &str, now: Timestamp) {
        if let Some(image) = self.holds.remove(container_id).and_then(|(id, _)| self.images.get_mut(&id)) {
            image.kept.released = Some(now);
        }
        if self.told {
            self.drop_orphans();
        }
    }

    /// Called when all containers have been reported. From now on, orphans that no container uses are not needed.
    pub(super) fn drop_orphans(&mut self) {
        self.told = true;
        let held: BTreeSet<&ImageId> = self.holds.values().map(|(id, _)| id).collect();
        self.orphans.retain(|id, _| held.contains(id));
    }

    pub(super) fn lease(&mut self, diff_ids: &[DiffId]) {
        for diff_id in diff_ids {
            *self.leases.entry(diff_id.clone()).or_default() += 1;
        }
    }

    pub(super) fn end_lease(&mut self, diff_ids: &[DiffId]) {
        for diff_id in diff_ids {
            if let Some(count) = self.leases.get_mut(diff_id) {
                *count -= 1;
                if *count == 0 {
                    self.leases.remove(diff_id);
                }
            }
        }
    }

    /// Returns all layers that must be kept.
    pub(super) fn needed_layers(&self) -> BTreeSet<DiffId> {
        let images = self.images.values().flat_map(|image| &image.file.rootfs.diff_ids);
        let orphans = self.orphans.values().flatten();
        let holds = self.holds.values().flat_map(|(_, diff_ids)| diff_ids);
        images.chain(orphans).chain(holds).chain(self.leases.keys()).cloned().collect()
    }

    pub(super) fn manifests(&self) -> BTreeSet<Digest> {
        let all = self.images.values().map(|image| &image.kept);
        all.flat_map(|kept| kept.manifest.iter().chain(&kept.public).chain(&kept.indexes)).cloned().collect()
    }
}

/// Reason why no image was found.
#[derive(Debug)]
pub(super) enum Lookup {
    /// The name as Docker repeats it, with its implied tag.
    Missing(String),
    Invalid(skep_model::containers::reference::InvalidReference),
}

/// Returns the key for a tag.
pub(super) fn tag_key(reference: &Reference) -> Reference {
    Reference {
        tag: Some(reference.tag.clone().unwrap_or_else(|| "latest".to_owned())),
        digest: None,
        ..reference.clone()
    }
}

/// Returns the key for a manifest's digest.
pub(super) fn digest_key(reference: &Reference, digest: &Digest) -> Reference {
    Reference { tag: None, digest: Some(digest.to_string()), ..reference.clone() }
}
