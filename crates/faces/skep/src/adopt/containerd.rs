//! Reads containerd's image store, which dockerd uses with the feature `containerd-snapshotter`.
//!
//! The store keeps each image's blobs as a registry has them. dockerd shows the digest of the index or manifest as the
//! image's id; skep's id is the digest of the config.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Seek;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::{Value, json};
use skep_image::Digest;
use skep_model::containers::reference::Reference;

use super::bolt::{self, Pair};

const SYSTEM_CONFIG: &str = "/etc/containerd/config.toml";
const SYSTEM_ROOT: &str = "/var/lib/containerd";
const METADATA: &str = "io.containerd.metadata.v1.bolt/meta.db";
const BLOBS: &str = "io.containerd.content.v1.content/blobs/sha256";
const SNAPSHOTTER: &str = "io.containerd.snapshotter.v1.overlayfs";
/// Beginning of the name of an image without a tag.
const DANGLING: &str = "moby-dangling@";

pub(super) struct Containerd {
    pub(super) root: PathBuf,
    /// Digests of indexes or manifests by the image's name, without the intermediate images of builds.
    pub(super) targets: BTreeMap<String, String>,
    /// Numbers of the snapshots' directories, by the container's id.
    snapshots: BTreeMap<String, u64>,
}

pub(super) struct Image {
    pub(super) id: Digest,
    layers: Vec<Digest>,
}

fn each_pair(path: &Path, visit: &mut dyn FnMut(&[&str], &[u8])) -> anyhow::Result<()> {
    let file = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    for Pair { path, value } in bolt::pairs(&file).with_context(|| format!("{} is damaged", path.display()))? {
        visit(&Vec::from_iter(path.iter().map(|key| str::from_utf8(key).unwrap_or_default())), value);
    }
    Ok(())
}

/// Decodes Go's `uvarint`.
fn varint(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f))
}

/// Returns the tag that a name stands for, if it is one.
pub(super) fn tag_of(name: &str) -> Option<String> {
    name.parse::<Reference>().ok().filter(|name| name.digest.is_none()).map(|name| name.familiar())
}

/// Returns the root of the containerd that runs as a service of its own.
pub(super) fn system_root() -> PathBuf {
    let config = std::fs::read_to_string(SYSTEM_CONFIG).unwrap_or_default();
    PathBuf::from(configured_root(&config).unwrap_or(SYSTEM_ROOT))
}

/// Reads `root` from containerd's TOML. Those in its tables belong to plugins.
fn configured_root(config: &str) -> Option<&str> {
    let lines = config.lines().map(str::trim).take_while(|line| !line.starts_with('['));
    let (_, value) = lines.filter_map(|line| line.split_once('=')).find(|(key, _)| key.trim() == "root")?;
    value.split(['"', '\'']).nth(1).filter(|root| !root.is_empty())
}

impl Containerd {
    pub(super) fn is_at(root: &Path) -> bool {
        root.join(METADATA).is_file()
    }

    pub(super) fn open(root: &Path) -> anyhow::Result<Self> {
        let (mut targets, mut parents, mut keys) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        each_pair(&root.join(METADATA), &mut |path, value| {
            let text = || String::from_utf8_lossy(value).into_owned();
            match path {
                ["v1", "moby", "images", name, "target", "digest"] => _ = targets.insert((*name).to_owned(), text()),
                ["v1", "moby", "images", _, "labels", "org.mobyproject.image.parent"] => parents.push(text()),
                ["v1", "moby", "snapshots", "overlayfs", id, "name"] => _ = keys.insert(text(), (*id).to_owned()),
                _ => {}
            }
        })?;
        targets.retain(|name, target| !name.starts_with(DANGLING) || !parents.contains(target));
        let mut snapshots = BTreeMap::new();
        if !keys.is_empty() {
            each_pair(&root.join(SNAPSHOTTER).join("metadata.db"), &mut |path, value| {
                if let ["v1", "snapshots", key, "id"] = path {
                    snapshots.extend(keys.remove(*key).map(|container| (container, varint(value))));
                }
            })?;
        }
        Ok(Self { root: root.to_owned(), targets, snapshots })
    }

    fn blob(&self, digest: &Digest) -> PathBuf {
        self.root.join(BLOBS).join(digest.hex())
    }

    /// Finds the image for this host below an index or manifest, or else the one for any platform that was pulled.
    pub(super) fn image(&self, target: &str) -> anyhow::Result<Image> {
        let top: Digest = target.parse().ok().with_context(|| format!("{target:?} is no digest"))?;
        let read = |digest: &Digest| std::fs::read(self.blob(digest)).ok();
        let index: Value = read(&top).and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        let entries = index["manifests"].as_array().into_iter().flatten();
        let others = entries.filter(|entry| entry["platform"]["os"] == "linux");
        let others = others.filter_map(|entry| entry["digest"].as_str()?.parse().ok());
        for digest in std::iter::once(top).chain(others) {
            // containerd may have the manifest of a platform without its layers.
            if let Some((id, layers)) = skep_image::blobs_of_image(&digest, &read)?
                && layers.iter().chain([&id]).all(|blob| self.blob(blob).is_file())
            {
                return Ok(Image { id, layers });
            }
        }
        anyhow::bail!("{} lacks blobs of {target}: pull the image again", self.root.display())
    }

    /// Finds the image of a container's saved state.
    pub(super) fn image_of(&self, saved: &Value) -> anyhow::Result<Image> {
        self.image(saved["ImageManifest"]["digest"].as_str().or(saved["Image"].as_str()).unwrap_or_default())
    }

    /// Directory of a container's writable layer.
    pub(super) fn files(&self, container_id: &str) -> anyhow::Result<PathBuf> {
        let number = self.snapshots.get(container_id).context("containerd has no snapshot of it")?;
        Ok(self.root.join(format!("{SNAPSHOTTER}/snapshots/{number}/fs")).canonicalize()?)
    }

    /// Writes a `docker save` archive, and rewinds the file. The daemon checks each layer against the config.
    pub(super) fn write_archive(&self, image: &Image, tags: &[String], file: &mut File) -> anyhow::Result<()> {
        let mut archive = tar::Builder::new(file);
        archive.sparse(false);
        for blob in std::collections::BTreeSet::from_iter(image.layers.iter().chain([&image.id])) {
            let path = self.blob(blob);
            archive
                .append_path_with_name(&path, blob.hex())
                .with_context(|| format!("cannot read {}", path.display()))?;
        }
        let layers = Vec::from_iter(image.layers.iter().map(Digest::hex));
        let manifest = json!([{ "Config": image.id.hex(), "RepoTags": tags, "Layers": layers }]).to_string();
        let mut header = tar::Header::new_gnu();
        header.set_size(manifest.len() as u64);
        archive.append_data(&mut header, "manifest.json", manifest.as_bytes())?;
        Ok(archive.into_inner()?.rewind()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_was_moved_to_another_disk_is_found() {
        assert_eq!(configured_root("version = 2\nroot = \"/mnt/containerd\" # moved\n"), Some("/mnt/containerd"));
        assert_eq!(configured_root("#root = \"/var/lib/containerd\"\n[plugins.other]\nroot = '/other'\n"), None);
    }
}
