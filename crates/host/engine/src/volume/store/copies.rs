//! Copies of volume data that containers cannot mount: old data that is set aside instead of deleted, and data that is
//! arriving from another host. The methods block.
//!
//! Each copy is a directory like a volume's, so one rename makes it a volume or takes a volume away. A running
//! container keeps the files that it has mounted, wherever they are moved.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skep_model::data::volume::mounts::{FOLDER_LABEL, is_homeless};
use skep_model::data::volume::{Marker, ReplacedFiles, SetAsideCopy};
use skep_model::{Labels, Timestamp};
use skep_os::locked;

use super::deletion::check_has_no_mount;
use super::imported::IMPORT_NOTE;
use super::markers::{MARKER, REMOVED, SET_ASIDE, read_marker, sync};
use super::scratch::delete_in_background;
use super::{DATA, DESCRIPTION, DRIVER, Entry, VolumeStore, make_folder, read_description, write_json};
use crate::volume::types::Saved;
use crate::volume::{Result, VolumeError, copy};

/// Directory of the copies that are on their way, by key. Not a valid volume name.
const ARRIVING: &str = ".arriving";
const ASIDE_NOTE: &str = "aside.json";
/// Length of a container's id as `docker ps` shows it.
const SHORT_ID: usize = 12;

/// Content of `volumes/.aside/<key>/aside.json`.
#[derive(Serialize, Deserialize)]
struct AsideNote {
    name: String,
    /// The marker that the volume had. `marker.json` changes before the copy is brought back.
    marker: Option<Marker>,
    since: Timestamp,
}

fn read_note(folder: &Path) -> Option<AsideNote> {
    serde_json::from_slice(&fs::read(folder.join(ASIDE_NOTE)).ok()?).ok()
}

/// Returns the name of the volume whose copy is set aside in the folder.
pub fn name_of_set_aside(folder: &Path) -> Option<String> {
    read_note(folder).map(|note| note.name)
}

/// Adds the note to the marker's file, which has its block already, and gives that file the note's name too. Users
/// remove and purge volumes just when the disk is full.
fn write_note_on_full_disk(folder: &Path, note: &AsideNote) -> io::Result<()> {
    let path = folder.join(MARKER);
    let mut fields: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(&fs::read(&path)?)?;
    fields.insert("name".to_owned(), note.name.as_str().into());
    fields.insert("since".to_owned(), serde_json::to_value(note.since)?);
    let mut file = fs::OpenOptions::new().write(true).open(&path)?;
    file.write_all(&serde_json::to_vec(&fields)?)?;
    file.sync_all()?;
    fs::hard_link(path, folder.join(ASIDE_NOTE))
}

fn random_key() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// Renames a directory, and returns once that is on disk.
fn move_folder(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).map_err(VolumeError::io("move", from))?;
    to.parent().into_iter().chain(from.parent()).try_for_each(sync)
}

/// Removes a volume's directory if it has no file but the store's own. Returns whether it is gone.
pub(super) fn remove_if_empty(folder: &Path) -> bool {
    // The kernel checks that the data's directory is empty, so no file that appears meanwhile is lost.
    if fs::remove_dir(folder.join(DATA)).is_err_and(|error| error.kind() != ErrorKind::NotFound) {
        return false;
    }
    for file in [MARKER, ASIDE_NOTE, IMPORT_NOTE, DESCRIPTION] {
        let _ = fs::remove_file(folder.join(file));
    }
    fs::remove_dir(folder).is_ok()
}

pub(super) fn check_unused(name: &str, entry: &Entry) -> Result<()> {
    let Some(user) = entry.mounts.keys().next() else { return Ok(()) };
    let user = user.get(..SHORT_ID).unwrap_or(user);
    Err(VolumeError::Conflict(format!("the volume {name} is still in use by the container {user}; stop it")))
}

impl VolumeStore {
    /// Creates an empty local volume, unless one with this name has its data. Unlike [`Self::create`], this replaces a
    /// volume whose data has vanished.
    pub fn create_anew(&self, name: &str, labels: Labels) -> Result<()> {
        let data = self.folder(name)?.join(DATA);
        let scratch = self.scratch();
        let created = make_folder(&scratch, &Saved { created_at: skep_os::clock::now(), labels, ..Saved::default() })
            .and_then(|()| {
                let _layout = locked(&self.inner.layout);
                match data.try_exists().map_err(VolumeError::io("find", &data))? {
                    true => Ok(()),
                    false => self.put_in_place(name, &scratch),
                }
            });
        let _ = fs::remove_dir_all(&scratch);
        created
    }

    /// Takes a volume away from containers and keeps its files.
    pub fn set_aside(&self, name: &str) -> Result<()> {
        let folder = self.folder(name)?;
        let _layout = locked(&self.inner.layout);
        self.vacate(name, |_| self.move_aside(name, &folder).map(drop))?;
        self.emit("destroy", name, DRIVER, BTreeMap::new());
        Ok(())
    }

    /// Sets aside a volume that a user removes, and records the removal. Returns false if it has no marker or no data.
    ///
    /// After a crash between the two steps the data counts as missing, so no task starts empty.
    pub(super) fn set_aside_removed(&self, name: &str) -> Result<bool> {
        let folder = self.folder(name)?;
        let _layout = locked(&self.inner.layout);
        self.check_is_no_device(name)?;
        let Some(marker) = read_marker(&folder) else { return Ok(false) };
        let record = self.keyed(REMOVED, &marker.key())?;
        self.make_area(REMOVED)?;
        let copy = self.move_aside(name, &folder)?;
        // A survey may have registered it again since the caller took its entry.
        self.volumes().remove(name);
        move_folder(&copy.join(MARKER), &record)?;
        Ok(true)
    }

    /// Like [`Self::set_aside`], but fails while a running container has the volume. Such a container would go on
    /// writing to the old files after a restore.
    pub fn set_aside_unused(&self, name: &str) -> Result<()> {
        self.check_can_be_swapped(name)?;
        if let Ok(entry) = self.entry(name) {
            check_unused(name, &entry)?;
        }
        self.set_aside(name)
    }

    /// Fails if something is mounted in the volume. After the next boot it would cover the files that took its place.
    pub fn check_can_be_swapped(&self, name: &str) -> Result<()> {
        self.check_replaceable(name)?;
        // An offer is withdrawn before other files take its place.
        if self.is_replicated(name) {
            return Ok(());
        }
        check_has_no_mount(&self.folder(name)?)
    }

    /// Turns `folder` into a copy of the volume `name` that was set aside at `since`, under the key of `marker`. The
    /// folder is on the volumes' file system, and the caller has synced the files in its `_data`. An earlier copy with
    /// that key gets another one.
    pub fn keep_aside(
        &self,
        folder: &Path,
        name: &str,
        marker: &Marker,
        labels: Labels,
        since: Timestamp,
    ) -> Result<()> {
        let copy = self.keyed(SET_ASIDE, &marker.key())?;
        self.folder(name)?;
        let is_described = folder.join(DESCRIPTION).exists();
        let described = is_described.then(|| read_description(folder)).flatten();
        let created_at = described.map_or_else(skep_os::clock::now, |saved| saved.created_at);
        // This fails without `_data`, which `make_folder` would create empty.
        self.write_marker(folder, marker)?;
        make_folder(folder, &Saved { created_at, labels, ..Saved::default() })?;
        let note = AsideNote { name: name.to_owned(), marker: Some(marker.clone()), since };
        write_json(&folder.join(ASIDE_NOTE), &note)?;
        let area = self.make_area(SET_ASIDE)?;
        let _layout = locked(&self.inner.layout);
        if copy.exists() {
            move_folder(&copy, &area.join(random_key()))?;
        }
        let moved = move_folder(folder, &copy);
        self.note_change();
        moved
    }

    /// Makes a copy that is set aside the volume that it was, with a new marker.
    pub fn bring_back(&self, name: &str, key: &str, marker: &Marker) -> Result<()> {
        let copy = self.keyed(SET_ASIDE, key)?;
        let _layout = locked(&self.inner.layout);
        if read_note(&copy).is_none_or(|note| note.name != name) {
            return Err(VolumeError::NotFound(format!("no copy {key} of the volume {name} is set aside")));
        }
        self.write_marker(&copy, marker)?;
        self.put_in_place(name, &copy)?;
        let _ = fs::remove_file(self.inner.root.join(name).join(ASIDE_NOTE));
        Ok(())
    }

    /// Deletes a copy that is set aside. It is gone at once, and its space is freed in the background.
    pub fn discard(&self, key: &str) -> Result<()> {
        self.delete(&self.keyed(SET_ASIDE, key)?)
    }

    /// Prepares the arrival of a volume's copy, and returns the directory for its files. Files of an earlier attempt
    /// with this marker stay.
    pub fn stage(&self, name: &str, marker: &Marker, created_at: Timestamp, labels: Labels) -> Result<PathBuf> {
        let copy = self.keyed(ARRIVING, &marker.key())?;
        self.check_replaceable(name)?;
        let area = self.make_area(ARRIVING)?;
        make_folder(&copy, &Saved { created_at, labels, ..Saved::default() })?;
        self.write_marker(&copy, marker)?;
        sync(&area)?;
        Ok(copy.join(DATA))
    }

    /// Makes the staged copy the volume `name`. The caller has synced its files. A volume with that name is set aside,
    /// unless it is empty.
    pub fn install(&self, name: &str, marker: &Marker) -> Result<()> {
        let copy = self.keyed(ARRIVING, &marker.key())?;
        let _layout = locked(&self.inner.layout);
        if read_marker(&copy).as_ref() != Some(marker) {
            return Err(VolumeError::NotFound(format!("the copy of the volume {name} is gone: {}", copy.display())));
        }
        self.put_in_place(name, &copy)
    }

    /// Returns the [`Marker::key`] of each staged copy.
    pub fn staged(&self) -> Result<Vec<String>> {
        self.keys(ARRIVING)
    }

    /// Returns the folder of a staged copy, for [`Self::keep_aside`].
    pub fn staged_folder(&self, marker: &Marker) -> Result<PathBuf> {
        self.keyed(ARRIVING, &marker.key())
    }

    /// Deletes a staged copy, as [`Self::discard`] does.
    pub fn discard_staged(&self, key: &str) -> Result<()> {
        self.delete(&self.keyed(ARRIVING, key)?)
    }

    /// Adds up the sizes of a volume's files.
    pub fn measure(&self, name: &str) -> Result<u64> {
        if self.is_replicated(name) {
            return self.measure_device(name);
        }
        let data = self.folder(name)?.join(DATA);
        copy::size(&data).map_err(VolumeError::io("measure", data))
    }

    /// Like [`Self::measure`], and finds the files that release 0.2.0 has replaced in the same walk. For a volume
    /// that stands for a folder of the host, it measures that.
    pub fn examine(&self, name: &str) -> Result<(u64, ReplacedFiles)> {
        if self.is_replicated(name) {
            return Ok((self.measure_device(name)?, ReplacedFiles::default()));
        }
        if let Some(folder) = self.entry(name)?.saved.labels.get(FOLDER_LABEL) {
            let bytes = fs::canonicalize(folder)
                .and_then(|path| if path.is_dir() { copy::size(&path) } else { Ok(path.metadata()?.len()) });
            return Ok((bytes.map_err(VolumeError::io("measure", folder))?, ReplacedFiles::default()));
        }
        let data = self.folder(name)?.join(DATA);
        let mut replaced = ReplacedFiles::default();
        let bytes = copy::size_visiting(&data, |entry| {
            if entry.file_name().to_str().and_then(ReplacedFiles::original_name).is_some()
                && let Ok(path) = entry.path().strip_prefix(&data)
            {
                replaced.add(path.to_string_lossy().into_owned());
            }
        });
        Ok((bytes.map_err(VolumeError::io("measure", data))?, replaced))
    }

    /// Returns the folder with the files of a copy that is set aside.
    pub fn set_aside_files(&self, key: &str) -> Result<PathBuf> {
        Ok(self.keyed(SET_ASIDE, key)?.join(DATA))
    }

    pub fn measure_set_aside(&self, key: &str) -> Result<u64> {
        let data = self.set_aside_files(key)?;
        copy::size(&data).map_err(VolumeError::io("measure", data))
    }

    pub(super) fn set_aside_copies(&self) -> Result<BTreeMap<String, SetAsideCopy>> {
        let read = |key: String| {
            let AsideNote { name, marker, since } = read_note(&self.inner.root.join(SET_ASIDE).join(&key))?;
            Some((key, SetAsideCopy { name, marker, since, bytes: None }))
        };
        Ok(self.keys(SET_ASIDE)?.into_iter().filter_map(read).collect())
    }

    /// A volume that cannot have a home is never set aside or replaced.
    fn check_replaceable(&self, name: &str) -> Result<()> {
        match self.entry(name) {
            Ok(entry) if is_homeless(entry.driver(), &entry.saved.options, &entry.saved.labels) => {
                Err(VolumeError::Conflict(format!(
                    "this node has another volume named {name}, with a driver, options or the label \
                     skep.volume.scope=node; remove that volume first"
                )))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Makes `copy` the volume `name`. Needs the layout's lock.
    pub(super) fn put_in_place(&self, name: &str, copy: &Path) -> Result<()> {
        let folder = self.folder(name)?;
        self.vacate(name, |is_mounted| {
            let is_vacant = !folder.exists() || (!is_mounted && remove_if_empty(&folder));
            if is_vacant { Ok(()) } else { self.move_aside(name, &folder).map(drop) }
        })?;
        let moved = move_folder(copy, &folder);
        self.rediscover(name);
        self.note_change();
        moved.inspect(|()| self.emit("create", name, DRIVER, BTreeMap::new()))
    }

    /// Frees a name. The entry goes first, so that nothing mounts the volume while `clear` takes its folder away.
    /// `clear` is told whether the volume is mounted.
    pub(super) fn vacate(&self, name: &str, clear: impl FnOnce(bool) -> Result<()>) -> Result<()> {
        self.check_replaceable(name)?;
        self.check_is_no_device(name)?;
        self.free_name(name, clear)
    }

    /// Like [`Self::vacate`], for a volume of any kind.
    pub(super) fn free_name(&self, name: &str, clear: impl FnOnce(bool) -> Result<()>) -> Result<()> {
        let withdrawn = {
            let mut volumes = self.volumes();
            let withdrawn = volumes.remove(name);
            if let Some(entry) = withdrawn.as_ref().filter(|entry| !entry.references.is_empty()) {
                locked(&self.inner.dangling).entry(name.to_owned()).or_default().extend(entry.references.clone());
            }
            withdrawn
        };
        let cleared = clear(withdrawn.as_ref().is_some_and(|entry| !entry.mounts.is_empty()));
        if let Some(old) = withdrawn.filter(|_| cleared.is_err() && self.data_dir(name).is_dir()) {
            let mut volumes = self.volumes();
            let entry = self.enter(&mut volumes, name, old.saved);
            entry.mounts.extend(old.mounts);
            entry.writers.extend(old.writers);
        }
        cleared
    }

    /// Returns the folder's new path.
    pub(super) fn move_aside(&self, name: &str, folder: &Path) -> Result<PathBuf> {
        let area = self.make_area(SET_ASIDE)?;
        let marker = read_marker(folder);
        let key = marker.as_ref().map(Marker::key).filter(|key| !area.join(key).exists());
        let key = key.unwrap_or_else(random_key);
        let copy = self.keyed(SET_ASIDE, &key)?;
        let note = AsideNote { name: name.to_owned(), marker, since: skep_os::clock::now() };
        write_json(&folder.join(ASIDE_NOTE), &note)
            .or_else(|error| write_note_on_full_disk(folder, &note).map_err(|_| error))?;
        move_folder(folder, &copy)?;
        tracing::info!(volume = name, path = %copy.display(), "set a volume's files aside");
        Ok(copy)
    }

    fn delete(&self, copy: &Path) -> Result<()> {
        check_has_no_mount(copy)?;
        let scratch = self.scratch();
        {
            let _layout = locked(&self.inner.layout);
            if !copy.exists() {
                return Ok(());
            }
            move_folder(copy, &scratch)?;
        }
        self.note_change();
        delete_in_background(scratch).map_err(VolumeError::io("delete", copy))
    }
}
