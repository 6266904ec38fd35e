//! Reads and writes *markers*. A service's volume can have copies on several hosts, and a marker is a file beside the
//! data that identifies this copy. The methods block.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skep_model::data::volume::Marker;
use skep_model::names::is_volume_name;
use skep_os::file::sync_directory;
use skep_os::locked;

use super::{DATA, IfMarked, VolumeStore, read_description, write_json};
use crate::volume::{Result, VolumeError, local};

pub(super) const MARKER: &str = "marker.json";
/// Directory with the markers of volumes that a user removed, by key. Not a valid volume name.
pub(super) const REMOVED: &str = ".removed";
/// Directory of the copies that are set aside, by key. Not a valid volume name.
pub(super) const SET_ASIDE: &str = ".aside";
const MAX_KEY_BYTES: usize = 100;

/// Content of `volumes/<name>/marker.json`.
#[derive(Serialize, Deserialize)]
struct MarkerFile {
    marker: Marker,
    /// True if a disk was mounted on `_data`. The folder alone is then not the data.
    #[serde(default)]
    is_mount_point: bool,
}

fn read_file(path: &Path) -> Option<MarkerFile> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Returns the marker in a volume's directory, if the data is there as well.
pub(super) fn read_marker(folder: &Path) -> Option<Marker> {
    let file = read_file(&folder.join(MARKER))?;
    let data = folder.join(DATA);
    let has_data = data.is_dir() && (!file.is_mount_point || local::is_mount_point(&data));
    has_data.then_some(file.marker)
}

/// Keys come from other hosts, and become the names of files.
pub(super) fn is_key(key: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_digit() || byte.is_ascii_lowercase() || byte == b'-';
    (1..=MAX_KEY_BYTES).contains(&key.len()) && key.bytes().all(is_allowed)
}

pub(super) fn sync(directory: &Path) -> Result<()> {
    sync_directory(directory).map_err(VolumeError::io("sync", directory))
}

impl VolumeStore {
    /// Reads a volume's marker from the disk. Returns `None` also if its data is gone, or its offer is closed.
    pub fn marker(&self, name: &str) -> Option<Marker> {
        let folder = self.folder(name).ok()?;
        let _layout = locked(&self.inner.layout);
        self.rediscover(name);
        self.check_open(name).ok()?;
        read_marker(&folder)
    }

    /// Gives a volume this marker, in place of any other.
    pub fn mark(&self, name: &str, marker: &Marker) -> Result<()> {
        let folder = self.folder(name)?;
        let _layout = locked(&self.inner.layout);
        self.check_is_no_device(name)?;
        self.write_marker(&folder, marker)?;
        // The volume may be so new that its own name is not on disk yet.
        sync(&self.inner.root)?;
        self.note_change();
        Ok(())
    }

    /// Drops the record that a user removed the volume with this marker.
    pub fn forget_removal(&self, marker: &Marker) -> Result<()> {
        let record = self.keyed(REMOVED, &marker.key())?;
        match fs::remove_file(&record) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(VolumeError::io("remove", record)(error)),
            Ok(()) | Err(_) => {
                self.note_change();
                Ok(())
            }
        }
    }

    /// Returns the directory of a volume whose name has not been checked yet.
    pub(super) fn folder(&self, name: &str) -> Result<PathBuf> {
        match is_volume_name(name) {
            true => Ok(self.inner.root.join(name)),
            false => Err(VolumeError::Invalid(format!("{name:?} is not the name of a volume"))),
        }
    }

    /// Returns the path of `key` in one of the store's own directories.
    pub(super) fn keyed(&self, area: &str, key: &str) -> Result<PathBuf> {
        match is_key(key) {
            true => Ok(self.inner.root.join(area).join(key)),
            false => Err(VolumeError::Invalid(format!("{key:?} is not the key of a volume's copy"))),
        }
    }

    /// Returns the keys in one of the store's own directories.
    pub(super) fn keys(&self, area: &str) -> Result<Vec<String>> {
        let path = self.inner.root.join(area);
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            listed => listed.and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(VolumeError::io("read", path))?,
        };
        Ok(entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).filter(|key| is_key(key)).collect())
    }

    /// Creates one of the store's own directories, unless it exists.
    pub(super) fn make_area(&self, area: &str) -> Result<PathBuf> {
        let path = self.inner.root.join(area);
        if !path.is_dir() {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&path)
                .map_err(VolumeError::io("create", &path))?;
            sync(&self.inner.root)?;
        }
        Ok(path)
    }

    pub(super) fn write_marker(&self, folder: &Path, marker: &Marker) -> Result<()> {
        let data = folder.join(DATA);
        fs::metadata(&data).map_err(VolumeError::io("find", &data))?;
        // Made now, so that a user can remove the volume when the disk is full.
        self.make_area(REMOVED)?;
        self.make_area(SET_ASIDE)?;
        let file = MarkerFile { marker: marker.clone(), is_mount_point: local::is_mount_point(&data) };
        write_json(&folder.join(MARKER), &file)
    }

    /// Unlike [`Self::marker`], this is true also while the data is missing.
    pub(super) fn has_marker_file(&self, name: &str) -> bool {
        !matches!(self.inner.root.join(name).join(MARKER).try_exists(), Ok(false))
    }

    /// Registers a volume whose folder was missing when the daemon started, and is back. Needs the layout's lock.
    pub(super) fn rediscover(&self, name: &str) {
        if self.volumes().contains_key(name) || !self.data_dir(name).is_dir() {
            return;
        }
        if let Some(saved) = read_description(&self.inner.root.join(name)) {
            self.enter(&mut self.volumes(), name, saved);
        }
    }

    /// Moves the directory of a volume that is being removed to `scratch`. Its marker becomes a record of the removal
    /// first, which tells it from a volume whose folder has vanished. Needs the layout's lock.
    pub(super) fn take_away(&self, name: &str, scratch: &Path, if_marked: IfMarked) -> Result<()> {
        let folder = self.inner.root.join(name);
        let marker_path = folder.join(MARKER);
        if if_marked == IfMarked::Keep && self.has_marker_file(name) {
            return Err(VolumeError::Conflict(format!("remove {name}: the volume has the data of a service")));
        }
        let record = read_file(&marker_path).map(|file| self.keyed(REMOVED, &file.marker.key())).transpose()?;
        let mut recorded = Ok(());
        if let Some(record) = &record {
            let area = self.make_area(REMOVED)?;
            fs::rename(&marker_path, record).map_err(VolumeError::io("record the removal of", &folder))?;
            recorded = sync(&area);
        }
        // A folder that was deleted on the host leaves only the name to remove.
        let take = || {
            fs::rename(&folder, scratch).or_else(|error| match error.kind() {
                std::io::ErrorKind::NotFound if !folder.exists() => fs::create_dir(scratch),
                _ => Err(error),
            })
        };
        let moved = recorded.and_then(|()| take().map_err(VolumeError::io("remove", &folder)));
        match (&moved, record) {
            // A survey may have registered it again since the caller took its entry.
            (Ok(()), _) => drop(self.volumes().remove(name)),
            (Err(_), Some(record)) => drop(fs::rename(record, marker_path)),
            (Err(_), None) => {}
        }
        moved
    }

    /// Returns the markers of the volumes that a user removed.
    pub(super) fn removed_markers(&self) -> Result<BTreeSet<Marker>> {
        let read = |key: String| {
            let file = read_file(&self.inner.root.join(REMOVED).join(&key))?;
            Some(file.marker).filter(|marker| marker.key() == key)
        };
        Ok(self.keys(REMOVED)?.into_iter().filter_map(read).collect())
    }
}
