//! Keeps the data in a project's anonymous volumes when the project moves from `docker compose up` to `skep deploy`.
//! Each such volume is renamed to the named volume that the deploy uses in its place.
//!
//! Only the Compose container records which service and path an anonymous volume belongs to, and `docker compose down`
//! removes that container. So this module stores a small record under the name of the future volume. The record says
//! which anonymous volume Compose used last. All methods here are blocking.

use std::fs;

use skep_model::Labels;
use skep_model::data::volume_owner::{CONFINED_LABEL, is_plain};
use skep_model::services::extras::volumes::{is_generated_name, successor};
use skep_os::locked;

use super::{DESCRIPTION, VolumeStore, write_json};
use crate::volume::types::Saved;
use crate::volume::{Result, VolumeError, copy};

/// Directory of the notes. Not a valid volume name.
const SUCCESSORS: &str = ".successors";

impl VolumeStore {
    /// Notes that a container with these labels mounts `volume` at `target`, if a deploy would name that volume.
    pub(crate) fn note_successor(&self, volume: &str, container_labels: &Labels, target: &str) {
        let Some(name) = successor(container_labels, target) else { return };
        let is_anonymous = is_generated_name(volume)
            && self.entry(volume).is_ok_and(|entry| is_plain(entry.driver(), &entry.saved.options));
        if !is_anonymous || self.read_successor_note(&name).is_some_and(|noted| noted == volume) {
            return;
        }
        if let Err(error) = self.make_area(SUCCESSORS).and_then(|area| write_json(&area.join(&name), &volume)) {
            tracing::warn!(volume, %error, "cannot note an anonymous volume of Compose, so a deploy will not find it");
        }
    }

    fn read_successor_note(&self, name: &str) -> Option<String> {
        self.folder(name).ok()?;
        serde_json::from_slice(&fs::read(self.inner.root.join(SUCCESSORS).join(name)).ok()?).ok()
    }

    /// Returns the anonymous volume with files that would become the volume `name`, which does not exist yet.
    pub fn predecessor(&self, name: &str) -> Option<String> {
        let old = self.read_successor_note(name)?;
        let is_due = self.entry(name).is_err() && self.entry(&old).is_ok();
        (is_due && copy::is_empty(&self.data_dir(&old)).is_ok_and(|is_empty| !is_empty)).then_some(old)
    }

    /// Renames the volume's predecessor, or creates an empty volume if it has none.
    pub fn succeed_or_create(&self, name: &str, labels: Labels) -> Result<()> {
        let Some(old) = self.predecessor(name) else { return self.create_anew(name, labels) };
        let refuse = |advice: &str| {
            Err(VolumeError::Conflict(format!(
                "its data is in Compose's anonymous volume {old}; {advice}, or start empty with `skep volume forget {name}`"
            )))
        };
        if labels.contains_key(CONFINED_LABEL) {
            return refuse("an operator may not take that over, so have an admin copy it");
        }
        let folder = self.folder(&old)?;
        let saved = Saved { labels, ..self.entry(&old)?.saved };
        let _layout = locked(&self.inner.layout);
        self.vacate(&old, |is_mounted| {
            if is_mounted {
                return refuse("stop the container that uses it with `docker compose down`");
            }
            write_json(&folder.join(DESCRIPTION), &saved)?;
            self.put_in_place(name, &folder)
        })
    }
}
