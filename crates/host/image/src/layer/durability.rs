//! Keeps image layers intact across power failures, without making a pull wait until every unpacked file is synced.
//!
//! A layer is stored twice: as its blob (the archive), and as the files unpacked from the blob. A pull waits only until
//! the blob is synced. That is quick, because the blob is one file whose writeback has already begun. The kernel writes
//! the unpacked files in its own time. Later, one background sync of the file system covers all new layers, and each
//! layer gets a *mark*, the file `synced`. When the daemon starts, it judges each layer by that mark, and by the boot
//! id that was recorded when the layer was unpacked:
//!
//! | at a start, a layer has | it is |
//! |---|---|
//! | the mark | whole |
//! | no mark, and the id of this boot | whole in memory; it gets its mark later |
//! | no mark, and the id of another boot | compared with its blob before anything uses it |
//! | no mark and no id: an earlier release wrote it | compared in the background, since containers may run on it |
//!
//! Files that differ from a good blob are unpacked again. A layer with a bad blob is dropped.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use skep_os::locked;
use tokio::sync::Notify;

use super::compare::{Condition, compare, unless_broken};
use super::{Layer, Layers, Source, unpack_into};
use crate::error::ImageError;
use crate::id::DiffId;

/// Empty file in the directory of a layer whose files are all on disk.
const MARK: &str = "synced";
/// Directory for damaged files that running containers may still use. It is removed after the next boot.
const DAMAGED: &str = "damaged";
/// File in [`DAMAGED`] with the id of the boot during which that was last used.
const DAMAGED_BOOT: &str = "boot";

/// Layers that are whole in memory and wait for their mark.
#[derive(Debug, Default)]
pub(super) struct Unsynced {
    /// Time at which each was complete.
    since: Mutex<BTreeMap<DiffId, Instant>>,
    added: Arc<Notify>,
}

impl Unsynced {
    pub(super) fn add(&self, diff_id: &DiffId) {
        locked(&self.since).insert(diff_id.clone(), Instant::now());
        self.added.notify_one();
    }
}

/// Whether containers may be running on a layer's files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Users {
    None,
    Possible,
}

impl Layers {
    fn is_marked(&self, diff_id: &DiffId) -> bool {
        self.dir(diff_id).join(MARK).exists()
    }

    /// File from which the layer can be restored.
    fn source_path(&self, layer: &Layer) -> PathBuf {
        match &layer.source {
            Source::SingleFile { name } => self.diff_dir(&layer.diff_id).join(name),
            Source::Blob { .. } | Source::Kept => self.blob_path(&layer.diff_id),
        }
    }

    /// Returns the files and directories that must be synced so that these layers outlast a power failure.
    pub(crate) fn paths_to_sync(&self, diff_ids: &[DiffId]) -> Result<Vec<PathBuf>, ImageError> {
        let mut paths = Vec::new();
        for diff_id in diff_ids.iter().filter(|diff_id| !self.is_marked(diff_id)) {
            let layer = self.need(diff_id)?;
            let dir = self.dir(diff_id);
            paths.extend([self.source_path(&layer), dir.join("layer.json"), dir]);
            paths.extend(matches!(layer.source, Source::SingleFile { .. }).then(|| self.diff_dir(diff_id)));
        }
        if !paths.is_empty() {
            paths.extend(self.root.ancestors().take(2).map(Path::to_owned));
        }
        Ok(paths)
    }

    /// Syncs and marks a layer whose only file is its source.
    pub(super) fn mark_single_file(&self, diff_id: &DiffId) -> Result<(), ImageError> {
        let dir = self.dir(diff_id);
        if matches!(self.need(diff_id)?.source, Source::SingleFile { .. }) {
            skep_os::sync::all(&self.paths_to_sync(std::slice::from_ref(diff_id))?)
                .map_err(ImageError::io("sync", &dir))?;
            fs::write(dir.join(MARK), "").map_err(ImageError::io("mark", &dir))?;
            locked(&self.unsynced.since).remove(diff_id);
        }
        Ok(())
    }

    /// Is notified when a layer begins to wait for [`Self::mark_synced`].
    pub(crate) fn unsynced_added(&self) -> Arc<Notify> {
        self.unsynced.added.clone()
    }

    /// Syncs the file system, and marks the layers that were complete before. Blocks, beside a busy program for long.
    pub(crate) fn mark_synced(&self) -> io::Result<()> {
        if locked(&self.unsynced.since).is_empty() {
            return Ok(());
        }
        let begun = Instant::now();
        skep_os::sync::file_system(&self.root)?;
        // Locked, so that no layer is replaced between the look at its time and its mark.
        let known = self.known();
        let mut since = locked(&self.unsynced.since);
        let synced: Vec<_> = since.extract_if(.., |_, since| *since < begun).map(|(diff_id, _)| diff_id).collect();
        let mut present = synced.iter().filter(|diff_id| known.contains_key(*diff_id));
        present.try_for_each(|diff_id| fs::write(self.dir(diff_id).join(MARK), ""))
    }

    /// Deals with the layers without a mark, at a start. Reads only those that were new when the host went down.
    pub(super) fn recover(&self) {
        let damaged = self.root.join(DAMAGED);
        if !fs::read_to_string(damaged.join(DAMAGED_BOOT)).is_ok_and(|boot| boot == self.boot) {
            let _ = fs::remove_dir_all(&damaged);
        }
        for layer in self.unmarked() {
            match &layer.boot {
                Some(boot) if *boot == self.boot => self.unsynced.add(&layer.diff_id),
                Some(_) => self.mend(&layer, Users::None),
                None if self.has_short_source(&layer) => self.drop_damaged(&layer, Users::Possible),
                None => {}
            }
        }
    }

    fn unmarked(&self) -> Vec<Arc<Layer>> {
        let all: Vec<_> = self.known().values().cloned().collect();
        all.into_iter().filter(|layer| !self.is_marked(&layer.diff_id)).collect()
    }

    /// Returns the layers of earlier releases that have not been compared yet.
    pub(crate) fn unchecked(&self) -> Vec<DiffId> {
        self.unmarked().iter().filter(|layer| self.is_unchecked(layer)).map(|layer| layer.diff_id.clone()).collect()
    }

    fn is_unchecked(&self, layer: &Layer) -> bool {
        let is_waiting = locked(&self.unsynced.since).contains_key(&layer.diff_id);
        layer.boot.is_none() && !is_waiting && !self.is_marked(&layer.diff_id)
    }

    /// Mends or drops a layer if it is damaged. One that was checked before is read only if a size is wrong. Blocks.
    pub(crate) fn check(&self, diff_id: &DiffId) {
        let Some(layer) = self.get(diff_id) else { return };
        let lacks_data = || self.has_short_source(&layer) || size_of_files(&self.diff_dir(diff_id)) < layer.size_bytes;
        if self.is_unchecked(&layer) || lacks_data() {
            self.mend(&layer, Users::Possible);
        }
    }

    fn has_short_source(&self, layer: &Layer) -> bool {
        let least_bytes = match layer.source {
            Source::Blob { size_bytes, .. } => size_bytes,
            Source::SingleFile { .. } => layer.size_bytes,
            Source::Kept => 1,
        };
        match fs::metadata(self.source_path(layer)) {
            Ok(source) => source.len() < least_bytes,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    fn condition(&self, layer: &Layer) -> io::Result<Condition> {
        let tar = self.tar(layer).map_err(|error| match error {
            ImageError::Io { source, .. } => source,
            other => io::Error::other(other),
        });
        let Some(tar) = unless_broken(tar)? else { return Ok(Condition::SourceDamaged) };
        compare(tar, &layer.diff_id, &self.diff_dir(&layer.diff_id))
    }

    fn mend(&self, layer: &Arc<Layer>, users: Users) {
        let diff_id = &layer.diff_id;
        match self.condition(layer) {
            Ok(Condition::Whole) => self.unsynced.add(diff_id),
            Ok(Condition::FilesDamaged) => match self.unpack_again(layer, users) {
                Ok(()) => tracing::warn!(layer = %diff_id, "unpacked a damaged layer again from its blob"),
                Err(error) => {
                    tracing::warn!(layer = %diff_id, error = error.sentence(), "could not unpack a damaged layer again");
                    self.drop_damaged(layer, users);
                }
            },
            Ok(Condition::SourceDamaged) => self.drop_damaged(layer, users),
            Err(error) => {
                tracing::warn!(layer = %diff_id, %error, "could not check a layer; the next start tries again")
            }
        }
    }

    fn unpack_again(&self, layer: &Arc<Layer>, users: Users) -> Result<(), ImageError> {
        let (dir, diff) = (self.dir(&layer.diff_id), self.diff_dir(&layer.diff_id));
        if users == Users::None {
            // The disk may have no room for both.
            let _ = fs::remove_dir_all(&diff);
        }
        let scratch = self.scratch()?;
        unpack_into(self.tar(layer)?, &scratch)?;
        let known = self.known();
        if !is_current(&known, layer) {
            return Ok(());
        }
        if fs::remove_file(dir.join(MARK)).is_ok() {
            skep_os::file::sync_directory(&dir).map_err(ImageError::io("sync", &dir))?;
        }
        if diff.exists() {
            self.set_aside(&diff).map_err(ImageError::io("move", &diff))?;
        }
        fs::rename(scratch.join("diff"), &diff).map_err(ImageError::io("replace", &diff))?;
        self.unsynced.add(&layer.diff_id);
        Ok(())
    }

    fn drop_damaged(&self, layer: &Arc<Layer>, users: Users) {
        let dir = self.dir(&layer.diff_id);
        let mut known = self.known();
        if !is_current(&known, layer) {
            return;
        }
        known.remove(&layer.diff_id);
        tracing::warn!(layer = %layer.diff_id, "dropped a damaged layer: a power failure has cut its data short");
        let removed = if users == Users::None { fs::remove_dir_all(&dir) } else { self.set_aside(&dir) };
        if let Err(error) = removed {
            tracing::warn!(path = %dir.display(), %error, "could not remove a damaged layer; the next start tries again");
        }
    }

    /// Moves a directory out of the way. Overlays that have it mounted go on working.
    fn set_aside(&self, directory: &Path) -> io::Result<()> {
        let damaged = self.root.join(DAMAGED);
        fs::create_dir_all(&damaged)?;
        fs::write(damaged.join(DAMAGED_BOOT), &self.boot)?;
        fs::rename(directory, damaged.join(fs::read_dir(&damaged)?.count().to_string()))
    }
}

/// Returns false if the layer was removed or replaced while it was read.
fn is_current(known: &BTreeMap<DiffId, Arc<Layer>>, layer: &Arc<Layer>) -> bool {
    known.get(&layer.diff_id).is_some_and(|listed| Arc::ptr_eq(listed, layer))
}

/// Total size of the regular files below a directory. Each hard link counts.
fn size_of_files(root: &Path) -> u64 {
    let mut total = 0;
    let mut unread = vec![root.to_owned()];
    while let Some(directory) = unread.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => unread.push(entry.path()),
                Ok(metadata) if metadata.is_file() => total += metadata.len(),
                _ => {}
            }
        }
    }
    total
}
