//! The image store: loads and saves this host's database of images, and removes layers that are no longer needed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::{fmt, fs};

use skep_model::containers::reference::Reference;
use skep_os::clock::now;
use skep_os::file::{Durability, write};
use skep_os::{locked, try_blocking};
use tokio::sync::Mutex as AsyncMutex;

use super::cleaner::Cleaner;
use super::config::ImageFile;
use super::event::{EventSink, ObjectEvent, ObjectKind};
use super::id::{DiffId, Digest, ImageId};
use super::layer::{Layer, Layers};
use super::peers::Peers;
use super::registry::{Registries, RegistryConfig};
use super::state::{Image, Kept, Lookup, Saved, State, VERSION, tag_key};
use super::{ImageError, Result};
use crate::boxed;
use crate::pushed_indexes::PushedIndexes;

#[derive(Clone)]
pub struct ImageStoreConfig {
    /// Parent directory of `images/` and `layers/`.
    pub data_root: PathBuf,
    pub registries: RegistryConfig,
    pub events: EventSink,
    /// Id of this boot, from [`skep_os::boot`].
    pub boot: String,
}

impl fmt::Debug for ImageStoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImageStoreConfig").field("data_root", &self.data_root).finish_non_exhaustive()
    }
}

impl ImageStoreConfig {
    pub fn new(data_root: impl Into<PathBuf>, events: EventSink) -> Self {
        Self {
            data_root: data_root.into(),
            registries: RegistryConfig::default(),
            events,
            boot: skep_os::boot::of_kernel(),
        }
    }
}

/// The built-in image: its name, and the binary that it is made of.
#[derive(Debug)]
pub(super) struct Builtin {
    pub(super) name: Reference,
    pub(super) exe: PathBuf,
}

/// Handle for this host's images, cheap to clone.
#[derive(Clone, Debug)]
pub struct ImageStore {
    pub(super) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(super) struct Inner {
    config: ImageStoreConfig,
    root: PathBuf,
    pub(super) layers: Layers,
    state: Mutex<State>,
    /// Held from a change until it is on disk, so that files are written in the order of the changes.
    writing: AsyncMutex<()>,
    /// True if the state on disk is outdated.
    unsaved: AtomicBool,
    pub(super) registries: Registries,
    pub(super) pushed_indexes: PushedIndexes,
    pub(super) builtin: Mutex<Option<Builtin>>,
    pub(super) peers: OnceLock<Arc<dyn Peers>>,
    pub(super) cleaner: OnceLock<Arc<dyn Cleaner>>,
}

impl ImageStore {
    /// Reads the state from disk, and removes the remains of interrupted operations.
    #[boxed]
    pub async fn open(config: ImageStoreConfig) -> Result<Self> {
        try_blocking(move || {
            let root = config.data_root.join("images");
            for dir in [root.join("configs"), root.join("manifests")] {
                fs::create_dir_all(&dir).map_err(ImageError::io("create", dir))?;
            }
            remove_temporaries(&root)?;
            let layers = Layers::open(config.data_root.join("layers"), config.boot.clone())?;
            let saved = read_saved(&root.join("state.json"))?;
            let images = saved.images.iter().filter_map(|(id, kept)| {
                let image = read_image(&root, &layers, id, kept);
                image
                    .inspect_err(
                        |error| tracing::warn!(image.id = %id, %error, "could not read an image, it is dropped"),
                    )
                    .ok()
            });
            let state = State::restore(images.collect(), &saved);
            let registries = Registries::new(config.registries.clone())?;
            let inner = Inner {
                config,
                root,
                layers,
                state: Mutex::new(state),
                writing: AsyncMutex::default(),
                unsaved: AtomicBool::new(false),
                registries,
                pushed_indexes: PushedIndexes::default(),
                builtin: Mutex::default(),
                peers: OnceLock::new(),
                cleaner: OnceLock::new(),
            };
            let store = Self { inner: Arc::new(inner) };
            store.drop_incomplete_from(&mut store.state());
            // Layers of containers whose image was removed are in `orphans` until the engine has reported its
            // containers.
            drop(store.unlist_unneeded()?);
            store.remove_stale_files()?;
            Ok(store)
        })
        .await
        .inspect(Self::start_recovery)
    }

    /// Id of this boot.
    pub fn boot(&self) -> &str {
        &self.inner.config.boot
    }

    /// Returns the id of an image, given a reference, an id or an id prefix.
    pub fn resolve(&self, name_or_id: &str) -> Result<ImageId> {
        self.image(name_or_id).map(|image| image.id)
    }

    /// Returns the config of an image, given its name or id.
    pub fn image_config(&self, name_or_id: &str) -> Result<Arc<ImageFile>> {
        self.image(name_or_id).map(|image| image.file)
    }

    /// Returns the directories that overlayfs stacks for this image, from the top down.
    pub fn rootfs_layers(&self, id: &ImageId) -> Result<Vec<PathBuf>> {
        let image = self.image(id.as_str())?;
        self.layer_dirs(&image.file.rootfs.diff_ids)
    }

    /// Same as [`Self::rootfs_layers`], but also keeps the layers until [`Self::release`], even if the image is removed
    /// by force. This is only known in memory: after a start, the engine repeats it for every container, and then calls
    /// [`Self::sweep`].
    pub fn hold(&self, container_id: &str, id: &ImageId) -> Result<Vec<PathBuf>> {
        let diff_ids = self.state().hold(container_id, id);
        let diff_ids = diff_ids.ok_or_else(|| ImageError::NoSuchImage(id.to_string()))?;
        // If a damaged layer was dropped, the others stay held: the container may be running on them.
        self.layer_dirs(&diff_ids)
    }

    /// Called for a removed container. Layers that only it needed are deleted with the next removal or sweep.
    pub fn release(&self, container_id: &str) {
        self.state().release(container_id, now());
    }

    /// Removes layers that no image and no container needs. The engine calls this after a start, once it has called
    /// [`Self::hold`] for all containers.
    #[boxed]
    pub async fn sweep(&self) -> Result<()> {
        self.change_to_free(State::drop_orphans).await?;
        self.collect_garbage().await.map(drop)
    }

    pub(super) fn image(&self, name_or_id: &str) -> Result<Image> {
        self.state().find(name_or_id).cloned().map_err(ImageError::from)
    }

    /// Returns the directories of these layers from the top down.
    pub fn layer_dirs(&self, diff_ids: &[DiffId]) -> Result<Vec<PathBuf>> {
        let dir = |id| self.inner.layers.need(id).map(|layer| self.inner.layers.diff_dir(&layer.diff_id));
        // overlayfs refuses a directory twice. The upper one hides the lower one anyway.
        let mut seen = std::collections::BTreeSet::new();
        diff_ids.iter().rev().filter(|id| seen.insert(*id)).map(dir).collect()
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.inner.state)
    }

    pub(super) fn config(&self) -> &ImageStoreConfig {
        &self.inner.config
    }

    /// Changes the state, and returns once it is on disk.
    pub(super) async fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> Result<T> {
        self.change_with(Vec::new(), change).await
    }

    /// Same as [`Self::change`], but first writes files to which the new state refers.
    async fn change_with<T>(&self, files: Vec<(PathBuf, Vec<u8>)>, change: impl FnOnce(&mut State) -> T) -> Result<T> {
        let _writing = self.inner.writing.lock().await;
        if !files.is_empty() {
            try_blocking(move || {
                files.into_iter().try_for_each(|(path, bytes)| {
                    write(&path, &bytes, Durability::Synced).map_err(ImageError::io("write", path))
                })
            })
            .await?;
        }
        let outcome = change(&mut self.state());
        self.write_state().await?;
        Ok(outcome)
    }

    /// Same as [`Self::change`], but for removals, which also work on a full disk. The garbage collection that follows
    /// frees space and then saves the state.
    pub(super) async fn change_to_free<T>(&self, change: impl FnOnce(&mut State) -> T) -> Result<T> {
        let _writing = self.inner.writing.lock().await;
        let outcome = change(&mut self.state());
        match self.write_state().await {
            Err(ImageError::Io { source, .. }) if source.kind() == std::io::ErrorKind::StorageFull => {
                self.inner.unsaved.store(true, Ordering::Relaxed);
            }
            saved => saved?,
        }
        Ok(outcome)
    }

    /// Saves the state. The caller holds `writing`.
    async fn write_state(&self) -> Result<()> {
        let saved = self.state().saved();
        let path = self.inner.root.join("state.json");
        try_blocking(move || {
            let text = serde_json::to_vec_pretty(&saved).map_err(|error| ImageError::Internal(error.to_string()))?;
            write(&path, &text, Durability::Synced).map_err(ImageError::io("write", path))
        })
        .await
    }

    /// Adds an image for a config whose layers are all present, and returns once it would outlast a power failure. The
    /// caller holds a lease on the layers. `manifests` ends with its own manifest, if it has one; indexes may come
    /// before.
    pub(super) async fn add_image(&self, raw: Vec<u8>, kept: Kept, manifests: Vec<Vec<u8>>) -> Result<ImageId> {
        let id = Digest::of(&raw);
        let file = parse_config(&raw)?;
        let size_bytes = size_of(&self.inner.layers, &file)?;
        let mut indexes = Vec::from_iter(manifests.iter().map(|bytes| Digest::of(bytes)));
        let kept = Kept { manifest: indexes.pop(), indexes, ..kept };
        let files = std::iter::once((self.config_path(&id), raw))
            .chain(manifests.into_iter().map(|bytes| (self.manifest_path(&Digest::of(&bytes)), bytes)));
        let unsynced = self.inner.layers.paths_to_sync(&file.rootfs.diff_ids)?;
        let layers = self.inner.config.data_root.join("layers");
        try_blocking(move || skep_os::sync::all(&unsynced).map_err(ImageError::io("sync the new layers in", layers)))
            .await?;
        let image = Image { id: id.clone(), file: Arc::new(file), size_bytes, kept };
        // A layer may have been found damaged in the meantime.
        let add = |state: &mut State| size_of(&self.inner.layers, &image.file).map(|_| state.add(image));
        self.change_with(files.collect(), add).await??;
        Ok(id)
    }

    pub(super) fn config_path(&self, id: &ImageId) -> PathBuf {
        self.inner.root.join("configs").join(id.hex())
    }

    pub(super) fn manifest_path(&self, digest: &Digest) -> PathBuf {
        self.inner.root.join("manifests").join(digest.hex())
    }

    /// Returns the original bytes of the config.
    pub fn raw_config(&self, id: &ImageId) -> Result<Vec<u8>> {
        let path = self.config_path(id);
        fs::read(&path).map_err(ImageError::io("read", path))
    }

    /// Gives an image a name, as `docker tag` does. If another image has this name, it loses it.
    pub(super) async fn add_tag(&self, reference: &Reference, id: &ImageId) -> Result<()> {
        let key = tag_key(reference);
        self.change(|state| {
            state.claim(id);
            state.name(key.clone(), id.clone(), now())
        })
        .await?;
        Ok(())
    }

    /// Gives an image a name that it had in another engine of this host. That may be a registry's digest, which this
    /// store cannot check.
    #[boxed]
    pub async fn adopt_name(&self, id: &ImageId, name: &str) -> Result<()> {
        let reference = parse_reference(name)?;
        let key = match reference.digest.as_deref().and_then(|digest| digest.parse().ok()) {
            Some(digest) => crate::state::digest_key(&reference, &digest),
            None => tag_key(&reference),
        };
        self.change(|state| state.name(key.clone(), id.clone(), now())).await.map(drop)
    }

    /// `docker tag`: gives `source` another name, `repo[:tag]`.
    #[boxed]
    pub async fn tag(&self, source: &str, target: &str) -> Result<()> {
        let id = self.resolve(source)?;
        let reference = parse_reference(target)?;
        if reference.digest.is_some() {
            return Err(ImageError::Invalid("refusing to create a tag with a digest reference".to_owned()));
        }
        if reference.familiar_name() == "sha256" {
            return Err(ImageError::Invalid(
                "refusing to create an ambiguous tag using digest algorithm as name".to_owned(),
            ));
        }
        self.add_tag(&reference, &id).await?;
        self.emit("tag", id.as_str(), &id, &tag_key(&reference).familiar());
        Ok(())
    }

    /// Emits an event with the image's labels, as in moby.
    pub(super) fn emit(&self, action: &'static str, actor: &str, id: &ImageId, name: &str) {
        let labels = self.state().image(id).map(|image| image.file.config.labels.clone()).unwrap_or_default();
        self.emit_with(action, actor, labels, name);
    }

    pub(super) fn emit_with(
        &self,
        action: &'static str,
        actor: &str,
        mut attributes: BTreeMap<String, String>,
        name: &str,
    ) {
        attributes.insert("name".to_owned(), name.to_owned());
        let event = ObjectEvent { kind: ObjectKind::Image, action, id: actor.to_owned(), attributes };
        (self.inner.config.events)(event);
    }

    /// Keeps layers from being collected while an operation completes their image.
    pub(super) fn lease(&self, diff_ids: &[DiffId]) -> Lease {
        self.state().lease(diff_ids);
        Lease { store: self.clone(), diff_ids: diff_ids.to_vec() }
    }

    /// Removes all layers that are no longer needed, and returns them.
    pub(super) async fn collect_garbage(&self) -> Result<Vec<Arc<Layer>>> {
        // Locked, because a config is written shortly before it is in the state.
        let _writing = self.inner.writing.lock().await;
        let store = self.clone();
        let gone = try_blocking(move || {
            let gone = store.unlist_unneeded()?;
            store.remove_stale_files()?;
            Ok::<_, ImageError>(gone.into_iter().map(|(layer, _files)| layer).collect())
        })
        .await?;
        if self.inner.unsaved.swap(false, Ordering::Relaxed) {
            self.write_state().await.inspect_err(|_| self.inner.unsaved.store(true, Ordering::Relaxed))?;
        }
        Ok(gone)
    }

    fn unlist_unneeded(&self) -> Result<Vec<(Arc<Layer>, super::disk::Scratch)>> {
        // Holds the state's lock, so that nobody can lease a layer that is about to be removed.
        let state = self.state();
        let needed = state.needed_layers();
        self.inner.layers.unlist(|id| !needed.contains(id) && !self.inner.layers.pin_path(id).exists())
    }

    /// Removes configs and manifests of deleted images.
    fn remove_stale_files(&self) -> Result<()> {
        let (configs, manifests) = {
            let state = self.state();
            let configs =
                state.images().map(|image| image.id.hex().to_owned()).collect::<std::collections::BTreeSet<_>>();
            (configs, state.manifests().iter().map(|digest| digest.hex().to_owned()).collect())
        };
        remove_others(&self.inner.root.join("configs"), &configs)?;
        remove_others(&self.inner.root.join("manifests"), &manifests)
    }
}

/// Keeps layers during an operation. If they do not belong to an image afterwards, the next removal collects them.
#[derive(Debug)]
pub struct Lease {
    store: ImageStore,
    diff_ids: Vec<DiffId>,
}

impl Lease {
    pub fn layers(&self) -> &[DiffId] {
        &self.diff_ids
    }
}

impl Clone for Lease {
    fn clone(&self) -> Self {
        self.store.lease(&self.diff_ids)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.store.state().end_lease(&self.diff_ids);
    }
}

impl From<Lookup> for ImageError {
    fn from(lookup: Lookup) -> Self {
        match lookup {
            Lookup::Missing(name) => Self::NoSuchImage(name),
            Lookup::Invalid(error) => Self::InvalidReference(error),
        }
    }
}

pub(super) fn parse_reference(text: &str) -> Result<Reference> {
    text.parse::<Reference>().map_err(ImageError::InvalidReference)
}

pub(super) fn parse_config(raw: &[u8]) -> Result<ImageFile> {
    serde_json::from_slice(raw)
        .map_err(|error| ImageError::Invalid(format!("the image's config cannot be read: {error}")))
}

pub(super) fn size_of(layers: &Layers, file: &ImageFile) -> Result<u64> {
    file.rootfs.diff_ids.iter().map(|id| layers.need(id).map(|layer| layer.size_bytes)).sum()
}

fn read_saved(path: &Path) -> Result<Saved> {
    let text = match fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Saved::default()),
        read => read.map_err(ImageError::io("read", path))?,
    };
    let saved: Saved = serde_json::from_slice(&text)
        .map_err(|error| ImageError::Internal(format!("{} cannot be read: {error}", path.display())))?;
    if saved.version > VERSION {
        let text = format!("{} was written by a newer version of skep ({})", path.display(), saved.version);
        return Err(ImageError::Internal(text));
    }
    Ok(saved)
}

fn read_image(root: &Path, layers: &Layers, id: &ImageId, kept: &Kept) -> Result<Image> {
    let path = root.join("configs").join(id.hex());
    let raw = fs::read(&path).map_err(ImageError::io("read", &path))?;
    let actual = Digest::of(&raw);
    if actual != *id {
        return Err(ImageError::DigestMismatch { expected: id.to_string(), actual: actual.to_string() });
    }
    let file = parse_config(&raw)?;
    // An image that lacks a layer is dropped next.
    let size_bytes = size_of(layers, &file).unwrap_or(0);
    Ok(Image { id: id.clone(), file: Arc::new(file), size_bytes, kept: kept.clone() })
}

fn remove_temporaries(root: &Path) -> Result<()> {
    for dir in [root.to_owned(), root.join("configs"), root.join("manifests")] {
        for entry in fs::read_dir(&dir).map_err(ImageError::io("read", &dir))?.flatten() {
            if entry.file_name().as_encoded_bytes().ends_with(b".tmp") {
                fs::remove_file(entry.path()).map_err(ImageError::io("remove", entry.path()))?;
            }
        }
    }
    Ok(())
}

fn remove_others(dir: &Path, keep: &std::collections::BTreeSet<String>) -> Result<()> {
    for entry in fs::read_dir(dir).map_err(ImageError::io("read", dir))?.flatten() {
        let stays = entry.file_name().to_str().is_some_and(|name| keep.contains(name) || name.ends_with(".tmp"));
        if !stays {
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}
