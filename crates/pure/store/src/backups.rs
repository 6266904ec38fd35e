//! Reads what the swarm's state says about backups: where they are stored, each volume's backup policy and past
//! backups, and whether the swarm is being recovered from a backup.

use skep_model::Timestamp;
use skep_model::data::backup::{BackupHistory, BackupTarget, Lineage, Protection, Recovery, ReleaseBackup, TargetSlot};
use skep_model::data::volume::{SpentCopy, Volume, VolumeStatus};
use skep_model::deploys::stack::Revision;
use skep_model::resource::{ONLY, Owner, Resource, ResourceKey, Stored};
use skep_model::services::storage::is_within;

use crate::{Change, Format, View};

impl View {
    pub fn backup_target(&self, slot: TargetSlot) -> Option<Stored<'_, BackupTarget>> {
        self.get(slot.resource_name())
    }

    pub fn backup_history(&self, slot: TargetSlot, volume: &str) -> Option<&BackupHistory> {
        self.get::<BackupHistory>(&slot.history_name(volume)).map(|stored| stored.spec)
    }

    pub fn protection(&self, volume: &str) -> Option<&Protection> {
        self.get::<Protection>(volume).map(|stored| stored.spec)
    }

    /// The volumes that stand for this folder, for a part of it or for one above it, on any host.
    pub fn volumes_of_folder<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = &'a str> {
        let overlaps = move |other: &String| is_within(other, folder) || is_within(folder, other);
        self.all::<Protection>().filter(move |it| it.spec.folder.as_ref().is_some_and(overlaps)).map(|it| it.name)
    }

    /// Returns the change that stores the policy of a volume, which must have a record.
    pub fn protect(&self, volume: &str, protection: Protection) -> Change {
        let owner = Owner::Resource(ResourceKey::of::<Volume>(volume));
        self.put(Resource::new(volume, protection).owned_by(Some(owner)))
    }

    /// Returns the change that stores the backup before the revision with this key.
    pub fn put_release_backup(&self, key: &str, backup: ReleaseBackup) -> Change {
        let owner = Owner::Resource(ResourceKey::of::<Revision>(key));
        self.put(Resource::new(key, backup).owned_by(Some(owner)))
    }

    /// Returns the copies of data that a command replaces or removes. The home's stays until a backup has it.
    pub fn given_up_copies(&self, spec: &Volume, status: &VolumeStatus, now: Timestamp) -> Vec<SpentCopy> {
        let is_home = |copy: &SpentCopy| status.home.node() == Some(&copy.node);
        let copies = status.data_as_spent(spec, now).into_iter();
        copies.map(|copy| if is_home(&copy) { self.as_only_copy(copy) } else { copy }).collect()
    }

    pub fn as_only_copy(&self, copy: SpentCopy) -> SpentCopy {
        SpentCopy { is_only_copy: self.format() >= Format::FIFTH, ..copy }
    }

    /// Whether the state can hold policies, folders' backups and all else of ADR 0043.
    pub fn has_full_backups(&self) -> bool {
        self.format() >= Format::THIRD
    }

    pub fn recovery(&self) -> Option<&Recovery> {
        self.get::<Recovery>(ONLY).map(|stored| stored.spec)
    }

    pub fn is_rehearsal(&self) -> bool {
        self.recovery().is_some_and(|recovery| recovery.is_rehearsal)
    }

    /// Whether a recovery has yet to bring back the images and the data.
    pub fn is_recovering(&self) -> bool {
        self.recovery().is_some_and(|recovery| recovery.holds_tasks)
    }

    /// Whether a volume's data is still on a host that a recovery has removed.
    pub fn awaits_recovery(&self, volume: &str) -> bool {
        self.get::<Volume>(volume).and_then(|it| it.status.home.node()).is_some_and(|home| self.node(home).is_none())
    }

    /// Whether the swarm starts nothing by itself that the outside could see.
    pub fn is_passive(&self) -> bool {
        self.is_rehearsal() || self.is_recovering()
    }

    pub fn lineage(&self) -> Lineage {
        match self.recovery() {
            Some(recovery) => recovery.lineage.clone(),
            None => Lineage::of(self.cluster().map_or("", |cluster| cluster.id.as_str())),
        }
    }
}
