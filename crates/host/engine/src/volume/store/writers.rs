//! Tracks which containers write to a volume, and *seals* a volume against new writers while it is moved to another
//! host.
//!
//! A writer is admitted and recorded under one lock. So a caller that has sealed a volume and then finds no writer
//! knows that nothing will write to it.

use skep_os::{read_locked, write_locked};

use super::{Entry, VolumeStore};
use crate::volume::gate::Gate;
use crate::volume::{Result, Seals, VolumeError};

impl VolumeStore {
    /// Sets the function that tells which volumes are sealed. A sealed volume gets no new writer, and is not removed.
    pub fn use_seals(&self, seals: Seals) {
        *write_locked(&self.inner.seals) = Some(seals);
    }

    /// Returns the ids of the containers that have mounted the volume for writing. An upload through
    /// [`crate::volume::VolumeFiles`] has an id that is no container's.
    pub fn writers(&self, name: &str) -> Vec<String> {
        self.volumes().get(name).map(|entry| entry.writers.iter().cloned().collect()).unwrap_or_default()
    }

    /// Like [`Self::writers`], with those that only read.
    pub fn mounters(&self, name: &str) -> Vec<String> {
        self.volumes().get(name).map(|entry| entry.mounts.keys().cloned().collect()).unwrap_or_default()
    }

    pub(crate) fn gate(&self) -> &Gate {
        &self.inner.gate
    }

    /// Lets a user that has mounted the volume for reading write to it, until it unmounts it.
    pub(in crate::volume) fn begin_writing(&self, name: &str, user: &str) -> Result<()> {
        match self.volumes().get_mut(name).filter(|entry| entry.mounts.contains_key(user)) {
            Some(entry) => self.add_writer(name, entry, user),
            None => Err(VolumeError::NoSuchVolume(name.to_owned())),
        }
    }

    pub(super) fn add_writer(&self, name: &str, entry: &mut Entry, user: &str) -> Result<()> {
        if !entry.writers.contains(user) {
            self.check_unsealed(name, entry)?;
            entry.writers.insert(user.to_owned());
        }
        Ok(())
    }

    pub(super) fn check_unsealed(&self, name: &str, entry: &Entry) -> Result<()> {
        let is_sealed = read_locked(&self.inner.seals).as_ref().is_some_and(|is_sealed| is_sealed(name));
        if is_sealed && entry.saved.plugin.is_none() {
            return Err(VolumeError::Conflict(format!(
                "the volume {name} is being moved to another node, and cannot be changed here; `skep volume ls` on a \
                 manager shows where it goes"
            )));
        }
        Ok(())
    }
}
