//! Tells the invariants when the replicated log shows that a volume's data was replaced, either by a restored backup or
//! by a standby (the volume's copy on a second node).

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::volume::{Home, Origin, Volume, VolumeStatus};
use skep_model::resource::Stored;
use skep_store::View;

use super::{Capture, CopyEvent, DataEvent, Folder, Stage};
use crate::HostId;
use crate::node_ids::host_of;
use crate::trace::Detail;
use crate::world::World;
use crate::world::care::PROMOTE_WITHIN;

/// Greatest difference between two clocks once faults have set them.
const CLOCK_ERROR: Duration = Duration::from_millis(6_100);

impl World {
    /// Returns the host and the copy that a record newly names as the data.
    fn replacement(&self, name: &str, old: &VolumeStatus, new: &VolumeStatus) -> Option<(HostId, Option<Folder>)> {
        let Home::Node { node, epoch, origin: Some(Origin::SetAside(key)) } = &new.home else { return None };
        if matches!(old.home, Home::Node { epoch: earlier, .. } if earlier == *epoch) {
            return None;
        }
        let host = host_of(node);
        Some((host, self.volumes.disks[host.0].copies(name).find(|folder| folder.has_key(key)).cloned()))
    }

    /// Returns the last whole round of a standby, also of one that has been set aside since.
    fn last_round(&self, host: HostId, name: &str, folder: &Folder) -> Option<&(Capture, Timestamp)> {
        let standby = self.volumes.disks[host.0].standbys.get(name).filter(|standby| standby.folder.id == folder.id);
        standby.and_then(|standby| standby.whole.as_ref()).or(self.volumes.ended_standbys.get(&folder.id))
    }

    /// Returns true if the leader has replaced the data. `is_chosen` is true if a user has.
    pub(super) fn follow_replacement(
        &mut self,
        view: &View,
        volume: &Stored<'_, Volume>,
        old: &VolumeStatus,
        is_chosen: bool,
    ) -> bool {
        let name = volume.name;
        let Some((host, folder)) = self.replacement(name, old, volume.status) else { return false };
        let source = old.home.node().map_or(host, host_of);
        self.volumes.records.sources.insert(name.to_owned(), source);
        let round = folder.as_ref().and_then(|folder| self.last_round(host, name, folder)).cloned();
        let standby_key = old.standby.as_ref().map(|standby| volume.spec.marker(standby.epoch).key());
        if folder.as_ref().zip(standby_key).is_some_and(|(folder, key)| folder.has_key(&key)) {
            self.tell(Detail::Story, format!("the standby of {name} on {host} is promoted"));
            self.check_group(view, host, old);
            self.spring_ambush(Stage::Promoted, source, host);
        }
        // A takeover, a handover and a conversion give no write up.
        let converted_key =
            old.replication.conversion.as_ref().map(|conversion| volume.spec.marker(conversion.epoch).key());
        let is_converted = folder.as_ref().zip(converted_key).is_some_and(|(folder, key)| folder.has_key(&key));
        if is_chosen || is_converted || volume.status.replication.pair.is_some() {
            return false;
        }
        let Some(folder) = folder else {
            self.violated(format!("the leader takes a copy of {name} as the data that {host} does not have"));
            return true;
        };
        let old_marker = match old.home {
            Home::Node { epoch, .. } => Some(volume.spec.marker(epoch)),
            Home::Unused | Home::Forgotten | Home::EveryHost => None,
        };
        let mut at_the_source = self.volumes.disks[source.0].copies(name);
        let replaced = at_the_source.find(|copy| old_marker.is_some() && copy.marker == old_marker).map(|copy| copy.id);
        drop(at_the_source);
        if let Some(restored) = self.volumes.restored.get(&folder.id).cloned() {
            self.tell(Detail::Story, format!("{name} is restored on {host}"));
            let earlier = self.volumes.records.placed_so_far(view).clone();
            let holds = self.watch.data(&DataEvent::Chosen { name, folder: Some(&folder), earlier: &earlier });
            self.check(holds);
            // A decision of yesterday has had its day.
            let replaced = replaced.filter(|_| restored.day == self.days_passed);
            let (copy, serial) = (&restored, self.volumes.serial);
            self.show(&CopyEvent::Restored { name, copy, folder: &folder, serial, earlier: &earlier, replaced });
            self.volumes.tally.restores += 1;
            self.spring_ambush(Stage::Swapping, source, host);
        } else if let Some(((capture, moment), failover)) = round.zip(volume.status.failover.as_ref()) {
            let holds = self.watch.data(&DataEvent::FailedOver { name, folder: &folder });
            self.check(holds);
            let last_write = replaced.and_then(|id| self.volumes.written_at.get(&id)).copied().unwrap_or_default();
            let were_clocks_set = self.hosts.iter().any(|host| host.skew_ms != 0);
            self.show(&CopyEvent::FailedOver {
                name,
                writers: self.writers(source, name).map(|writer| writer.name.clone()).collect(),
                loss: last_write.saturating_sub(capture.at),
                allowed: PROMOTE_WITHIN + if were_clocks_set { CLOCK_ERROR } else { Duration::ZERO },
                is_older_than_stated: moment < failover.moment && !were_clocks_set,
                replaced,
            });
            self.volumes.tally.failovers += 1;
        } else {
            self.violated(format!("the leader replaces {name} with a copy that is neither restored nor a standby"));
        }
        true
    }

    /// Shows the standbys that this view promotes with the one that `old` has.
    fn check_group(&mut self, view: &View, host: HostId, old: &VolumeStatus) {
        let group: &BTreeSet<String> = match &old.standby {
            Some(standby) => &standby.group,
            None => return,
        };
        let promoted = group.iter().filter_map(|name| {
            let status = view.get::<Volume>(name)?.status;
            let (_, folder) = self.replacement(name, &VolumeStatus::default(), status).filter(|(at, _)| *at == host)?;
            Some(self.last_round(host, name, &folder?)?.0.clone())
        });
        let promoted: Vec<Capture> = promoted.collect();
        self.show(&CopyEvent::OneInstant { what: "the promoted standbys", copies: promoted.iter().collect() });
        let is_left = |name: &&String| {
            let standby = view.get::<Volume>(name).and_then(|volume| volume.status.standby.as_ref());
            standby.is_some_and(|standby| standby.group == *group)
        };
        if let Some(name) = group.iter().find(is_left) {
            self.show(&CopyEvent::LeftBehind { name });
        }
    }
}
