//! The volume store: names, references, and the directory of each volume.

mod compose_folders;
mod copies;
mod deletion;
mod devices;
mod disks;
mod homes;
mod host_folder;
mod imported;
mod markers;
mod plugins;
mod removal;
mod scratch;
mod stalls;
mod standbys;
mod successors;
mod survey;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use serde_json::json;
use skep_image::{EventSink, Filter, Filters, ObjectEvent, ObjectKind};
use skep_model::data::volume::mounts::is_homeless;
use skep_model::names::is_volume_name;
use skep_os::file::{Durability, sync_directory, write};
use skep_os::{locked, try_blocking};
use tokio::sync::{Mutex as AsyncMutex, watch};

pub use self::copies::name_of_set_aside;
pub use self::devices::{DeviceOffer, is_device_folder};
pub use self::disks::{MissingDisk, has_files};
pub use self::host_folder::HostFolder;
pub use self::scratch::ScratchFolder;
pub use self::standbys::StandbyFolder;
use super::gate::Gate;
use super::types::{Access, Populate, Saved, Seals, Volume, VolumeSpec, VolumeUsage};
use super::{Result, VolumeError, fill, local};
use crate::boxed;

const DRIVER: &str = "local";
/// Label with which moby marks volumes that were created without a name.
const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";
const DATA: &str = "_data";
const DESCRIPTION: &str = "volume.json";
/// Directory for volumes that are being created or removed. Not a valid volume name.
const SCRATCH: &str = ".tmp";
const LIST_FILTERS: [&str; 5] = ["dangling", "name", "label", "label!", "driver"];

/// Handle for this host's volumes, cheap to clone.
#[derive(Clone)]
pub struct VolumeStore {
    inner: Arc<Inner>,
}

struct Inner {
    root: PathBuf,
    events: EventSink,
    /// Held on a blocking thread while a volume's folder or marker changes, and while they are surveyed. So a survey
    /// sees neither half a change nor a marker that is not on disk yet. Taken before `volumes`.
    layout: Mutex<()>,
    volumes: Mutex<BTreeMap<String, Entry>>,
    /// References to volumes that are set aside or missing. They apply again when a volume gets the name. Taken after
    /// `volumes`.
    dangling: Mutex<BTreeMap<String, BTreeSet<String>>>,
    seals: RwLock<Option<Seals>>,
    gate: Gate,
    homes: homes::Homes,
    changes: watch::Sender<()>,
}

/// Effect of a removal on a volume that has a marker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfMarked {
    Remove,
    Keep,
}

#[derive(Clone)]
struct Entry {
    saved: Saved,
    /// Containers that reference the volume, started or not.
    references: BTreeSet<String>,
    /// Running containers that mount it, with its path unless an earlier daemon mounted it.
    mounts: BTreeMap<String, Option<PathBuf>>,
    /// Those of `mounts` that may write.
    writers: BTreeSet<String>,
    /// Allows one mount, unmount or removal at a time.
    busy: Arc<AsyncMutex<()>>,
    device: devices::DeviceState,
}

impl Entry {
    fn driver(&self) -> &str {
        self.saved.plugin.as_deref().unwrap_or(DRIVER)
    }

    fn new(saved: Saved) -> Self {
        Self {
            saved,
            references: BTreeSet::new(),
            mounts: BTreeMap::new(),
            writers: BTreeSet::new(),
            busy: Arc::default(),
            device: devices::DeviceState::default(),
        }
    }

    fn is_anonymous(&self) -> bool {
        self.saved.labels.contains_key(ANONYMOUS_LABEL)
    }

    /// Returns false if the container had not mounted the volume.
    fn drop_mount(&mut self, container_id: &str) -> bool {
        self.writers.remove(container_id);
        self.mounts.remove(container_id).is_some()
    }
}

impl fmt::Debug for VolumeStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VolumeStore").field("root", &self.inner.root).finish_non_exhaustive()
    }
}

impl VolumeStore {
    /// Reads the volumes in `data_root/volumes`. Mounts of an earlier daemon are reused when the volume is mounted
    /// again.
    #[boxed]
    pub async fn open(data_root: &Path, events: EventSink) -> Result<Self> {
        let root = data_root.join("volumes");
        try_blocking(move || {
            let scratch = root.join(SCRATCH);
            deletion::empty(&scratch).map_err(VolumeError::io("empty", &scratch))?;
            let mut volumes = BTreeMap::new();
            for entry in fs::read_dir(&root).map_err(VolumeError::io("read", &root))?.flatten() {
                let Some(name) = entry.file_name().to_str().filter(|name| is_volume_name(name)).map(str::to_owned)
                else {
                    continue;
                };
                volumes.extend(read_description(&entry.path()).map(|saved| (name, Entry::new(saved))));
            }
            let inner = Inner {
                homes: homes::Homes::load(&root),
                root,
                events,
                layout: Mutex::default(),
                volumes: Mutex::new(volumes),
                dangling: Mutex::default(),
                seals: RwLock::default(),
                gate: Gate::default(),
                changes: watch::Sender::default(),
            };
            Ok(Self { inner: Arc::new(inner) })
        })
        .await
    }

    fn volumes(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        locked(&self.inner.volumes)
    }

    /// Returns the entry of `name`, which is added with `saved` if there is none.
    fn enter<'a>(&self, volumes: &'a mut BTreeMap<String, Entry>, name: &str, saved: Saved) -> &'a mut Entry {
        let entry = volumes.entry(name.to_owned()).or_insert_with(|| Entry::new(saved));
        entry.references.extend(locked(&self.inner.dangling).remove(name).unwrap_or_default());
        entry
    }

    fn data_dir(&self, name: &str) -> PathBuf {
        self.inner.root.join(name).join(DATA)
    }

    fn volume(&self, name: &str, entry: &Entry) -> Volume {
        Volume {
            name: name.to_owned(),
            driver: entry.driver().to_owned(),
            mountpoint: if entry.saved.plugin.is_some() { PathBuf::new() } else { self.data_dir(name) },
            created_at: entry.saved.created_at,
            labels: entry.saved.labels.clone(),
            options: entry.saved.options.clone(),
            anonymous: entry.is_anonymous(),
        }
    }

    /// Creates a volume, or returns the existing one of that name. A volume whose home is another node exists too, so
    /// no empty one is made here.
    #[boxed]
    pub async fn create(&self, spec: VolumeSpec) -> Result<Volume> {
        self.create_for(spec, None).await
    }

    /// Same as [`Self::create`] followed by [`Self::reference`], but no prune can come between.
    #[boxed]
    pub async fn create_referenced(&self, spec: VolumeSpec, container_id: &str) -> Result<Volume> {
        self.create_for(spec, Some(container_id)).await
    }

    async fn create_for(&self, spec: VolumeSpec, container_id: Option<&str>) -> Result<Volume> {
        let VolumeSpec { mut name, driver, options, mut labels } = spec;
        if name.is_empty() {
            name = random_name();
            labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
        }
        let plugin = Some(driver.clone()).filter(|driver| !driver.is_empty() && driver != DRIVER);
        if let Some(refusal) = crate::rules::volume::create(&name, plugin.is_none().then_some(&options)) {
            return Err(VolumeError::Invalid(refusal));
        }
        match self.entry(&name) {
            Ok(entry) if !driver.is_empty() && entry.driver() != driver => {
                return Err(VolumeError::Conflict(format!(
                    "create {name}: volume name must be unique: driver {} has it",
                    entry.driver()
                )));
            }
            Err(_) if driver.is_empty() && !labels.contains_key(ANONYMOUS_LABEL) => self.seek(&name).await?,
            _ => {}
        }
        if let Some(volume) = self.existing(&name, container_id) {
            return Ok(volume);
        }
        let saved = Saved { created_at: skep_os::clock::now(), labels, plugin, device: None, options };
        let can_have_home = !is_homeless(&driver, &saved.options, &saved.labels);
        if container_id.is_none() && can_have_home && self.homes().is_elsewhere(&name) {
            return Ok(self.volume(&name, &Entry::new(saved)));
        }
        if saved.plugin.is_some() {
            plugins::create(&driver, &name, &saved).await?;
        }
        let volume = self.register(&name, saved, container_id).await?;
        self.emit("create", &name, &volume.driver, BTreeMap::new());
        Ok(volume)
    }

    async fn register(&self, name: &str, saved: Saved, container_id: Option<&str>) -> Result<Volume> {
        let (store, path_name) = (self.clone(), name.to_owned());
        let for_disk = saved.clone();
        // The directory is created first, and the volume is registered under the lock, so that one of two concurrent
        // creations wins.
        let made = try_blocking(move || store.make(&path_name, &for_disk)).await;
        let mut volumes = self.volumes();
        if let Err(error) = made
            && !volumes.contains_key(name)
            && !self.data_dir(name).is_dir()
            && !self.inner.root.join(name).join(DESCRIPTION).exists()
        {
            return Err(error);
        }
        let entry = self.enter(&mut volumes, name, saved);
        entry.references.extend(container_id.map(str::to_owned));
        Ok(self.volume(name, entry))
    }

    fn existing(&self, name: &str, container_id: Option<&str>) -> Option<Volume> {
        let mut volumes = self.volumes();
        let entry = volumes.get_mut(name)?;
        entry.references.extend(container_id.map(str::to_owned));
        let entry = entry.clone();
        Some(self.volume(name, &entry))
    }

    fn make(&self, name: &str, saved: &Saved) -> Result<()> {
        let scratch = self.scratch();
        make_folder(&scratch, saved)?;
        let path = self.inner.root.join(name);
        let renamed = {
            let _layout = locked(&self.inner.layout);
            fs::rename(&scratch, &path)
        };
        renamed.map_err(|error| {
            let _ = fs::remove_dir_all(&scratch);
            VolumeError::io("create", path)(error)
        })?;
        sync_directory(&self.inner.root).map_err(VolumeError::io("sync", &self.inner.root))
    }

    pub fn inspect(&self, name: &str) -> Result<Volume> {
        let entry = self.entry(name)?;
        Ok(self.volume(name, &entry))
    }

    fn entry(&self, name: &str) -> Result<Entry> {
        self.volumes().get(name).cloned().ok_or_else(|| VolumeError::NoSuchVolume(name.to_owned()))
    }

    /// Supported filters: dangling, name, label, driver.
    pub fn list(&self, filters: &Filters) -> Result<Vec<Volume>> {
        let filter = Filter::new(filters, &LIST_FILTERS).map_err(VolumeError::Invalid)?;
        let dangling = match filter.values("dangling") {
            [] => None,
            _ => Some(filter.flag("dangling", false).map_err(VolumeError::Invalid)?),
        };
        let any = |key: &str, matches: &dyn Fn(&str) -> bool| {
            filter.values(key).is_empty() || filter.values(key).iter().any(|value| matches(value))
        };
        let volumes = self.volumes();
        let found = volumes.iter().filter(|(name, entry)| {
            dangling.is_none_or(|wanted| wanted == self.is_dangling(name, entry))
                && any("name", &|part| name.contains(part))
                && any("driver", &|driver| driver == entry.driver())
                && filter.labels_match(&entry.saved.labels)
        });
        Ok(found.map(|(name, entry)| self.volume(name, entry)).collect())
    }

    /// Whether neither a container nor a swarm needs the volume.
    fn is_dangling(&self, name: &str, entry: &Entry) -> bool {
        entry.references.is_empty() && entry.saved.device.is_none() && !self.has_marker_file(name)
    }

    /// Records that a container uses a volume. Only in memory.
    pub fn reference(&self, name: &str, container_id: &str) -> Result<()> {
        match self.volumes().get_mut(name) {
            Some(entry) => {
                entry.references.insert(container_id.to_owned());
                Ok(())
            }
            None => Err(VolumeError::NoSuchVolume(name.to_owned())),
        }
    }

    /// Records that a container of an earlier daemon uses a volume, which may be set aside or missing.
    pub(crate) fn adopt_reference(&self, name: &str, container_id: &str) {
        if self.reference(name, container_id).is_err() {
            locked(&self.inner.dangling).entry(name.to_owned()).or_default().insert(container_id.to_owned());
        }
    }

    /// Records that an earlier daemon mounted the volume for a container.
    pub(crate) fn adopt_mount(&self, name: &str, container_id: &str, access: Access) {
        if let Some(entry) = self.volumes().get_mut(name) {
            entry.mounts.insert(container_id.to_owned(), None);
            entry.writers.extend((access == Access::Write).then(|| container_id.to_owned()));
        }
    }

    /// Drops all references of a removed container.
    pub fn dereference(&self, container_id: &str) {
        self.release_occupant(container_id);
        let mut volumes = self.volumes();
        for entry in volumes.values_mut() {
            entry.references.remove(container_id);
            if entry.drop_mount(container_id) {
                self.note_change();
            }
        }
        locked(&self.inner.dangling).retain(|_, references| {
            references.remove(container_id);
            !references.is_empty()
        });
    }

    /// Returns the volumes that a container references, for `docker rm -v`.
    pub fn referenced_by(&self, container_id: &str) -> Vec<Volume> {
        let volumes = self.volumes();
        let has = volumes.iter().filter(|(_, entry)| entry.references.contains(container_id));
        has.map(|(name, entry)| self.volume(name, entry)).collect()
    }

    /// Prepares the volume for a container that starts, and returns the directory to bind. An empty volume first gets
    /// the image's files from `populate` (Docker's copy-up; `None` with `nocopy`). May be repeated.
    #[boxed]
    pub async fn mount(
        &self,
        name: &str,
        container_id: &str,
        access: Access,
        populate: Option<Populate>,
    ) -> Result<PathBuf> {
        self.await_usable(name).await?;
        let entry = self.entry(name)?;
        let _alone = entry.busy.lock().await;
        let data = match &entry.saved.plugin {
            None => self.data_dir(name),
            // Plugins count their mounts, and a container that has a volume twice unmounts it once.
            Some(driver) => match self.entry(name)?.mounts.remove(container_id).flatten() {
                Some(path) => path,
                None => plugins::mount(driver, name, container_id).await?,
            },
        };
        match self.volumes().get_mut(name) {
            Some(entry) => {
                self.check_entry_open(name, entry)?;
                if access == Access::Write {
                    self.add_writer(name, entry, container_id)?;
                }
                entry.mounts.insert(container_id.to_owned(), Some(data.clone()))
            }
            None => return Err(VolumeError::NoSuchVolume(name.to_owned())),
        };
        let options = if entry.saved.plugin.is_some() { BTreeMap::new() } else { entry.saved.options.clone() };
        if !options.is_empty() || populate.is_some() {
            let target = data.clone();
            let prepared = try_blocking(move || {
                local::mount_options(&options, &target)?;
                populate.map_or(Ok(()), |populate| fill(&populate, &target))
            });
            if let Err(error) = prepared.await {
                drop(_alone);
                let _ = self.unmount(name, container_id).await;
                return Err(error);
            }
        }
        self.emit("mount", name, entry.driver(), BTreeMap::from([("container".to_owned(), container_id.to_owned())]));
        Ok(data)
    }

    /// Records that the container has stopped, and unmounts the volume after its last one.
    #[boxed]
    pub async fn unmount(&self, name: &str, container_id: &str) -> Result<()> {
        let Ok(entry) = self.entry(name) else { return Ok(()) };
        // An offer stays mounted, and the lock's holder may be waiting for its frozen device.
        let _alone = if entry.saved.device.is_some() { None } else { Some(entry.busy.lock().await) };
        let (was, last) = match self.volumes().get_mut(name) {
            Some(entry) => (entry.drop_mount(container_id), entry.mounts.is_empty()),
            None => return Ok(()),
        };
        if let Some(driver) = &entry.saved.plugin {
            if was {
                plugins::call(driver, "Unmount", name, json!({ "ID": container_id })).await?;
            }
        } else if last && !entry.saved.options.is_empty() {
            let (options, data) = (entry.saved.options.clone(), self.data_dir(name));
            try_blocking(move || local::unmount_options(&options, &data)).await?;
        }
        if was {
            self.emit(
                "unmount",
                name,
                entry.driver(),
                BTreeMap::from([("container".to_owned(), container_id.to_owned())]),
            );
        }
        Ok(())
    }

    /// Reads the whole directory tree, for `docker system df -v`.
    #[boxed]
    pub async fn usage(&self, name: &str) -> Result<VolumeUsage> {
        let entry = self.entry(name)?;
        let (store, name) = (self.clone(), name.to_owned());
        let size_bytes = try_blocking(move || store.measure(&name)).await?;
        Ok(VolumeUsage { size_bytes, references: entry.references.len() as u64 })
    }

    fn emit(&self, action: &'static str, name: &str, driver: &str, mut attributes: BTreeMap<String, String>) {
        if !self.volumes().get(name).is_some_and(Entry::is_anonymous) {
            self.note_change();
        }
        attributes.insert("driver".to_owned(), driver.to_owned());
        let event = ObjectEvent { kind: ObjectKind::Volume, action, id: name.to_owned(), attributes };
        (self.inner.events)(event);
    }
}

/// Makes `folder` a volume's directory with this description. Data that is already in it stays as it is.
fn make_folder(folder: &Path, saved: &Saved) -> Result<()> {
    let set_mode = |path: &Path, mode| {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(VolumeError::io("change the mode of", path))
    };
    fs::create_dir_all(folder).map_err(VolumeError::io("create", folder))?;
    set_mode(folder, 0o701)?;
    let data = folder.join(DATA);
    if saved.plugin.is_none() && !data.is_dir() {
        fs::create_dir(&data).map_err(VolumeError::io("create", &data))?;
        set_mode(&data, 0o755)?;
    }
    write_json(&folder.join(DESCRIPTION), saved)
}

/// Returns once the file is on disk.
fn write_json(path: &Path, value: &impl serde::Serialize) -> Result<()> {
    let text = serde_json::to_vec(value).map_err(|error| VolumeError::Internal(error.to_string()))?;
    write(path, &text, Durability::Synced).map_err(VolumeError::io("write", path))
}

/// Returns `None` if the directory is no volume.
fn read_description(directory: &Path) -> Option<Saved> {
    let saved = serde_json::from_slice::<Saved>(&fs::read(directory.join(DESCRIPTION)).unwrap_or_default());
    if !directory.join(DATA).is_dir() {
        return saved.ok().filter(|saved| saved.plugin.is_some());
    }
    if let Err(error) = &saved {
        // Losing labels is better than losing the data.
        tracing::warn!(?directory, %error, "could not read the labels and options of a volume");
    }
    Some(saved.unwrap_or_default())
}

fn random_name() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

#[cfg(test)]
mod tests;
