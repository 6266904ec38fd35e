//! `docker save`: writes an archive that every version of `docker load` can read. Like those of moby 25 and later, it
//! is also an OCI layout.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};

use serde::Serialize;
use skep_model::containers::reference::Reference;

use super::archive::BodyWriter;
use super::compress::Compression;
use super::id::{Digest, ImageId};
use super::layer::Layer;
use super::registry::manifest::{self, Descriptor, Index, OCI_CONFIG, OCI_INDEX, OCI_MANIFEST};
use super::state::{Image, tag_key};
use super::types::ByteStream;
use super::{ImageError, ImageStore, Result};
use crate::boxed;

/// One entry of `manifest.json`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listed {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
    /// The image from which it was committed, if the archive has that one, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    parent: Option<ImageId>,
}

impl Listed {
    pub(super) fn new(manifest: &manifest::Manifest, names: &BTreeSet<Reference>) -> Self {
        Self {
            config: blob_name(&manifest.config.digest),
            repo_tags: (!names.is_empty()).then(|| names.iter().map(Reference::familiar).collect()),
            layers: manifest.layers.iter().map(|layer| blob_name(&layer.digest)).collect(),
            parent: None,
        }
    }
}

impl ImageStore {
    /// Returns a `docker save` tar of the named images. A name without a tag means all tags of the repository. All
    /// names are checked before this returns.
    #[boxed]
    pub async fn save(&self, names: &[String]) -> Result<ByteStream> {
        let mut wanted: BTreeMap<ImageId, BTreeSet<Reference>> = BTreeMap::new();
        for name in names {
            for (id, reference) in self.named(name)? {
                wanted.entry(id).or_default().extend(reference);
            }
        }
        let mut images = Vec::new();
        let mut leases = Vec::new();
        for (id, references) in wanted {
            let image = self.image(id.as_str())?;
            leases.push(self.lease(&image.file.rootfs.diff_ids));
            let raw = self.raw_config(&id)?;
            self.emit("save", id.as_str(), &id, id.as_str());
            images.push((image, raw, references));
        }
        let (mut writer, stream) = BodyWriter::channel();
        let store = self.clone();
        // If the reader disconnects, the next write fails and ends this task.
        tokio::task::spawn_blocking(move || {
            let outcome = store.write_archive(&images, &mut writer);
            drop(leases);
            match outcome {
                Ok(()) => drop(writer.flush()),
                Err(error) => writer.fail(&error),
            }
        });
        Ok(stream)
    }

    /// Returns the images that a name refers to, with the tags to write.
    fn named(&self, name: &str) -> Result<Vec<(ImageId, Option<Reference>)>> {
        let id = self.resolve(name);
        let Ok(reference) = name.parse::<Reference>() else { return Ok(vec![(id?, None)]) };
        let state = self.state();
        if reference.tag.is_none() && reference.digest.is_none() {
            let tags = state.tags_in(&reference).filter_map(|tag| Some((state.named(tag)?.clone(), Some(tag.clone()))));
            let tags: Vec<_> = tags.collect();
            if !tags.is_empty() {
                return Ok(tags);
            }
        }
        let key = tag_key(&reference);
        let tagged = reference.digest.is_none() && state.named(&key).is_some();
        Ok(vec![(id?, tagged.then_some(key))])
    }

    fn write_archive(&self, images: &[(Image, Vec<u8>, BTreeSet<Reference>)], output: &mut BodyWriter) -> Result<()> {
        let mut archive = Archive::new(output);
        let mut listed = Vec::new();
        let mut manifests = Vec::new();
        for (image, raw, references) in images {
            let mut layers = Vec::new();
            for diff_id in &image.file.rootfs.diff_ids {
                let layer = self.inner.layers.need(diff_id)?;
                archive.layer(self, &layer)?;
                layers.push(Descriptor::new(
                    &manifest::layer_type(Compression::None),
                    diff_id.clone(),
                    layer.tar_bytes,
                ));
            }
            let config = archive.blob(raw)?;
            let config = Descriptor::new(OCI_CONFIG, config, raw.len() as u64);
            let manifest =
                manifest::Manifest { schema_version: 2, media_type: Some(OCI_MANIFEST.to_owned()), config, layers };
            let parent =
                image.kept.parent.clone().filter(|parent| images.iter().any(|(other, ..)| other.id == *parent));
            listed.push(Listed { parent, ..Listed::new(&manifest, references) });
            let manifest = json(&manifest)?;
            let descriptor = Descriptor::new(OCI_MANIFEST, archive.blob(&manifest)?, manifest.len() as u64);
            manifests.extend(described(&descriptor, references));
        }
        archive.finish(manifests, &listed)
    }
}

/// Returns one descriptor per name, or one without a name.
pub(super) fn described(descriptor: &Descriptor, references: &BTreeSet<Reference>) -> Vec<Descriptor> {
    if references.is_empty() {
        return vec![descriptor.clone()];
    }
    let annotated = references.iter().map(|reference| {
        let annotations = BTreeMap::from([
            ("io.containerd.image.name".to_owned(), reference.to_string()),
            ("org.opencontainers.image.ref.name".to_owned(), reference.tag.clone().unwrap_or_default()),
        ]);
        Descriptor { annotations: Some(annotations), ..descriptor.clone() }
    });
    annotated.collect()
}

pub(super) struct Archive<W: Write> {
    builder: tar::Builder<W>,
    written: BTreeSet<Digest>,
}

impl<W: Write> Archive<W> {
    pub(super) fn new(output: W) -> Self {
        Self { builder: tar::Builder::new(output), written: BTreeSet::new() }
    }

    pub(super) fn finish(mut self, manifests: Vec<Descriptor>, listed: &[Listed]) -> Result<()> {
        let index = Index { schema_version: 2, media_type: Some(OCI_INDEX.to_owned()), manifests };
        self.file("index.json", &json(&index)?)?;
        if !listed.is_empty() {
            self.file("manifest.json", &json(&listed)?)?;
        }
        self.file("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)?;
        self.builder.finish().map_err(ImageError::io("write", "the archive"))
    }

    pub(super) fn append(&mut self, name: &str, size: u64, data: impl Read) -> Result<()> {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_mode(0o644);
        header.set_size(size);
        // A fixed time, so that the same images always have the same archive.
        header.set_mtime(0);
        self.builder.append_data(&mut header, name, data).map_err(ImageError::io("write", "the archive"))
    }

    fn file(&mut self, name: &str, bytes: &[u8]) -> Result<()> {
        self.append(name, bytes.len() as u64, bytes)
    }

    pub(super) fn blob(&mut self, bytes: &[u8]) -> Result<Digest> {
        let digest = Digest::of(bytes);
        if self.written.insert(digest.clone()) {
            self.file(&blob_name(&digest), bytes)?;
        }
        Ok(digest)
    }

    fn layer(&mut self, store: &ImageStore, layer: &Layer) -> Result<()> {
        if !self.written.insert(layer.diff_id.clone()) {
            return Ok(());
        }
        let tar = store.inner.layers.tar(layer)?;
        self.append(&blob_name(&layer.diff_id), layer.tar_bytes, tar.take(layer.tar_bytes))
    }
}

pub(super) fn blob_name(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

fn json(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| ImageError::Internal(error.to_string()))
}
