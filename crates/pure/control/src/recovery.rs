//! Disaster recovery: turns the swarm state from a backup into the state of a new swarm, before the first manager
//! starts (ADR 0043).

mod access;
mod old_keys;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use skep_access::{Listing, RecoveryChoice, ahead_of_state};
use skep_model::data::backup::{
    BackupHistory, BackupRun, BackupTarget, Details, Recovery, RecoveryKey, RecoveryStep, SWARM_STATE, Snapshot,
    Target, TargetSlot, Work,
};
use skep_model::data::volume::claims::VolumeClaim;
use skep_model::data::volume::{Home, HostVolumes, Marker, Origin, Volume, VolumeStatus};
use skep_model::deploys::stack::{Ended, Outcome, Phase, Stack};
use skep_model::id::base36_25;
use skep_model::nodes::constraint::{Constraint, STANDS_IN_LABEL};
use skep_model::nodes::node::{Availability, Node, NodeState, NodeStatus, Role};
use skep_model::resource::{ONLY, Resource};
use skep_model::services::service::Service;
use skep_model::{NodeId, Timestamp, VolumeId};
use skep_store::{Batch, Change, Format, Refused, Store, View};

use crate::ctx::IdSource;
use crate::fit::Check;
use crate::membership;

/// The host that restores, and what its user asks for.
pub struct Restorer {
    pub node: NodeId,
    pub hostname: String,
    pub address: IpAddr,
    pub is_production: bool,
    /// The state of the swarm that this host manages until the restore.
    pub replaced: Option<View>,
    /// The markers of the volumes that this host has, by name.
    pub markers: BTreeMap<String, Marker>,
    /// `None` for a backup in a file.
    pub source: Option<Source>,
    pub now: Timestamp,
}

/// The backup target that the state comes from.
pub struct Source {
    pub target: Target,
    pub key: RecoveryKey,
    pub state: Snapshot,
    /// The swarm's newest state, if the user has chosen an older one and the newest can be read.
    pub newest: Option<View>,
    /// See [`skep_access::StateChoice::until`].
    pub until: Option<Timestamp>,
    /// All repositories, if the old hosts are lost and their data is to come back.
    pub listings: Option<Vec<Listing>>,
}

impl Source {
    /// The swarms that have replaced the state's, and were lost before their images and their first state had arrived.
    /// Their volumes have the newest data.
    fn heirs_without_state(&self) -> BTreeSet<&String> {
        let (lost, listings) = (&self.state.details.swarm, self.listings.iter().flatten());
        let all = listings.clone().flat_map(|listing| &listing.snapshots);
        let end = all.clone().filter(|it| it.details.swarm == *lost).map(|it| it.moment).max();
        let later = all.filter(|it| it.details.ancestors.contains(lost) && Some(it.moment) > end);
        let mut heirs = BTreeSet::from_iter(later.map(|it| &it.details.swarm));
        for state in listings.filter(|it| it.name == SWARM_STATE).flat_map(|listing| &listing.snapshots) {
            heirs.remove(&state.details.swarm);
        }
        heirs
    }

    /// The time of the last snapshot that counts. The clock of the lost swarm may have been a little ahead.
    fn last_moment(&self, now: Timestamp) -> Timestamp {
        let snapshots = self.listings.iter().flatten().flat_map(|listing| &listing.snapshots);
        if self.until.is_some()
            && self.listings.is_some()
            && let Some(began_at) = self.state.details.began_at
        {
            let own = snapshots.filter(|it| it.details.swarm == self.state.details.swarm);
            let under_way = own.filter(|it| it.details.began_at.is_some_and(|at| at <= began_at));
            return under_way.map(|it| it.moment).fold(self.state.moment, Timestamp::max);
        }
        self.until.unwrap_or_else(|| {
            snapshots.filter(|it| !it.is_from_future(now)).map(|it| it.moment).fold(now, Timestamp::max)
        })
    }
}

/// Returns a sentence about the keys that the restore would bring back, if the user has chosen an older backup.
pub fn revived_keys(old: &View, restorer: &Restorer) -> Option<String> {
    old_keys::describe(old, restorer.source.as_ref()?.newest.as_ref()?)
}

/// Returns which of the lost swarm's targets this one is.
pub fn slot_of(old: &View, target: &Target, listings: &[Listing]) -> TargetSlot {
    let second = old.backup_target(TargetSlot::Second);
    // A disk may have another path on the new host.
    let of_second = old.backup_history(TargetSlot::Second, SWARM_STATE).and_then(|it| it.last_good.as_ref());
    let mut listed = listings.iter().flat_map(|listing| &listing.snapshots);
    let has_its_snapshot = of_second.is_some_and(|known| listed.any(|it| it.id == known.id));
    TargetSlot::second_if(has_its_snapshot || second.is_some_and(|it| it.spec.target.to_string() == target.to_string()))
}

/// The new state, and the plan for the user.
pub struct Prepared {
    pub view: View,
    pub plan: Vec<String>,
}

pub fn prepare(old: &View, restorer: &Restorer, ids: &mut dyn IdSource) -> Result<Prepared, Refused> {
    // Such a swarm has no target, schedule or branch, and its workers may be unable to follow a newer format.
    if !old.is_converted() {
        let batch = old.in_stored_form(Batch::new(restorer.now, access::changes(old, restorer, ids)))?;
        let view = if batch.changes.is_empty() { old.clone() } else { applied(old, &batch)? };
        return Ok(Prepared { view, plan: access::plan(old, restorer) });
    }
    let until = restorer.source.as_ref().map_or(restorer.now, |source| source.last_moment(restorer.now));
    let mut lineage = old.lineage().successor(base36_25(ids.next_id()), until);
    lineage
        .ancestors
        .extend(restorer.source.iter().flat_map(Source::heirs_without_state).map(|heir| (heir.clone(), until)));
    // A manager that restores its own swarm makes no copy of it.
    let is_rehearsal = !restorer.is_production && (old.node(&restorer.node).is_none() || old.is_rehearsal());
    let recovery = Recovery { lineage, is_rehearsal, ..Recovery::default() };
    let mut draft = Draft { old, restorer, recovery, changes: Vec::new(), plan: Vec::new() };
    restorer.source.iter().for_each(|source| draft.take_target(source));
    let listings = restorer.source.as_ref().and_then(|source| source.listings.as_ref());
    match listings {
        Some(listings) => {
            draft.replace_hosts();
            draft.bring_data(listings, ids);
        }
        None => draft.part_from_hosts(),
    }
    draft.drop_work_under_way();
    draft.changes.extend(access::changes(old, restorer, ids));
    let Draft { mut recovery, mut changes, mut plan, .. } = draft;
    recovery.holds_tasks = recovery.is_fetching();
    plan.extend(access::plan(old, restorer));
    plan.extend(recovery.missing.iter().map(|sentence| format!("MISSING: {sentence}")));
    changes.push(old.put(Resource::new(ONLY, recovery)));
    let batch = Batch::new(restorer.now, changes).needing(Format::THIRD);
    // An older worker would not seal the tasks of a rehearsal.
    let on_workers = if is_rehearsal { Format::FIFTH } else { Format::THIRD };
    let batch = if listings.is_some() { batch.needing_on_workers(on_workers) } else { batch };
    Ok(Prepared { view: applied(old, &batch)?, plan })
}

fn applied(old: &View, batch: &Batch) -> Result<View, Refused> {
    let mut store = Store::from(old.clone());
    store.apply(old.index() + 1, old.term(), batch)?;
    Ok(store.view())
}

struct Draft<'a> {
    old: &'a View,
    restorer: &'a Restorer,
    recovery: Recovery,
    changes: Vec<Change>,
    plan: Vec<String>,
}

impl<'a> Draft<'a> {
    /// The address and the credentials that have just worked replace the stored ones, which may have expired.
    fn take_target(&mut self, source: &Source) {
        let slot = slot_of(self.old, &source.target, source.listings.as_deref().unwrap_or_default());
        self.recovery.slot = slot;
        self.recovery.state = source.listings.as_ref().map(|_| source.state.clone());
        if let Some(stored) = self.old.backup_target(slot) {
            let target = BackupTarget { target: source.target.clone(), key: source.key.clone(), ..stored.spec.clone() };
            self.changes.push(self.old.put(Resource::new(stored.name, target)));
            // The key of both targets may have been changed since this state.
            let other = self.old.backup_target(slot.other()).filter(|other| other.spec.key == stored.spec.key);
            self.changes.extend(other.filter(|other| other.spec.key != source.key).map(|other| {
                self.old.put(Resource::new(other.name, BackupTarget { key: source.key.clone(), ..other.spec.clone() }))
            }));
            let earlier = self.old.backup_history(slot, SWARM_STATE).cloned().unwrap_or_default();
            let history = BackupHistory {
                target_since: stored.meta.created_at,
                last_good: Some(source.state.clone()),
                failure: None,
                ..earlier
            };
            self.changes.push(self.old.put(Resource::new(&slot.history_name(SWARM_STATE), history)));
        }
        let Details { images, unsaved_images, .. } = &source.state.details;
        self.plan.push(format!(
            "The swarm's state is snapshot {}, from {} ({} ago), with {} services, and its secrets and certificates.",
            source.state.short_id(),
            source.state.moment.whole_seconds(),
            skep_model::time::in_words(self.restorer.now.since(source.state.moment)),
            self.old.services().count(),
        ));
        if !images.is_empty() {
            let size = skep_model::size::format_bytes(images.iter().map(|image| image.bytes).sum());
            self.plan.push(format!("Images and files of projects that no registry has: {} ({size}).", images.len()));
            self.recovery.steps.push(RecoveryStep::new(Work::RestoreImages(images.clone())));
        }
        self.recovery
            .missing
            .extend(unsaved_images.iter().map(|(name, reason)| format!("The image {name} is in no backup: {reason}.")));
    }

    /// Workers return by themselves only to a manager's address. At another, they may be serving production.
    fn part_from_hosts(&mut self) {
        let had_address =
            |node: &Node| node.manager.as_ref().is_some_and(|it| it.address.ip() == self.restorer.address);
        if !self.recovery.is_rehearsal || self.old.nodes().any(|node| had_address(node)) {
            return;
        }
        for node in self.old.nodes().filter(|node| node.id != self.restorer.node) {
            let message = "a host of the swarm that was backed up".to_owned();
            let status =
                NodeStatus { state: NodeState::Down, message, since: self.restorer.now, ..NodeStatus::default() };
            self.changes.push(Change::SetNodeStatus { node_id: node.id.clone(), status });
        }
    }

    /// Removes the old hosts, so that the new swarm neither calls nor admits one that still runs.
    fn replace_hosts(&mut self) {
        let Restorer { node, hostname, now, .. } = self.restorer;
        let names = BTreeSet::from_iter(self.old.nodes().map(|node| node.description.hostname.as_str()));
        self.plan.push(format!("{hostname} takes the place of {}.", Vec::from_iter(names).join(", ")));
        self.changes.extend(self.old.nodes().map(|node| Change::RemoveNode { node_id: node.id.clone() }));
        let Some(Change::CreateNode(mut new)) =
            membership::admit(self.old, node, Role::Manager, Availability::Active, hostname, *now)
        else {
            return;
        };
        let inherited = Vec::from_iter(inherited_constraints(self.old, &new)).join(",");
        if !inherited.is_empty() {
            self.plan.push(format!("It counts as meeting {inherited}, until you remove its label {STANDS_IN_LABEL}."));
            new.spec.labels.insert(STANDS_IN_LABEL.to_owned(), inherited);
        }
        self.changes.push(Change::CreateNode(new));
    }

    /// Returns the volumes whose present data is on this host, as when a worker replaces its lost manager. It is newer
    /// than any snapshot, unless the user goes back to an earlier state, or another host has had the volume since.
    fn data_at_hand(&self, listings: &[Listing]) -> BTreeMap<&'a str, &'a Marker> {
        let Some(source) = self.restorer.source.as_ref().filter(|it| it.until.is_none()) else {
            return BTreeMap::new();
        };
        let is_present = |(name, marker): &(&String, &Marker)| {
            let Some(volume) = self.old.get::<Volume>(name).filter(|it| it.spec.id == marker.id) else { return false };
            let snapshots = listings.iter().filter(|it| it.name == **name).flat_map(|it| &it.snapshots);
            let mut later =
                snapshots.filter(|it| it.moment > source.state.moment && self.recovery.lineage.includes(it));
            matches!(volume.status.home, Home::Node { epoch, .. } if epoch <= marker.epoch)
                && later.all(|snapshot| snapshot.host == self.restorer.hostname)
        };
        self.restorer.markers.iter().filter(is_present).map(|(name, marker)| (name.as_str(), marker)).collect()
    }

    fn bring_data(&mut self, listings: &[Listing], ids: &mut dyn IdSource) {
        let at_hand = self.data_at_hand(listings);
        let names = Vec::from_iter(at_hand.keys().copied());
        let choice = RecoveryChoice::of(self.old, listings, &self.recovery.lineage, &names, self.restorer.now);
        for volume in self.old.all::<Volume>() {
            let mut spec = Volume { move_to: None, ..volume.spec.clone() };
            let mut status = VolumeStatus {
                home: volume.status.home.clone(),
                last_epoch: volume.status.last_epoch,
                ..VolumeStatus::default()
            };
            let name = volume.name;
            if let Some(marker) = at_hand.get(name) {
                status.last_epoch = status.last_epoch.max(marker.epoch);
                status.settle(self.restorer.node.clone(), Origin::SetAside(marker.key()));
                self.plan.push(format!("{name} keeps the data that this host has, which is newer than its backups."));
            } else if choice.groups.iter().any(|group| group.contains_key(name)) {
                if self.restorer.markers.get(name).is_some_and(|marker| marker.id == spec.id) {
                    self.plan
                        .push(format!("This host's {name} is set aside: `skep volume undo {name}` brings it back."));
                }
                // The copy of an earlier rehearsal on this host must not pass for the data.
                spec.id = VolumeId::from_bits(ids.next_id());
            } else if choice.empty.contains(volume.name) {
                status.forget();
            }
            self.changes.push(self.old.put(Resource::with_status(volume.name, spec, status)));
        }
        self.plan.extend(choice.plan);
        self.recovery.missing.extend(choice.missing);
        if let Some(source) = self.restorer.source.as_ref().filter(|source| source.until.is_none()) {
            let ahead = ahead_of_state(self.old, &source.state, listings, &self.recovery.lineage, self.restorer.now);
            self.recovery.missing.extend(ahead);
        }
        for (name, copy) in skep_access::plain_copies(self.old) {
            let is_saved = listings.iter().any(|listing| listing.name == name && !listing.snapshots.is_empty());
            let sentences = if copy.is_of_service { &mut self.recovery.missing } else { &mut self.plan };
            if is_saved {
                let new_name = if name == copy.volume { "" } else { " --as NAME" };
                let target = if self.recovery.slot.is_first() { "" } else { " --second" };
                let command = format!("skep backup restore {name}{new_name}{target}");
                sentences.push(format!("The volume {name} had no home, so it waits in the backups: `{command}`."));
            } else if copy.policy.off.is_none() {
                sentences.push(format!("The volume {name} is in no backup."));
            }
        }
        for data in skep_access::data_without_home(self.old) {
            let sentences = if data.is_of_service { &mut self.recovery.missing } else { &mut self.plan };
            sentences.push(format!("The {} {} is in no backup.", data.kind, data.name));
        }
        let reports = self.old.nodes().filter_map(|node| self.old.get::<HostVolumes>(node.id.as_str()));
        let plain = BTreeSet::from_iter(reports.flat_map(|it| &it.spec.servers).map(|server| server.name.as_str()));
        if !plain.is_empty() {
            self.plan.push(format!(
                "Containers of `docker run` and `docker compose up` are in no backup, nor are their images: pull or build \
                 those, and start {} again yourself.",
                Vec::from_iter(plain).join(", ")
            ));
        }
        let node = Some(self.restorer.node.clone());
        self.recovery.steps.extend(
            choice.groups.into_iter().map(|volumes| RecoveryStep::new(Work::Restore { volumes, node: node.clone() })),
        );
    }

    /// An old restore must not replace newer data, and a deploy begins again with new deadlines. A rehearsal does not
    /// finish production's scheduled runs.
    fn drop_work_under_way(&mut self) {
        let old = self.old;
        self.changes.extend(old.all::<BackupRun>().filter_map(|run| old.delete::<BackupRun>(run.name)));
        // A one-off run may have done its work after the backup.
        let runs = old.services().filter(|service| old.one_off_run(&service.id).is_some());
        self.changes.extend(runs.map(|run| Change::RemoveService { service_id: run.id.clone() }));
        for stack in old.all::<Stack>().filter(|stack| stack.status.rollout.is_some()) {
            let mut status = stack.status.clone();

            // That deploy may be the reason for the restore.
            if let Some(rollout) = status.rollout.take_if(|rollout| matches!(rollout.phase, Phase::BackingUp(_))) {
                status.ended.insert(rollout.revision, Ended { at: self.restorer.now, outcome: Outcome::Interrupted });
                self.plan.push(format!(
                    "{} is as before revision {}, whose deploy had just begun.",
                    stack.name, rollout.revision
                ));
            }
            if let Some(rollout) = &mut status.rollout {
                rollout.since = self.restorer.now;
                rollout.begun = Default::default();
            }
            self.changes.push(old.put(stack.with_status(status)));
        }
        let has_run = |service: &&Arc<Service>| old.timetable(&service.id).is_some_and(|it| it.running().is_some());
        for service in old.services().filter(has_run).filter(|_| self.recovery.is_rehearsal) {
            self.changes.push(old.edit_automation(service, |record| record.timetable = None));
            self.changes
                .extend(old.tasks_of_service(&service.id).map(|task| Change::RemoveTask { task_id: task.id.clone() }));
        }
    }
}

/// The constraints and the selected labels that a lost host met, and `new` does not.
fn inherited_constraints(old: &View, new: &Node) -> BTreeSet<String> {
    let constraints = old
        .services()
        .flat_map(|service| service.spec.task.constraints())
        .filter_map(|text| text.parse::<Constraint>().ok());
    let mut inherited = BTreeSet::new();
    for constraint in constraints.filter(|it| !it.key.to_lowercase().starts_with("node.platform.")) {
        let (text, check) = (constraint.to_string(), Check::from(constraint));
        inherited.extend((!check.holds(new) && old.nodes().any(|node| check.holds(node))).then_some(text));
    }
    let of_pods = old.services().filter_map(|service| Some(&service.spec.task.scheduling()?.nodes));
    let selectors = of_pods.chain(old.all::<VolumeClaim>().map(|claim| &claim.spec.nodes)).flat_map(|choice| &choice.0);
    for requirement in selectors.flat_map(|selector| &selector.0) {
        let key = &requirement.key;
        let values = old.nodes().filter_map(|node| node.kubernetes_label(key)).map(|value| format!("{key}=={value}"));
        let earlier = old.nodes().flat_map(|node| node.stands_in_for()).filter(|entry| entry.starts_with(key.as_str()));
        inherited.extend(
            values.chain(earlier.map(str::to_owned)).filter(|_| !key.ends_with("/arch") && !key.ends_with("/os")),
        );
    }
    inherited
}
