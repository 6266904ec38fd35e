//! Finds the labels that count for a volume, among those of all the mounts that write to it.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::automation::other_tools;
use skep_model::backup::policy::DEFAULT_MAX_PAUSE;
use skep_model::backup::{BackupCommands, Method, Policy, Retention};
use skep_model::service::Service;
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::View;

use super::record::Record;
use super::uses::{Group, Uses};

/// The labels about a group's standby. The strictest of each counts.
pub(super) struct StandbyWish {
    pub(super) every: Duration,
    pub(super) max_pause: Duration,
    pub(super) promote_within: Option<Duration>,
}

/// The policy of each mount that writes to the volume. The store has no service with an invalid label.
fn of_writers<'a>(uses: &'a Uses, name: &'a str) -> impl Iterator<Item = (&'a Service, Policy)> {
    let mounts = uses.of_volume(name).flat_map(|used| used.mounts_of(name).iter().map(|mount| (&*used.service, mount)));
    let mut written = Vec::from_iter(mounts.filter(|(_, mount)| mount.is_written));
    // The replicas of a service mostly have the same labels, which need parsing only once.
    written.dedup_by_key(|&mut (service, mount)| (&service.id, &mount.labels));
    written
        .into_iter()
        .filter_map(|(service, mount)| Some((service, Policy::of(&mount.labels, &service.spec.labels).ok()?)))
}

/// The policy and the method of a volume's backups. Where services differ, one with a schedule goes first, and then one
/// with any other label about backups. The longest retention and the shortest pause count. Returns `None` if no service
/// writes to the volume.
pub(super) fn for_backups(uses: &Uses, name: &str) -> Option<(Policy, Method)> {
    let rank = |policy: &Policy| (policy.schedule.is_some(), policy.hook.is_some(), policy.is_off, policy.is_live);
    let policies = || of_writers(uses, name).map(|(_, policy)| policy);
    let (service, mut policy) = of_writers(uses, name).max_by_key(|(_, policy)| rank(policy))?;
    policy.retention = policies().filter_map(|policy| policy.retention).reduce(Retention::or_more);
    policy.max_pause = policies().filter_map(|policy| policy.max_pause).min();
    let method = policy.method(&service.id);
    Some((policy, method))
}

/// The commands that the volume's writers run around its backup.
pub(super) fn commands(view: &View, uses: &Uses, name: &str) -> BTreeMap<ServiceId, BackupCommands> {
    of_writers(uses, name)
        .filter(|_| view.replaces_other_tools())
        .filter_map(|(service, _)| Some((service.id.clone(), other_tools::translate(&service.spec).ok()?.backup?)))
        .collect()
}

/// Returns `None` if no volume of the group asks for a standby.
pub(super) fn for_standby(uses: &Uses, group: &Group<'_>) -> Option<StandbyWish> {
    let policies = Vec::from_iter(group.names.iter().flat_map(|name| of_writers(uses, name)).map(|(_, policy)| policy));
    let least = |field: fn(&Policy) -> Option<Duration>| policies.iter().filter_map(field).min();
    Some(StandbyWish {
        every: least(|policy| policy.standby)?,
        max_pause: least(|policy| policy.max_pause).unwrap_or(DEFAULT_MAX_PAUSE),
        promote_within: least(|policy| policy.promote_within),
    })
}

/// The stack that made the volume, or else that of a service that writes to it.
pub(super) fn stack_of(uses: &Uses, volume: &Record) -> Option<String> {
    let of_service = || of_writers(uses, &volume.name).find_map(|(service, _)| service.spec.labels.get(STACK_LABEL));
    volume.spec.labels.get(STACK_LABEL).or_else(of_service).cloned()
}
