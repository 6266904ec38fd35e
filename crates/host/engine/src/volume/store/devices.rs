//! Volumes whose files are on a replicated DRBD device (ADR 0054). The caller mounts the device, and *offers* one of
//! its folders to containers.
//!
//! This module bind-mounts the offered folder on the volume's `_data` directory. Its methods do blocking I/O.
//!
//! While DRBD has suspended the device, every read and write blocks. So this module never accesses the device while it
//! holds a lock. `stat` and `statfs` on the mount's root are safe, because the kernel answers them from memory.
//!
//! A container that mounts the host's `/` or skep's data root gets its own copies of the device's mount and of the bind
//! mount. These copies keep the device open, and an unmount on the host may miss them. So this module also deletes the
//! mount point after an unmount, which makes the kernel drop the copies.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use skep_model::Labels;
use skep_model::data::volume::Marker;
use skep_os::locked;

use super::copies::{check_unused, remove_if_empty};
use super::markers::{REMOVED, read_marker, sync};
use super::{DATA, DRIVER, Entry, IfMarked, VolumeStore, deletion, has_files, make_folder, read_description};
use crate::handle::FrozenTime;
use crate::volume::local::is_mount_point;
use crate::volume::types::Saved;
use crate::volume::{Result, VolumeError};

/// Directory of the devices' mount points, by key. Not a valid volume name.
const DEVICES: &str = ".devices";
/// Time for which a removal waits for backups and standbys to close their files.
const READERS_AWAITED: Duration = Duration::from_secs(2);
const UNMOUNT_RETRY: Duration = Duration::from_millis(20);

/// The state of the volume that stands for a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceOffer {
    /// `None` while containers cannot get the files.
    pub marker: Option<Marker>,
    /// The ids of the containers that have the files mounted.
    pub users: Vec<String>,
}

#[derive(Clone, Default)]
pub(super) struct DeviceState {
    /// True if new users are refused although the files may be mounted.
    is_closed: bool,
    pub(super) stalls: FrozenTime,
}

impl Entry {
    fn has_device(&self, key: &str) -> bool {
        self.saved.device.as_deref() == Some(key)
    }
}

/// Whether a volume's directory stands for a device. It needs no daemon.
pub fn is_device_folder(folder: &Path) -> bool {
    read_description(folder).is_some_and(|saved| saved.device.is_some())
}

pub(super) fn name_is_taken(name: &str) -> VolumeError {
    VolumeError::Conflict(format!("a replicated copy still has the place of the volume {name} on this node; try again"))
}

impl VolumeStore {
    /// Creates the folder on which the caller mounts a device. Only root can reach it.
    pub fn device_mount_point(&self, key: &str) -> Result<PathBuf> {
        let point = self.keyed(DEVICES, key)?;
        self.make_area(DEVICES)?;
        if !point.exists() {
            fs::create_dir_all(&point).map_err(VolumeError::io("create", &point))?;
            self.note_change();
        }
        Ok(point)
    }

    /// Takes a device that the caller has unmounted out of all other mount namespaces, which may write to it.
    pub fn remove_device_mount_point(&self, key: &str) -> Result<()> {
        let point = self.keyed(DEVICES, key)?;
        match fs::remove_dir(&point) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(VolumeError::io("remove", point)),
        }
    }

    /// Makes `files` the volume `name`. A plain volume of that name is set aside, unless it is empty. May be repeated.
    ///
    /// While containers have the volume, only the marker of an open offer can change.
    pub fn offer_device(&self, name: &str, key: &str, files: &Path, marker: &Marker, labels: Labels) -> Result<()> {
        let folder = self.folder(name)?;
        self.keyed(DEVICES, key)?;
        // The lookup may read the device, so it comes before the lock.
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let source = rustix::fs::open(files, flags, Mode::empty());
        let source = source.map_err(|errno| VolumeError::io("open", files)(errno.into()))?;
        let _layout = locked(&self.inner.layout);
        if self.was_removed(marker) {
            return Err(VolumeError::Conflict(format!("a user has just removed the volume {name}")));
        }
        self.rediscover(name);
        match self.entry(name).ok() {
            Some(entry) if entry.has_device(key) && self.is_open(name, &entry) => {}
            Some(entry) if entry.has_device(key) => check_unused(name, &entry)?,
            other => self.make_device_folder(name, key, other, labels)?,
        }
        let data = folder.join(DATA);
        if !is_mount_point(&data) {
            mount_bind(format!("/proc/self/fd/{}", source.as_raw_fd()), &data)
                .map_err(|errno| VolumeError::io("mount a replicated copy on", &data)(errno.into()))?;
        }
        self.write_marker(&folder, marker)?;
        self.set_closed(name, false);
        Ok(())
    }

    /// Puts a closed offer in the place of `old`, and keeps its age and its labels. Needs the layout's lock.
    fn make_device_folder(&self, name: &str, key: &str, old: Option<Entry>, labels: Labels) -> Result<()> {
        let folder = self.folder(name)?;
        self.check_is_no_device(name)?;
        deletion::check_has_no_mount(&folder)?;
        let mut saved = Saved { created_at: skep_os::clock::now(), device: Some(key.to_owned()), ..Saved::default() };
        if let Some(old) = old {
            check_unused(name, &old)?;
            saved.created_at = old.saved.created_at;
            saved.labels = old.saved.labels;
        }
        saved.labels.extend(labels);
        let clear = |is_mounted| {
            if is_mounted {
                return Err(VolumeError::Conflict(format!(
                    "a container has just started with the volume {name}; stop it"
                )));
            }
            let is_vacant = !folder.exists() || remove_if_empty(&folder);
            if is_vacant { Ok(()) } else { self.move_aside(name, &folder).map(drop) }
        };
        let draft = self.scratch_folder()?;
        make_folder(draft.path(), &saved)?;
        self.vacate(name, clear)?;
        self.put_in_place(name, draft.path())
    }

    /// Unmounts an offer, and removes its volume. The files stay on the device. May be repeated.
    pub fn withdraw_device(&self, name: &str, key: &str) -> Result<()> {
        let folder = self.folder(name)?;
        let scratch = self.scratch();
        {
            let _layout = locked(&self.inner.layout);
            match self.device_of(name) {
                None => return Ok(()),
                Some(other) if other != key => return Err(name_is_taken(name)),
                Some(_) => self.unbind(name, Duration::ZERO, |entry| check_unused(name, entry))?,
            }
            self.free_name(name, |_| fs::rename(&folder, &scratch).map_err(VolumeError::io("remove", &folder)))?;
        }
        self.delete_device_folder(name, &scratch)
    }

    /// Withdraws an offer at a user's request, and records the removal.
    pub(super) fn remove_device(&self, name: &str) -> Result<()> {
        let scratch = self.scratch();
        {
            let _layout = locked(&self.inner.layout);
            if !self.is_replicated(name) {
                return Err(VolumeError::Conflict(format!("remove {name}: the volume has just changed; try again")));
            }
            self.unbind(name, READERS_AWAITED, |entry| self.check_removable(name, entry))?;
            self.take_away(name, &scratch, IfMarked::Remove)?;
        }
        self.delete_device_folder(name, &scratch)
    }

    /// Closes an offer that passes `check`, and leaves its mount point without files. Needs the layout's lock.
    ///
    /// It stays closed after a failure, which makes its readers end (see [`Self::until_unreadable`]).
    fn unbind(&self, name: &str, patience: Duration, check: impl FnOnce(&Entry) -> Result<()>) -> Result<()> {
        {
            let mut volumes = self.volumes();
            let entry = volumes.get_mut(name).ok_or_else(|| VolumeError::NoSuchVolume(name.to_owned()))?;
            check(entry)?;
            if !entry.device.is_closed {
                entry.device.is_closed = true;
                self.note_change();
            }
        }
        let data = self.data_dir(name);
        let began = Instant::now();
        while is_mount_point(&data) {
            match unmount(&data, UnmountFlags::NOFOLLOW) {
                Ok(()) => {}
                Err(Errno::BUSY) if began.elapsed() < patience => std::thread::sleep(UNMOUNT_RETRY),
                Err(Errno::BUSY) => {
                    return Err(VolumeError::Conflict(format!(
                        "a program of this host still has files of the volume {name} open; `fuser -vm {}` names it",
                        data.display()
                    )));
                }
                Err(other) => return Err(VolumeError::io("unmount", data)(other.into())),
            }
        }
        self.set_aside_stray_files(name)
    }

    /// Unmounts a device and its offer, which stays as a closed one. This waits for a frozen device.
    pub fn unmount_device(&self, key: &str) -> Result<()> {
        for (name, _) in self.device_offers().iter().filter(|(_, offered)| offered == key) {
            let _layout = locked(&self.inner.layout);
            self.unbind(name, READERS_AWAITED, |entry| check_unused(name, entry))?;
        }
        let point = self.keyed(DEVICES, key)?;
        if is_mount_point(&point) {
            unmount(&point, UnmountFlags::NOFOLLOW)
                .map_err(|errno| VolumeError::io("unmount", &point)(errno.into()))?;
        }
        self.remove_device_mount_point(key)
    }

    /// Returns the keys of the devices that have a mount point.
    pub fn devices(&self) -> Result<Vec<String>> {
        self.keys(DEVICES)
    }

    /// Keeps the files that a program of the host has written into the bare mount point.
    fn set_aside_stray_files(&self, name: &str) -> Result<()> {
        let data = self.data_dir(name);
        if !data.exists() || !has_files(&data).map_err(VolumeError::io("read", &data))? {
            return Ok(());
        }
        let draft = self.scratch_folder()?;
        make_folder(draft.path(), &Saved { created_at: skep_os::clock::now(), ..Saved::default() })?;
        let copy = self.move_aside(name, draft.path())?.join(DATA);
        // The mount point itself must be deleted, so its entries move one by one.
        for entry in fs::read_dir(&data).map_err(VolumeError::io("read", &data))? {
            let moved = entry.and_then(|entry| fs::rename(entry.path(), copy.join(entry.file_name())));
            moved.map_err(VolumeError::io("set aside the files in", &data))?;
        }
        sync(&copy)
    }

    fn delete_device_folder(&self, name: &str, scratch: &Path) -> Result<()> {
        let synced = sync(&self.inner.root);
        deletion::delete(scratch);
        self.emit("destroy", name, DRIVER, BTreeMap::new());
        synced
    }

    /// Returns `None` unless the volume `name` stands for this device.
    pub fn device_offer(&self, name: &str, key: &str) -> Option<DeviceOffer> {
        let _layout = locked(&self.inner.layout);
        let entry = self.entry(name).ok().filter(|entry| entry.has_device(key))?;
        let marker = if entry.device.is_closed { None } else { read_marker(&self.inner.root.join(name)) };
        Some(DeviceOffer { marker, users: entry.mounts.into_keys().collect() })
    }

    /// Returns the name and the key of each offer, open or closed.
    pub fn device_offers(&self) -> Vec<(String, String)> {
        self.volumes().iter().filter_map(|(name, entry)| Some((name.clone(), entry.saved.device.clone()?))).collect()
    }

    /// Whether there is a record that a user removed the volume with this marker.
    pub fn was_removed(&self, marker: &Marker) -> bool {
        self.keyed(REMOVED, &marker.key()).is_ok_and(|record| record.exists())
    }

    pub(crate) fn device_of(&self, name: &str) -> Option<String> {
        self.volumes().get(name)?.saved.device.clone()
    }

    pub fn is_replicated(&self, name: &str) -> bool {
        self.device_of(name).is_some()
    }

    /// Only the methods of this file may mark, move or replace the folder of an offer.
    pub(super) fn check_is_no_device(&self, name: &str) -> Result<()> {
        if self.is_replicated(name) { Err(name_is_taken(name)) } else { Ok(()) }
    }

    /// Refuses new users, and returns the present ones. The offer stays closed at least until they are gone.
    pub(crate) fn close_device(&self, name: &str, key: &str) -> Vec<String> {
        // An offer that is under way would open it again.
        let _layout = locked(&self.inner.layout);
        if !self.entry(name).is_ok_and(|entry| entry.has_device(key)) {
            return Vec::new();
        }
        self.set_closed(name, true);
        self.entry(name).map(|entry| entry.mounts.into_keys().collect()).unwrap_or_default()
    }

    fn set_closed(&self, name: &str, is_closed: bool) {
        if let Some(entry) = self.volumes().get_mut(name) {
            entry.device.is_closed = is_closed;
        }
        self.note_change();
    }

    fn is_open(&self, name: &str, entry: &Entry) -> bool {
        !entry.device.is_closed && is_mount_point(&self.data_dir(name))
    }

    /// Fails if the volume is a closed offer. A writer that cannot be killed calls this before it reports success.
    pub fn check_open(&self, name: &str) -> Result<()> {
        self.volumes().get(name).map_or(Ok(()), |entry| self.check_entry_open(name, entry))
    }

    pub(super) fn check_entry_open(&self, name: &str, entry: &Entry) -> Result<()> {
        if entry.saved.device.is_none() || self.is_open(name, entry) {
            return Ok(());
        }
        Err(VolumeError::Conflict(format!(
            "the replicated volume {name} is closed on this node: it is moving, or the managers have yet to confirm \
             this copy; `skep volume ls` on a manager shows its home"
        )))
    }

    /// Returns the used bytes of an offer's file system. Unlike a walk, this never waits for the device.
    pub(super) fn measure_device(&self, name: &str) -> Result<u64> {
        self.check_open(name)?;
        let data = self.data_dir(name);
        let space = rustix::fs::statvfs(&data).map_err(|errno| VolumeError::io("measure", &data)(errno.into()))?;
        Ok(space.f_blocks.saturating_sub(space.f_bfree).saturating_mul(space.f_frsize))
    }
}
