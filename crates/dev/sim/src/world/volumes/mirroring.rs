//! The rounds of a standby (after `skep-node`'s `volumes/`): the home freezes the writers of a group and reads its
//! volumes, and the standby applies all of that or nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_agent::volumes::standby::{Attempt, Group, granted_pause, groups, rest_after};
use skep_model::Timestamp;
use skep_model::volume::{Duty, HostVolumes};

use super::disk::StandbyFolder;
use super::{Capture, CopyEvent, Folder, Stage, VolumeDue};
use crate::HostId;
use crate::node_ids::host_of;
use crate::trace::Detail;
use crate::world::World;

/// The groups that a daemon updates. Their numbers tell their timers from those of cancelled ones.
pub(super) type Mirrors = BTreeMap<Group, u64>;

pub(crate) struct Update {
    group: Group,
    number: u64,
    /// Number of attempts in a row that failed.
    failures: u32,
    /// The round that is in transit.
    sent: Option<Sent>,
}

struct Sent {
    captures: Vec<Capture>,
    moment: Timestamp,
    home_life: u64,
}

impl World {
    /// Begins and cancels the updates of groups, as the orders say.
    pub(super) fn follow_standby_orders(&mut self, host: HostId, disk: &HostVolumes) {
        let keeper = &mut self.volumes.keepers[host.0];
        let Some(orders) = &keeper.orders else { return };
        let wanted = groups(orders, disk);
        keeper.mirrors.retain(|group, _| wanted.contains(group));
        for group in wanted {
            if !self.volumes.keepers[host.0].mirrors.contains_key(&group) {
                let number = self.volumes.next_serial();
                self.volumes.keepers[host.0].mirrors.insert(group.clone(), number);
                let delay = self.volumes.dice.millis(1, 50);
                self.plan_volumes(host, delay, VolumeDue::Update(Update { group, number, failures: 0, sent: None }));
            }
        }
    }

    pub(super) fn update_due(&mut self, host: HostId, mut update: Update) {
        if self.volumes.keepers[host.0].mirrors.get(&update.group) != Some(&update.number) {
            return;
        }
        let outcome = match update.sent.take() {
            Some(sent) => self.apply_round(host, &update.group, sent),
            None => self.read_round(host, &update.group).map(|sent| update.sent = Some(sent)),
        };
        let delay = if update.sent.is_some() {
            self.volumes.dice.millis(20, 300)
        } else {
            update.failures = if outcome.is_ok() { 0 } else { update.failures + 1 };
            rest_after(Attempt { failures: update.failures, ..Attempt::default() }, update.group.every)
        };
        if let Err(reason) = outcome {
            self.tell(Detail::Step, format!("{host}: a round of the standby fails: {reason}"));
        }
        self.plan_volumes(host, delay, VolumeDue::Update(update));
        self.wake_volumes(host);
    }

    fn read_round(&mut self, host: HostId, group: &Group) -> Result<Sent, String> {
        for (name, marker) in &group.volumes {
            let folder = Folder { id: self.volumes.next_serial(), marker: Some(marker.clone()), ..Folder::default() };
            self.volumes.disks[host.0].standbys.entry(name.clone()).or_insert(StandbyFolder { folder, whole: None });
        }
        let home = host_of(&group.home);
        let home_life = self.hosts[home.0].life;
        let is_reached = self.is_served_by(host, home, home_life) && self.hosts[home.0].node_id == group.home;
        let orders = self.volumes.keepers[home.0].orders.as_ref().filter(|_| is_reached);
        let orders = orders.ok_or_else(|| format!("{home} does not answer"))?;
        granted_pause(orders, &self.hosts[host.0].node_id, &group.volumes).ok_or("the home has no grant")?;
        let has_data = |name: &String| {
            let order = &orders[name];
            let found = self.volumes.disks[home.0].marker(name);
            matches!(order.duty, Duty::Keep { epoch, .. } if found == Some(&order.marker(epoch)))
        };
        if !group.volumes.keys().all(has_data) {
            return Err(format!("{home} does not have the data"));
        }
        let pause = self.volumes.dice.between(Duration::from_millis(1), Duration::from_millis(20));
        self.freeze(home, None, group.volumes.keys().cloned().collect(), pause);
        let folders = &self.volumes.disks[home.0].volumes;
        let captures = group.volumes.keys().map(|name| Capture::of(name, &folders[name], self.now)).collect();
        self.spring_ambush(Stage::Mirroring, home, host);
        Ok(Sent { captures, moment: self.hosts[host.0].clock(self.now), home_life })
    }

    fn apply_round(&mut self, host: HostId, group: &Group, sent: Sent) -> Result<(), String> {
        let home = host_of(&group.home);
        if !self.is_served_by(host, home, sent.home_life) {
            return Err("the connection broke".to_owned());
        }
        if self.volumes.disks[host.0].is_full {
            return Err("no space left on device".to_owned());
        }
        for capture in sent.captures {
            let name = capture.name.clone();
            let Some(standby) = self.volumes.disks[host.0].standbys.get_mut(&name) else { continue };
            let old = std::mem::replace(&mut standby.folder.writes, capture.writes.clone());
            let holds = self.watch.copies(&CopyEvent::Mirrored { host, old: &old, new: &capture });
            let is_first = standby.whole.replace((capture, sent.moment)).is_none();
            self.check(holds);
            let detail = if is_first { Detail::Story } else { Detail::Step };
            self.tell(detail, format!("{host} has a whole standby of {name}"));
        }
        self.spring_ambush(Stage::Mirrored, home, host);
        Ok(())
    }

    /// Sets the standby aside, or deletes one that is not whole.
    pub(super) fn end_standby(&mut self, host: HostId, name: &str) {
        let Some(StandbyFolder { folder, whole }) = self.volumes.disks[host.0].standbys.remove(name) else { return };
        let clock = self.hosts[host.0].clock(self.now);
        if let Some(whole) = whole {
            self.volumes.ended_standbys.insert(folder.id, whole);
            self.volumes.disks[host.0].add_set_aside(name, folder, clock);
            self.spring_ambush(Stage::StandbyEnded, self.volumes.records.last_source(name).unwrap_or(host), host);
        }
    }
}
