//! Simulates the conversion of a plain volume to a replicated volume and back: its files are copied between its folder
//! and a DRBD device.

use std::time::Duration;

use skep_agent::volumes::replication::must_convert;
use skep_model::data::volume::replication::CopyContent;
use skep_model::data::volume::{Arrival, ArrivalState, Marker};

use super::BlockDue;
use crate::HostId;
use crate::trace::Detail;
use crate::world::World;
use crate::world::volumes::disk::drbd::Drbd;
use crate::world::volumes::{Folder, Stage, VolumeDue};

struct Round {
    name: String,
    /// The new copy's marker.
    marker: Marker,
    is_last: bool,
}

impl World {
    fn next_round(&self, host: HostId, key: &str) -> Option<Round> {
        let (order, state) = self.ordered_copy(host, key).filter(|(order, state)| must_convert(key, order, state))?;
        let (name, grant) = (state.note.name, order.grant()?);
        let marker = order.marker(grant.epoch);
        let is_done = self.volumes.disks[host.0].copies(&name).any(|copy| copy.marker.as_ref() == Some(&marker));
        let is_last = grant.stop_within.is_some() && !self.is_mounted(host, &name);
        (!is_done).then_some(Round { name, marker, is_last })
    }

    pub(super) fn begin_conversions(&mut self, host: HostId) {
        for key in self.block_keys(host) {
            if !self.block_keeper(host).conversions.contains_key(&key) && self.next_round(host, &key).is_some() {
                self.plan_round(host, key, None);
            }
        }
    }

    fn plan_round(&mut self, host: HostId, key: String, arrival: Option<Arrival>) {
        self.block_keeper(host).conversions.insert(key.clone(), arrival);
        let delay = self.volumes.dice.millis(20, 400);
        self.plan_volumes(host, delay, VolumeDue::Block(key, Box::new(BlockDue::Round)));
    }

    pub(super) fn conversion_due(&mut self, host: HostId, key: String) {
        self.wake_volumes(host);
        let earlier = self.block_keeper(host).conversions.remove(&key).flatten();
        let Some(round) = self.next_round(host, &key) else { return };
        if self.is_stalled(host, &key) {
            return self.plan_round(host, key, earlier);
        }
        let state = match self.convert(host, &key, &round) {
            Some(()) => ArrivalState::CaughtUp { total_bytes: 1, expected_pause: Duration::ZERO },
            None => ArrivalState::Failed("input/output error".to_owned()),
        };
        self.plan_round(host, key, Some(Arrival { epoch: round.marker.epoch, state }));
    }

    /// Returns `None` if the folder or the device cannot be read.
    fn convert(&mut self, host: HostId, key: &str, Round { name, marker, is_last }: &Round) -> Option<()> {
        self.on_wire(host, key, Drbd::read)?.ok()?;
        let writes = self.served_folder(host, name).ok()?.writes.clone();
        if !is_last {
            return Some(());
        }
        if marker.key() == key {
            let block = self.block(host, key)?;
            (block.drbd.data.writes, block.note.content) = (writes, CopyContent::Data);
        } else {
            let folder =
                Folder { id: self.volumes.next_serial(), marker: Some(marker.clone()), writes, block_key: None };
            self.volumes.disks[host.0].add_set_aside(name, folder, self.hosts[host.0].clock(self.now));
        }
        self.tell(Detail::Story, format!("{host} has converted {name}"));
        self.copy_reaches(Stage::Installed, host, key);
        Some(())
    }
}
