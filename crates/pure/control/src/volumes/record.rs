//! Working copies of the swarm's records of volumes, which the leader edits during one reconciliation pass.
//!
//! The module also has queries on a record, such as whether the volume's node is up and has the data.

use std::collections::BTreeMap;

use skep_model::data::volume::replication::{Pair, PairPhase, PairSide};
use skep_model::data::volume::{Home, HostVolumes, Marker, Origin, SpentCopy, Volume, VolumeStatus};
use skep_model::nodes::node::NodeState;
use skep_model::resource::{Resource, Stored};
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use crate::plan::Plan;

#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) name: String,
    pub(super) spec: Volume,
    pub(super) status: VolumeStatus,
}

/// The records of all volumes, by name. Several steps change them, and each is written once.
pub(super) struct Records(BTreeMap<String, Record>);

impl Record {
    /// The reason why it cannot be copied to another node, if it stands for a folder of its host.
    pub(super) fn tie_to_host(&self) -> Option<String> {
        let (name, folder) = (&self.name, self.spec.labels.get(skep_model::data::volume::mounts::FOLDER_LABEL)?);
        Some(format!(
            "the folder {folder} stays on its host: copy it yourself, constrain its services to the new node, and run \
             `skep volume forget {name}`"
        ))
    }

    pub(super) fn of(stored: &Stored<'_, Volume>) -> Self {
        Self { name: stored.name.to_owned(), spec: stored.spec.clone(), status: stored.status.clone() }
    }

    /// The home, and the marker that its copy has.
    pub(super) fn home(&self) -> Option<(&NodeId, Marker)> {
        match &self.status.home {
            Home::Node { node, epoch, .. } => Some((node, self.spec.marker(*epoch))),
            Home::Unused | Home::Forgotten | Home::EveryHost => None,
        }
    }

    /// Whether the home is up, and its last report shows the data.
    pub(super) fn is_at_hand(&self, view: &View) -> bool {
        self.home().is_some_and(|(node, marker)| {
            is_ready(view, node) && report(view, node).is_some_and(|report| report.has(&self.name, &marker))
        })
    }

    /// Whether its home is about to put another copy in place.
    pub(super) fn is_getting_other_data(&self) -> bool {
        matches!(self.status.home, Home::Node { origin: Some(Origin::SetAside(_)), .. })
    }

    /// The reason why the home cannot send the data now.
    pub(super) fn out_of_hand(&self, view: &View) -> Option<String> {
        let home = self.status.home.node().filter(|_| !self.is_at_hand(view))?;
        let (name, host) = (&self.name, view.node_name(home));
        Some(if view.node(home).is_none() {
            format!(
                "the node that had the volume {name} was removed; `skep volume history {name}` lists its copies and \
                 backups, and `skep volume forget {name}` gives it up"
            )
        } else if view.is_node_lost(home) {
            format!("{host}, which has the volume {name}, is down")
        } else if report(view, home).is_none() {
            too_old(&host)
        } else {
            format!("{host} does not report the data of the volume {name}")
        })
    }

    /// Whether the home is about to show the data: the leader is new, or the home is.
    pub(super) fn awaits_report(&self, view: &View) -> bool {
        let Home::Node { node, origin, .. } = &self.status.home else { return false };
        !view.is_node_lost(node) && (!is_ready(view, node) || origin.is_some())
    }

    /// The standby's node, and the marker that its copy has.
    pub(super) fn standby(&self) -> Option<(&NodeId, Marker)> {
        self.status.standby.as_ref().map(|standby| (&standby.node, self.spec.marker(standby.epoch)))
    }

    /// Ends the standby. Its node sets the copy aside, and removes it after a day.
    pub(super) fn retire_standby(&mut self, now: Timestamp) {
        if let Some(standby) = self.status.standby.take() {
            self.status.spent.push(SpentCopy::for_a_day(standby.node, &self.spec.marker(standby.epoch), now));
        }
    }

    /// Makes the second copy the home's.
    pub(super) fn swap_sides(&mut self, pair: &mut Pair) {
        let Some(second) = &mut pair.second else { return };
        std::mem::swap(&mut pair.home, second);
        self.settle_on(&pair.home);
    }

    /// Makes a block copy's node the home. It gets its tasks once it has reported the marker of a new epoch.
    pub(super) fn settle_on(&mut self, side: &PairSide) {
        let origin = Some(Origin::SetAside(side.key.clone()));
        self.status.home = Home::Node { node: side.node.clone(), epoch: self.status.next_epoch(), origin };
        self.status.replication.conversion = None;
    }

    /// Begins a phase of the volume's pair, in a new epoch.
    pub(super) fn enter_phase(&mut self, pair: &mut Pair, phase: PairPhase, now: Timestamp) {
        self.status.replication.epoch = self.status.next_epoch();
        (pair.phase, pair.since) = (phase, now);
        if matches!(phase, PairPhase::Alone | PairPhase::Separating { .. }) {
            pair.link = None;
        }
    }

    /// Size of the data, if its home has measured it.
    pub(super) fn bytes(&self, view: &View) -> Option<u64> {
        report(view, self.status.home.node()?)?.volumes.get(&self.name)?.bytes
    }

    pub(super) fn into_resource(self) -> Resource {
        Resource::with_status(&self.name, self.spec, self.status)
    }
}

impl Records {
    pub(super) fn of(view: &View) -> Self {
        Self(view.all::<Volume>().map(|stored| (stored.name.to_owned(), Record::of(&stored))).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Record> {
        self.0.get(name)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Record> {
        self.0.values()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Record> {
        self.0.values_mut()
    }

    /// Copies of the records with these names that have a home.
    pub(super) fn with_home<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> Vec<Record> {
        let records = names.into_iter().filter_map(|name| self.0.get(name));
        records.filter(|record| record.home().is_some()).cloned().collect()
    }

    pub(super) fn replace(&mut self, records: Vec<Record>) {
        self.0.extend(records.into_iter().map(|record| (record.name.clone(), record)));
    }

    /// Plans the records that have changed, and the removal of obsolete ones.
    pub(super) fn write(self, plan: &mut Plan, is_obsolete: impl Fn(&Record) -> bool) {
        for record in self.0.into_values() {
            let view = plan.view();
            let is_stored = |stored: Stored<'_, Volume>| *stored.spec == record.spec && *stored.status == record.status;
            let change = if is_obsolete(&record) {
                view.delete::<Volume>(&record.name)
            } else if view.get(&record.name).is_some_and(is_stored) {
                None
            } else {
                Some(view.put(record.into_resource()))
            };
            if let Some(change) = change {
                plan.push(change);
            }
        }
    }
}

/// A node's last report. A node of an older release has none.
pub(super) fn report<'a>(view: &'a View, node: &NodeId) -> Option<&'a HostVolumes> {
    view.get::<HostVolumes>(node.as_str()).map(|stored| stored.spec)
}

/// The reports of all nodes, also of those that are down.
pub(super) fn reports(view: &View) -> impl Iterator<Item = (&NodeId, &HostVolumes)> {
    view.nodes().filter_map(|node| Some((&node.id, report(view, &node.id)?)))
}

pub(super) fn is_ready(view: &View, node: &NodeId) -> bool {
    view.node(node).is_some_and(|node| node.status.state == NodeState::Ready)
}

/// The word for a node in a command. A host that has joined again shares its name with its old node.
pub(super) fn node_reference(view: &View, node: &NodeId) -> String {
    let name = view.node_name(node);
    if view.find_node(&name).is_ok() { name } else { node.to_string() }
}

pub(super) fn too_old(node: &str) -> String {
    format!("{node} runs a release of skep that cannot copy volumes; upgrade it")
}

/// Whether some host has a volume of this name that cannot have a home, such as one on NFS.
pub(super) fn is_homeless_somewhere(view: &View, name: &str) -> bool {
    reports(view).any(|(_, report)| report.volumes.get(name).is_some_and(|volume| volume.is_homeless))
}
