//! Stores *standbys*: regularly updated copies of other hosts' volumes, which no container can mount (ADR 0031). All
//! methods here are blocking.
//!
//! Each standby is a directory in `volumes/.standby`, laid out like a volume. One file, `.updates.json`, records the
//! last update of every standby. So one rename of that file commits an update of several standbys together. The caller
//! copies the files into each standby's `_data` directory, and is responsible for rolling back an uncommitted update.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skep_model::data::volume::mounts::is_homeless;
use skep_model::data::volume::{Marker, StandbyCopy};
use skep_model::error::sentence;
use skep_model::names::is_volume_name;
use skep_model::{Labels, Timestamp};
use skep_os::locked;

use super::markers::{read_marker, sync};
use super::scratch::delete_in_background;
use super::{DATA, VolumeStore, make_folder, read_description, write_json};
use crate::volume::types::Saved;
use crate::volume::{Result, VolumeError};

/// Neither is a valid volume name.
const STANDBYS: &str = ".standby";
const UPDATES: &str = ".updates.json";
const JOURNAL: &str = "journal";

/// A standby's places on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyFolder {
    pub data: PathBuf,
    /// The caller creates this directory for an update, and removes it afterwards.
    pub journal: PathBuf,
    /// Number of the last update that was committed. Zero until the copy is whole.
    pub committed: u64,
}

/// The last committed update of a standby.
#[derive(Serialize, Deserialize)]
struct Update {
    number: u64,
    moment: Timestamp,
    bytes: u64,
    pause: Duration,
}

/// Content of `volumes/.standby/.updates.json`, by the volume's name.
type Updates = BTreeMap<String, Update>;

fn gone(name: &str, folder: &Path) -> VolumeError {
    VolumeError::NotFound(format!("the standby of the volume {name} is gone: {}", folder.display()))
}

impl VolumeStore {
    /// Creates an empty standby with this marker, unless it exists.
    pub fn prepare_standby(&self, name: &str, marker: &Marker, labels: Labels) -> Result<()> {
        let folder = self.standby_path(name)?;
        if self.entry(name).is_ok_and(|entry| is_homeless(entry.driver(), &entry.saved.options, &entry.saved.labels)) {
            return Err(VolumeError::Conflict(format!(
                "the standby's node has another volume named {name}, with a driver, options or the label \
                 skep.volume.scope=node; remove that volume"
            )));
        }
        match read_marker(&folder) {
            Some(found) if found == *marker => return Ok(()),
            Some(_) => return Err(VolumeError::Conflict(format!("an earlier standby of {name} has not ended yet"))),
            None => self.delete_standby(&folder)?,
        }
        let area = self.make_area(STANDBYS)?;
        let _layout = locked(&self.inner.layout);
        // The record of an earlier standby would make the empty folder count as whole.
        let mut updates = self.read_updates()?;
        if updates.remove(name).is_some() {
            write_json(&area.join(UPDATES), &updates)?;
        }
        make_folder(&folder, &Saved { created_at: skep_os::clock::now(), labels, ..Saved::default() })?;
        self.write_marker(&folder, marker)?;
        self.note_change();
        sync(&area)
    }

    /// Gives a standby the description that the volume has on its home.
    pub fn describe_standby(&self, name: &str, created_at: Timestamp, labels: Labels) -> Result<()> {
        let folder = self.standby_path(name)?;
        read_marker(&folder).ok_or_else(|| gone(name, &folder))?;
        make_folder(&folder, &Saved { created_at, labels, ..Saved::default() })
    }

    pub fn standby_folder(&self, name: &str) -> Result<StandbyFolder> {
        let folder = self.standby_path(name)?;
        let _layout = locked(&self.inner.layout);
        read_marker(&folder).ok_or_else(|| gone(name, &folder))?;
        let committed = self.read_updates()?.get(name).map_or(0, |update| update.number);
        Ok(StandbyFolder { data: folder.join(DATA), journal: folder.join(JOURNAL), committed })
    }

    /// Records the next update of all standbys in `sizes`, or of none. The caller has synced their files.
    ///
    /// This does not signal [`Self::changes`]: the caller knows, and has more to report with it.
    pub fn commit_standbys(&self, sizes: &BTreeMap<String, u64>, moment: Timestamp, pause: Duration) -> Result<()> {
        let area = self.inner.root.join(STANDBYS);
        let _layout = locked(&self.inner.layout);
        let mut updates = self.read_updates()?;
        updates.retain(|name, _| !matches!(area.join(name).try_exists(), Ok(false)));
        for (name, &bytes) in sizes {
            let folder = self.standby_path(name)?;
            read_marker(&folder).ok_or_else(|| gone(name, &folder))?;
            let number = updates.get(name).map_or(0, |update| update.number).saturating_add(1);
            updates.insert(name.clone(), Update { number, moment, bytes, pause });
        }
        write_json(&area.join(UPDATES), &updates)
    }

    /// Sets a standby aside under its marker's key, with its moment as the time. Deletes one that was never whole. The
    /// caller has ended its updates, and undone an unfinished one.
    pub fn end_standby(&self, name: &str) -> Result<()> {
        let folder = self.standby_path(name)?;
        let Some(marker) = read_marker(&folder) else { return Ok(()) };
        let Some(update) = self.read_updates()?.remove(name) else { return self.delete_standby(&folder) };
        let journal = folder.join(JOURNAL);
        if journal.try_exists().map_err(VolumeError::io("find", &journal))? {
            return Err(VolumeError::Conflict(format!(
                "the standby of the volume {name} is in the middle of an update; restart the daemon to undo it"
            )));
        }
        let labels = read_description(&folder).ok_or_else(|| gone(name, &folder))?.labels;
        self.keep_aside(&folder, name, &marker, labels, update.moment)
    }

    /// Needs the layout's lock. A record that cannot be read is a problem of the standbys, not of the whole survey.
    pub(super) fn standbys(&self) -> Result<BTreeMap<String, StandbyCopy>> {
        let area = self.inner.root.join(STANDBYS);
        let entries: Vec<fs::DirEntry> = match fs::read_dir(&area) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
            listed => listed.and_then(Iterator::collect).map_err(VolumeError::io("read", &area))?,
        };
        let updates = self.read_updates();
        let read = |entry: &fs::DirEntry| {
            let name = entry.file_name().into_string().ok().filter(|name| is_volume_name(name))?;
            let update = updates.as_ref().ok().and_then(|updates| updates.get(&name));
            let copy = StandbyCopy {
                marker: read_marker(&entry.path())?,
                moment: update.map(|update| update.moment),
                bytes: update.map(|update| update.bytes),
                done_bytes: None,
                pause: update.map(|update| update.pause),
                problem: updates.as_ref().err().map(|error| sentence(error)),
            };
            Some((name, copy))
        };
        Ok(entries.iter().filter_map(read).collect())
    }

    fn standby_path(&self, name: &str) -> Result<PathBuf> {
        self.folder(name).map(|_| self.inner.root.join(STANDBYS).join(name))
    }

    fn read_updates(&self) -> Result<Updates> {
        let path = self.inner.root.join(STANDBYS).join(UPDATES);
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Updates::new()),
            read => read.map_err(VolumeError::io("read", &path))?,
        };
        serde_json::from_slice(&text).map_err(|error| {
            let path = path.display();
            VolumeError::Internal(format!("{path} is damaged ({error}); delete it, and the standbys are made anew"))
        })
    }

    fn delete_standby(&self, folder: &Path) -> Result<()> {
        let scratch = self.scratch();
        {
            let _layout = locked(&self.inner.layout);
            match fs::rename(folder, &scratch) {
                Err(_) if !folder.exists() => return Ok(()),
                moved => moved.map_err(VolumeError::io("remove", folder))?,
            }
            sync(&self.inner.root.join(STANDBYS))?;
        }
        self.note_change();
        delete_in_background(scratch).map_err(VolumeError::io("delete", folder))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use skep_image::no_events;
    use skep_model::VolumeId;
    use skep_model::data::volume::HostVolumes;

    use super::*;

    fn marker(epoch: u64) -> Marker {
        Marker { id: VolumeId::from_bits(7), epoch }
    }

    fn survey(store: &VolumeStore) -> HostVolumes {
        store.survey(&BTreeSet::new()).unwrap()
    }

    fn commit(store: &VolumeStore, names: &[&str], moment: i64) -> Result<()> {
        let sizes = names.iter().map(|name| ((*name).to_owned(), 4)).collect();
        store.commit_standbys(&sizes, Timestamp(moment), Duration::ZERO)
    }

    /// Returns a store with the standby `data`, which has a file and no update.
    async fn with_standby() -> (tempfile::TempDir, VolumeStore) {
        let root = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(root.path(), no_events()).await.unwrap();
        store.prepare_standby("data", &marker(2), Labels::new()).unwrap();
        fs::write(store.standby_folder("data").unwrap().data.join("file"), "rows").unwrap();
        (root, store)
    }

    #[tokio::test]
    async fn a_standby_is_no_volume_until_it_is_ended_and_brought_back() {
        let (root, store) = with_standby().await;
        let labels = Labels::from([("from".to_owned(), "afar".to_owned())]);
        store.describe_standby("data", Timestamp(5), labels.clone()).unwrap();
        commit(&store, &["data"], 90).unwrap();

        let store = VolumeStore::open(root.path(), no_events()).await.unwrap();
        assert_eq!(survey(&store).standbys["data"].moment, Some(Timestamp(90)));
        assert!(store.inspect("data").is_err() && survey(&store).volumes.is_empty());
        let journal = store.standby_folder("data").unwrap().journal;
        fs::create_dir(&journal).unwrap();
        assert!(store.end_standby("data").unwrap_err().to_string().contains("in the middle of an update"));
        fs::remove_dir(&journal).unwrap();

        store.end_standby("data").unwrap();
        let ended = survey(&store);
        assert!(ended.standbys.is_empty());
        assert_eq!(ended.set_aside[&marker(2).key()].since, Timestamp(90));
        store.bring_back("data", &marker(2).key(), &marker(3)).unwrap();
        let volume = store.inspect("data").unwrap();
        assert_eq!((volume.created_at, volume.labels), (Timestamp(5), labels));
        assert_eq!(fs::read_to_string(volume.mountpoint.join("file")).unwrap(), "rows");
    }

    #[tokio::test]
    async fn a_standby_that_was_never_whole_is_deleted() {
        let (_root, store) = with_standby().await;
        store.end_standby("data").unwrap();
        assert_eq!(survey(&store), HostVolumes::default());
    }

    #[tokio::test]
    async fn a_commit_takes_all_standbys_of_a_group_or_none() {
        let (_root, store) = with_standby().await;
        store.prepare_standby("wal", &marker(2), Labels::new()).unwrap();
        let moments = || Vec::from_iter(survey(&store).standbys.into_values().map(|copy| copy.moment));
        commit(&store, &["data", "wal"], 1).unwrap();
        assert_eq!(moments(), [Some(Timestamp(1)); 2]);

        fs::remove_dir(store.standby_folder("wal").unwrap().data).unwrap();
        assert!(commit(&store, &["data", "wal"], 2).is_err());
        store.prepare_standby("wal", &marker(2), Labels::new()).unwrap();
        assert_eq!(moments(), [Some(Timestamp(1)), None], "the folder that was made anew is not whole");
    }

    #[tokio::test]
    async fn a_damaged_record_is_reported_and_deletes_nothing() {
        let (root, store) = with_standby().await;
        fs::write(root.path().join("volumes").join(STANDBYS).join(UPDATES), "{").unwrap();
        assert!(store.end_standby("data").is_err());
        assert!(survey(&store).standbys["data"].problem.as_ref().unwrap().contains("is damaged"));
    }
}
