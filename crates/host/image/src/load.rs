//! `docker load`: reads images from a `docker save` archive or an OCI layout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use skep_model::containers::reference::Reference;
use skep_os::clock::now;
use skep_os::try_blocking;

use super::archive::{BodyReader, Members};
use super::id::{DiffId, Digest, ImageId};
use super::layer::Incoming;
use super::progress::{Progress, ProgressSender};
use super::registry::manifest::Index;
use super::registry::platforms::{fit, newest_platform};
use super::registry::search::find_stored;
use super::state::{Kept, tag_key};
use super::store::{Lease, parse_config};
use super::types::ByteStream;
use super::{ImageError, ImageStore, Result};
use crate::{Platform, boxed};

/// One entry of `manifest.json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Option<Vec<String>>,
    #[serde(default)]
    parent: Option<String>,
}

/// An image of the archive, from either kind of list.
struct Found {
    config: Vec<u8>,
    names: Vec<Reference>,
    /// Names of the members, from the bottom up, each with the digest and size that the archive states.
    layers: Vec<(String, Option<(Digest, u64)>)>,
    manifest: Option<Vec<u8>>,
    /// The image from which it was committed.
    parent: Option<ImageId>,
}

/// Returns the reason why an image may not get a name.
pub type NameCheck = dyn Fn(&Reference) -> Result<(), String> + Send + Sync;

impl ImageStore {
    /// Reads a `docker save` tar or an OCI layout, which may be compressed. If `platforms` has any, images of other
    /// platforms are skipped.
    #[boxed]
    pub async fn load(
        &self,
        input: ByteStream,
        platforms: Vec<Platform>,
        progress: ProgressSender,
    ) -> Result<Vec<ImageId>> {
        self.load_checked(input, platforms, None, progress).await
    }

    /// With `check`, the sender is not trusted. Nothing is loaded unless all names pass, and layers that the store has
    /// are read, too: otherwise an archive could claim another image's layers by their ids.
    #[boxed]
    pub async fn load_checked(
        &self,
        input: ByteStream,
        platforms: Vec<Platform>,
        check: Option<Box<NameCheck>>,
        progress: ProgressSender,
    ) -> Result<Vec<ImageId>> {
        let reader = BodyReader::new(input);
        let scratch = self.inner.layers.scratch()?;
        let members = Arc::new(try_blocking(move || Members::read(reader, scratch)).await?);
        let found = {
            let members = members.clone();
            try_blocking(move || of_platforms(find_images(&members, &platforms)?, &platforms)).await?
        };
        if let Some(check) = &check {
            found.iter().flat_map(|image| &image.names).try_for_each(check).map_err(ImageError::Unauthorized)?;
        }
        let mut proven = check.map(|_| BTreeSet::new());
        let parents = Vec::from_iter(found.iter().map(|image| image.parent.clone()));
        let mut ids = Vec::new();
        for image in found {
            let outcome = self.load_one(&members, image, &mut proven, &progress).await;
            if outcome.is_err() {
                self.drop_incomplete_images().await?;
                self.collect_garbage().await?;
            }
            ids.push(outcome?);
        }
        let links = ids.iter().zip(parents).filter_map(|(id, parent)| Some((id, parent?)));
        let links = Vec::from_iter(links.filter(|(_, parent)| ids.contains(parent)));
        if !links.is_empty() {
            self.change(|state| links.iter().for_each(|(id, parent)| state.set_parent(id, parent))).await?;
        }
        Ok(ids)
    }

    /// `proven` has the layers that an untrusted archive has shown so far.
    async fn load_one(
        &self,
        members: &Arc<Members>,
        image: Found,
        proven: &mut Option<BTreeSet<DiffId>>,
        progress: &ProgressSender,
    ) -> Result<ImageId> {
        let _lease = self.register_all(members.clone(), &image, proven, progress.clone()).await?;
        let id = self.add_image(image.config, Kept::default(), image.manifest.into_iter().collect()).await?;
        self.emit("load", id.as_str(), &id, id.as_str());
        for name in &image.names {
            let key = tag_key(name);
            let before = self.change(|state| state.name(key.clone(), id.clone(), now())).await?;
            if let Some(old) = before.filter(|old| *old != id) {
                let name = key.familiar();
                let text =
                    format!("The image {name} already exists, renaming the old one with ID {old} to empty string\n");
                progress.send(Progress::stream(text)).await;
            }
            self.emit("tag", id.as_str(), &id, &key.familiar());
            progress.send(Progress::stream(format!("Loaded image: {}\n", key.familiar()))).await;
        }
        if image.names.is_empty() {
            progress.send(Progress::stream(format!("Loaded image ID: {id}\n"))).await;
        }
        Ok(id)
    }

    async fn register_all(
        &self,
        members: Arc<Members>,
        image: &Found,
        proven: &mut Option<BTreeSet<DiffId>>,
        progress: ProgressSender,
    ) -> Result<Lease> {
        let diff_ids = parse_config(&image.config)?.rootfs.diff_ids;
        if diff_ids.len() != image.layers.len() {
            return Err(ImageError::Invalid(format!(
                "invalid manifest, layers length mismatch: expected {}, got {}",
                image.layers.len(),
                diff_ids.len()
            )));
        }
        let lease = self.lease(&diff_ids);
        // Loading an image again is how users mend it.
        self.check_layers(diff_ids.clone()).await?;
        // An image may have a layer twice.
        let mut work: BTreeMap<_, _> = diff_ids.into_iter().zip(image.layers.iter().cloned()).collect();
        work.retain(|diff_id, _| match proven {
            Some(proven) => proven.insert(diff_id.clone()),
            None => self.inner.layers.get(diff_id).is_none(),
        });
        let store = self.clone();
        let register = move |(diff_id, (name, digest)): (DiffId, (String, _))| {
            let (store, members, progress) = (store.clone(), members.clone(), progress.clone());
            try_blocking(move || {
                let file = members.need(&name)?;
                let total = std::fs::metadata(file).map_err(ImageError::io("read", file))?.len();
                let short = diff_id.short().to_owned();
                let mut shown = 0;
                let incoming = Incoming { file, digest, diff_id: Some(diff_id) };
                store.inner.layers.register(&incoming, |done| {
                    if done == total || done - shown > PROGRESS_STEP_BYTES {
                        shown = done;
                        progress.offer(Progress::transfer(&short, "Loading layer", done, total));
                    }
                })
            })
        };
        // All layers end before an error is returned, so that the caller's clean-up finds them.
        let results: Vec<_> = futures_util::stream::iter(work).map(register).buffered(LAYERS_AT_ONCE).collect().await;
        results.into_iter().try_for_each(|result| result.map(drop)).map(|()| lease)
    }
}

const LAYERS_AT_ONCE: usize = 3;
const PROGRESS_STEP_BYTES: u64 = 512 * 1024;

fn of_platforms(images: Vec<Found>, platforms: &[Platform]) -> Result<Vec<Found>> {
    if platforms.is_empty() {
        return Ok(images);
    }
    let mut kept = Vec::new();
    for image in images {
        let file = parse_config(&image.config)?;
        let actual = Platform::of(&file);
        kept.extend(platforms.iter().any(|wanted| fit(wanted, &actual) > 0).then_some(image));
    }
    if kept.is_empty() {
        return Err(ImageError::NotFound("the archive has no image for the requested platform".to_owned()));
    }
    Ok(kept)
}

fn find_images(members: &Members, platforms: &[Platform]) -> Result<Vec<Found>> {
    if members.file("manifest.json").is_some() {
        return members
            .json::<Vec<Listed>>("manifest.json")?
            .into_iter()
            .map(|listed| from_list(members, listed))
            .collect();
    }
    if members.file("index.json").is_some() {
        return from_layout(members, platforms);
    }
    if members.file("repositories").is_some() {
        let repositories: BTreeMap<String, BTreeMap<String, String>> = members.json("repositories")?;
        let tags = repositories
            .iter()
            .flat_map(|(name, tags)| tags.iter().map(move |(tag, top)| (format!("{name}:{tag}"), top)));
        return tags.map(|(name, top)| from_parents(members, &name, top)).collect();
    }
    Err(ImageError::Invalid(
        "invalid archive: it has neither manifest.json (docker save) nor index.json (OCI layout)".to_owned(),
    ))
}

fn from_list(members: &Members, listed: Listed) -> Result<Found> {
    let mut names = Vec::new();
    for tag in listed.repo_tags.unwrap_or_default() {
        names.push(tag.parse::<Reference>().map_err(|e| ImageError::Invalid(format!("invalid tag {tag:?}: {e}")))?);
    }
    Ok(Found {
        config: members.bytes(&listed.config)?,
        names,
        layers: listed.layers.unwrap_or_default().into_iter().map(|name| (name, None)).collect(),
        manifest: None,
        parent: listed.parent.and_then(|id| id.parse().ok()),
    })
}

/// Reads the layout of Docker before 1.10: a directory for each layer, whose `json` names the layer below.
fn from_parents(members: &Members, name: &str, top: &str) -> Result<Found> {
    const MAX_LAYERS: usize = 127;
    let mut config: Map<String, Value> = members.json(&format!("{top}/json"))?;
    let mut next = top.to_owned();
    let mut layers = Vec::new();
    let mut diff_ids = Vec::new();
    while !next.is_empty() {
        if layers.len() == MAX_LAYERS {
            return Err(ImageError::Invalid(format!("invalid archive: {name} has more than {MAX_LAYERS} layers")));
        }
        let layer = format!("{next}/layer.tar");
        diff_ids.insert(0, super::layer::digest_of(members.need(&layer)?)?.0);
        layers.insert(0, (layer, None));
        next = members.json::<Value>(&format!("{next}/json"))?["parent"].as_str().unwrap_or_default().to_owned();
    }
    config.retain(|key, _| !matches!(key.as_str(), "id" | "parent" | "Size"));
    config.insert("rootfs".to_owned(), json!({ "type": "layers", "diff_ids": diff_ids }));
    Ok(Found {
        config: json!(config).to_string().into_bytes(),
        names: vec![super::store::parse_reference(name)?],
        layers,
        manifest: None,
        parent: None,
    })
}

fn from_layout(members: &Members, platforms: &[Platform]) -> Result<Vec<Found>> {
    let top: Index = members.json("index.json")?;
    let mut found: Vec<Found> = Vec::new();
    for descriptor in &top.manifests {
        let annotation = |key: &str| descriptor.annotations.as_ref().and_then(|a| a.get(key));
        let name = annotation("io.containerd.image.name")
            .or_else(|| annotation("org.opencontainers.image.ref.name").filter(|name| name.contains([':', '/'])));
        let name = name.and_then(|name| name.parse::<Reference>().ok());
        members.need(&blob_name(&descriptor.digest))?;
        // An archive may have the blobs of only some of its index's platforms.
        let read = |digest: &Digest| members.file(&blob_name(digest)).map(|_| blob(members, digest)).transpose();
        let host = newest_platform();
        let mut searches = platforms.iter().chain([&host]).map(|wanted| find_stored(&descriptor.digest, wanted, &read));
        let Some((manifest, bytes)) = searches.find_map(Result::transpose).transpose()? else { continue };
        let layers = manifest.layers.iter().map(|l| (blob_name(&l.digest), Some((l.digest.clone(), l.size))));
        let image = Found {
            config: blob(members, &manifest.config.digest)?,
            names: name.into_iter().collect(),
            layers: layers.collect(),
            manifest: None,
            parent: None,
        };
        match found.iter_mut().find(|other| other.config == image.config) {
            Some(other) => other.names.extend(image.names),
            None => found.push(Found { manifest: Some(bytes), ..image }),
        }
    }
    if found.is_empty() {
        return Err(ImageError::Invalid("invalid archive: it has no image for this platform".to_owned()));
    }
    for image in &found {
        for (name, digest) in &image.layers {
            verify(members, name, digest.as_ref())?;
        }
    }
    Ok(found)
}

fn blob_name(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

fn blob(members: &Members, digest: &Digest) -> Result<Vec<u8>> {
    let bytes = members.bytes(&blob_name(digest))?;
    let actual = Digest::of(&bytes);
    if actual == *digest {
        Ok(bytes)
    } else {
        Err(ImageError::DigestMismatch { expected: digest.to_string(), actual: actual.to_string() })
    }
}

fn verify(members: &Members, name: &str, digest: Option<&(Digest, u64)>) -> Result<()> {
    let Some((expected, _)) = digest else { return Ok(()) };
    let path = members.need(name)?;
    let (actual, _) = super::layer::digest_of(path)?;
    if actual == *expected {
        Ok(())
    } else {
        Err(ImageError::DigestMismatch { expected: expected.to_string(), actual: actual.to_string() })
    }
}
