//! Computes a volume's policy for backups and standby copies, from the labels of the services that write to the volume,
//! and from the labels of their mounts.
//!
//! The module also stores the part of the policy that must stay in force when these services or labels are gone.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::data::backup::policy::DEFAULT_MAX_PAUSE;
use skep_model::data::backup::{BackupCommands, Method, Off, Policy, Protection, Retention, TargetSlot};
use skep_model::data::volume::Volume;
use skep_model::deploys::automation::other_tools;
use skep_model::services::service::Service;
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::{Format, View};

use super::record::{Record, reports};
use super::uses::{Group, Uses};
use crate::plan::Plan;

/// The labels about a group's standby. The strictest of each counts.
pub(super) struct StandbyRequest {
    pub(super) every: Duration,
    pub(super) max_pause: Duration,
    pub(super) promote_within: Option<Duration>,
}

/// The policy of each mount that writes to the volume. The store has no service with an invalid label.
fn of_writers<'a>(uses: &'a Uses, name: &'a str) -> impl Iterator<Item = (&'a Service, Policy)> {
    let mut written = Vec::from_iter(uses.mounts(name).filter(|(_, mount)| mount.is_written));
    // The replicas of a service mostly have the same labels, which need parsing only once.
    written.dedup_by_key(|&mut (service, mount)| (&service.id, &mount.target, &mount.labels));
    written.into_iter().filter_map(|(service, mount)| Some((service, Policy::of_mount(&service.spec, mount).ok()?)))
}

/// The labels of all the volume's writers as one. Where they differ, a schedule goes first, and then any other label
/// about backups. The longest retention and the shortest times count. Returns `None` if no service writes to it.
fn labels(uses: &Uses, name: &str) -> Option<Policy> {
    let all = Vec::from_iter(of_writers(uses, name).map(|(_, policy)| policy));
    let least = |field: fn(&Policy) -> Option<Duration>| all.iter().filter_map(field).min();
    let (_, first) = main_writer(uses, name)?;
    let other_schedule = || all.iter().find_map(|policy| policy.schedule.clone()).filter(|_| !first.is_off);
    Some(Policy {
        schedule: first.schedule.clone().or_else(other_schedule),
        excluded: all.iter().flat_map(|policy| policy.excluded.iter().cloned()).collect(),
        retention: all.iter().filter_map(|policy| policy.retention).reduce(Retention::or_more),
        max_pause: least(|policy| policy.max_pause),
        standby: least(|policy| policy.standby),
        is_standby_off: all.iter().any(|policy| policy.is_standby_off),
        promote_within: least(|policy| policy.promote_within),
        ..first
    })
}

/// A job that shares a database's volume must not switch its backups off, nor take the place of its hook.
fn main_writer<'a>(uses: &'a Uses, name: &'a str) -> Option<(&'a Service, Policy)> {
    of_writers(uses, name).max_by_key(|(service, policy)| {
        (!uses.is_job(&service.id), policy.schedule.is_some(), policy.hook.is_some(), policy.is_off, policy.is_live)
    })
}

/// The policy in force. Returns `None` if the swarm has never seen the labels of a writer.
pub(super) fn protection(view: &View, uses: &Uses, name: &str) -> Option<Protection> {
    let of_snapshot = || {
        let labels = &view.get::<Volume>(name).filter(|_| view.has_full_backups())?.spec.labels;
        // A preview's volume is filled before the services exist whose labels leave it out of backups.
        if labels.get(STACK_LABEL).is_some_and(|stack| view.as_preview(stack).is_some()) {
            return Some(Protection { off: Some(Off::UntilUsed), ..Protection::default() });
        }
        Some(Protection::from_labels(labels)).filter(|policy| *policy != Protection::default())
    };
    let stored = view.protection(name).cloned().or_else(of_snapshot);
    let Some(labels) = labels(uses, name) else { return stored };
    let mut protection = stored.unwrap_or_default();
    protection.follow(&labels);
    protection.folder = uses.mounts(name).find_map(|(_, mount)| mount.folder.clone()).or(protection.folder);
    if view.format() < Format::FIFTH {
        protection.excluded.clear();
    }
    if protection.folder.is_some() && !view.has_full_backups() {
        protection.off = Some(Off::UntilUsed);
    }
    Some(protection)
}

/// Stores each volume's policy. Without a target, a volume without labels needs no record.
pub(super) fn remember(plan: &mut Plan, uses: &Uses) {
    let view = plan.view().clone();
    let has_target = view.backup_target(TargetSlot::First).is_some();
    for name in view.all::<Volume>().map(|volume| volume.name).filter(|_| view.has_full_backups()) {
        let (Some(new), stored) = (protection(&view, uses, name), view.protection(name)) else { continue };
        let lacks_owner = view.get::<Protection>(name).is_some_and(|policy| policy.owner.is_none());
        if stored.map_or(has_target || new != Protection::default(), |stored| *stored != new || lacks_owner) {
            plan.push(view.protect(name, new));
        }
    }
    // The policy of a volume without a record must not pass to a later volume of that name.
    let is_gone = |name: &&str| reports(&view).all(|(_, report)| !report.volumes.contains_key(*name));
    let ownerless = view.all::<Protection>().filter(|policy| policy.owner.is_none()).map(|policy| policy.name);
    for removal in ownerless.filter(is_gone).filter_map(|name| view.delete::<Protection>(name)) {
        plan.push(removal);
    }
}

/// A hook needs a task. Without one nothing writes, so the files are as good as a dump.
pub(super) fn method(uses: &Uses, name: &str) -> Method {
    let writer = main_writer(uses, name);
    let Some(((service, _), mut policy)) = writer.zip(labels(uses, name)) else {
        return Method::Paused { max_pause: DEFAULT_MAX_PAUSE };
    };
    let is_meant_to_run = uses.of_volume(name).any(|used| used.service.id == service.id && used.slot.is_some());
    policy.hook.take_if(|_| !is_meant_to_run);
    policy.method(&service.id)
}

/// Whether the volume's hook is skep's own dump of a known database.
pub(super) fn is_own_dump(uses: &Uses, name: &str) -> bool {
    main_writer(uses, name).is_some_and(|(_, policy)| policy.is_dump)
}

/// The commands that the volume's writers run around its backup.
pub(super) fn commands(view: &View, uses: &Uses, name: &str) -> BTreeMap<ServiceId, BackupCommands> {
    of_writers(uses, name)
        .filter(|_| view.replaces_other_tools())
        .filter_map(|(service, _)| Some((service.id.clone(), other_tools::translate(&service.spec).ok()?.backup?)))
        .collect()
}

/// Returns `None` if no volume of the group asks for a standby.
pub(super) fn for_standby(view: &View, uses: &Uses, group: &Group<'_>) -> Option<StandbyRequest> {
    let policies = Vec::from_iter(group.names.iter().filter_map(|name| protection(view, uses, name)));
    let pauses = group.names.iter().filter_map(|name| labels(uses, name)?.max_pause);
    Some(StandbyRequest {
        every: policies.iter().filter_map(|policy| policy.standby).min()?,
        max_pause: pauses.min().unwrap_or(DEFAULT_MAX_PAUSE),
        promote_within: policies.iter().filter_map(|policy| policy.promote_within).min(),
    })
}

/// The stack that made the volume, or else that of a service that writes to it.
pub(super) fn stack_of(uses: &Uses, volume: &Record) -> Option<String> {
    let of_service = || of_writers(uses, &volume.name).find_map(|(service, _)| service.spec.labels.get(STACK_LABEL));
    volume.spec.labels.get(STACK_LABEL).or_else(of_service).cloned()
}
