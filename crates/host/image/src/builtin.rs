//! The built-in image: skep's own binary as an image, so that a swarm can run something without a registry.
//!
//! The same binary has the same image id on every host, because the layer's tar and the config depend on nothing but
//! its content.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skep_model::containers::container::{ContainerConfig, Empty, StringOrList};
use skep_model::containers::reference::Reference;
use skep_os::file::{Durability, write};
use skep_os::{locked, try_blocking};

use super::config::{History, ImageFile, RootFs};
use super::id::{DiffId, ImageId};
use super::layer::Source;
use super::registry::platforms::host_platform;
use super::state::{Kept, tag_key};
use super::store::{Builtin, parse_reference};
use super::{ImageError, ImageStore, Result};
use crate::boxed;

const FILE: &str = "skep";
/// Always the same, so that the id does not depend on the time.
const CREATED: &str = "1970-01-01T00:00:00Z";

/// File from which the layer was last created, so that it need not be hashed at every start.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Made {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
    diff_id: DiffId,
}

/// Returns the file in which daemons of one machine share this binary's digest, if `SKEP_DIGEST_CACHE` names a folder.
/// The tests start a thousand hosts, and without SHA instructions each would hash for two seconds.
fn shared_digest(exe: &fs::Metadata) -> Option<PathBuf> {
    let folder = PathBuf::from(std::env::var_os("SKEP_DIGEST_CACHE")?);
    Some(folder.join(format!("{}-{}-{}-{}.{}", exe.dev(), exe.ino(), exe.len(), exe.mtime(), exe.mtime_nsec())))
}

impl ImageStore {
    /// Creates the image `name`, whose only file is the binary at `exe`, if it does not exist. From then on, a pull of
    /// `name` restores the image if it was removed, and no prune removes it.
    #[boxed]
    pub async fn ensure_builtin(&self, name: &str, exe: &Path) -> Result<ImageId> {
        let reference = parse_reference(name)?;
        let exe = fs::canonicalize(exe).map_err(ImageError::io("find", exe))?;
        let builtin = Builtin { name: tag_key(&reference), exe: exe.clone() };
        *locked(&self.inner.builtin) = Some(builtin);
        self.make_builtin(&reference, exe).await
    }

    /// Returns whether a reference names the built-in image.
    pub(super) fn is_builtin(&self, reference: &Reference) -> bool {
        let builtin = locked(&self.inner.builtin);
        reference.digest.is_none() && builtin.as_ref().is_some_and(|builtin| builtin.name == tag_key(reference))
    }

    /// Handles a pull of the built-in image. Returns its id, and whether it had to be created.
    pub(super) async fn remake_builtin(&self, reference: &Reference) -> Result<(ImageId, bool)> {
        let there = self.state().named(&tag_key(reference)).cloned();
        if let Some(id) = there {
            return Ok((id, false));
        }
        let exe = {
            let builtin = locked(&self.inner.builtin);
            builtin.as_ref().map(|builtin| builtin.exe.clone())
        };
        let exe = exe.ok_or_else(|| ImageError::NoSuchImage(reference.familiar()))?;
        Ok((self.make_builtin(reference, exe).await?, true))
    }

    async fn make_builtin(&self, reference: &Reference, exe: PathBuf) -> Result<ImageId> {
        let store = self.clone();
        let (diff_id, _lease) = try_blocking(move || store.builtin_layer(&exe)).await?;
        let raw = serde_json::to_vec(&config(diff_id)).map_err(|error| ImageError::Internal(error.to_string()))?;
        let id = super::id::Digest::of(&raw);
        if self.state().named(&tag_key(reference)) == Some(&id) {
            return Ok(id);
        }
        self.add_image(raw, Kept::default(), Vec::new()).await?;
        let before =
            self.change(|state| state.name(tag_key(reference), id.clone(), skep_model::Timestamp::ZERO)).await?;
        if let Some(before) = before.filter(|before| *before != id) {
            self.drop_replaced(&before).await?;
        }
        Ok(id)
    }

    /// Removes the built-in image of another binary, unless it has another name or a container uses its layers.
    async fn drop_replaced(&self, id: &ImageId) -> Result<()> {
        if self.state().names_of(id).next().is_none() {
            self.change(|state| state.retire(id)).await?;
            self.collect_garbage().await?;
        }
        Ok(())
    }

    fn builtin_layer(&self, exe: &Path) -> Result<(DiffId, super::store::Lease)> {
        let note = self.builtin_note();
        let meta = fs::metadata(exe).map_err(ImageError::io("read", exe))?;
        let is = |made: &Made| {
            (made.device, made.inode, made.size, made.modified)
                == (meta.dev(), meta.ino(), meta.len(), (meta.mtime(), meta.mtime_nsec()))
        };
        let before = fs::read(&note).ok().and_then(|text| serde_json::from_slice::<Made>(&text).ok());
        if let Some(before) = before.filter(is) {
            let lease = self.lease(std::slice::from_ref(&before.diff_id));
            if self.inner.layers.get(&before.diff_id).is_some() {
                return Ok((before.diff_id, lease));
            }
        }
        self.drop_overwritten(&meta)?;
        // A hard link shares the inode, so the binary's owner and mode must be those in the tar.
        let link = meta.uid() == 0 && meta.gid() == 0 && meta.mode() & 0o7777 == 0o755;
        let shared = shared_digest(&meta);
        let known = shared.as_ref().and_then(|file| serde_json::from_slice(&fs::read(file).ok()?).ok());
        let is_new = known.is_none();
        let layer = self.inner.layers.register_single_file(FILE, exe, link, known)?;
        let lease = self.lease(std::slice::from_ref(&layer.diff_id));
        if is_new && let Some(file) = shared {
            // A missing or half-written file only costs the next daemon the time to hash.
            let _ = fs::write(file, serde_json::json!([layer.diff_id, layer.tar_bytes]).to_string());
        }
        let made = Made {
            device: meta.dev(),
            inode: meta.ino(),
            size: meta.len(),
            modified: (meta.mtime(), meta.mtime_nsec()),
            diff_id: layer.diff_id.clone(),
        };
        let text = serde_json::to_vec(&made).map_err(|error| ImageError::Internal(error.to_string()))?;
        write(&note, &text, Durability::Whole).map_err(ImageError::io("write", note))?;
        Ok((layer.diff_id.clone(), lease))
    }

    fn builtin_note(&self) -> PathBuf {
        self.config().data_root.join("images").join("builtin.json")
    }

    /// Removes layers that are linked to this binary, because it was overwritten in place. Their content no longer
    /// matches their digest.
    fn drop_overwritten(&self, exe: &fs::Metadata) -> Result<()> {
        let layers = &self.inner.layers;
        let linked = |diff_id: &DiffId| {
            let Some(layer) = layers.get(diff_id) else { return false };
            let Source::SingleFile { name } = &layer.source else { return false };
            fs::metadata(layers.diff_dir(diff_id).join(name))
                .is_ok_and(|file| (file.dev(), file.ino()) == (exe.dev(), exe.ino()))
        };
        let overwritten: Vec<DiffId> = layers.ids().into_iter().filter(linked).collect();
        layers.unlist(|diff_id| overwritten.contains(diff_id)).map(drop)
    }
}

fn config(diff_id: DiffId) -> ImageFile {
    let platform = host_platform();
    let label = |key: &str, value: &str| (format!("org.opencontainers.image.{key}"), value.to_owned());
    ImageFile {
        architecture: platform.architecture,
        os: platform.os,
        variant: platform.variant,
        created: CREATED.to_owned(),
        config: ContainerConfig {
            entrypoint: Some(StringOrList(vec![format!("/{FILE}"), "whoami".to_owned()])),
            env: vec!["PATH=/".to_owned()],
            exposed_ports: BTreeMap::from([("80/tcp".to_owned(), Empty {})]),
            labels: BTreeMap::from([
                label("title", "whoami"),
                label("description", "An HTTP server that tells who answers; part of skep"),
                ("skep.builtin".to_owned(), "true".to_owned()),
            ]),
            working_dir: "/".to_owned(),
            ..ContainerConfig::default()
        },
        history: vec![History {
            created: CREATED.to_owned(),
            created_by: "skep".to_owned(),
            comment: "built into the binary".to_owned(),
            ..History::default()
        }],
        rootfs: RootFs { kind: "layers".to_owned(), diff_ids: vec![diff_id] },
        ..ImageFile::default()
    }
}
