//! Keeps an operator (a user who is limited to some stacks) from weakening the backups of a volume by labels.
//!
//! Backups are the way back from whatever an operator or a pushed commit does to the data. So no consent helps here.
//! An operator still chooses the policy of a new volume, which has nothing to lose.

use std::collections::BTreeMap;

use skep_model::Labels;
use skep_model::data::backup::{Policy, Protection, TargetSlot};
use skep_model::data::volume::Volume;
use skep_model::services::service::ServiceSpec;
use skep_store::View;

use super::comparison::Comparison;
use super::protection::written_by;
use crate::denied::{Denied, Result};
use crate::plain_copies;
use crate::request::Request;
use crate::volume_use::may_follow_policy;

pub(super) fn check(request: &Request<'_>, swarm: &Comparison<'_>, spec: &ServiceSpec) -> Result<()> {
    if request.operator()?.is_none() {
        return Ok(());
    }
    let view = swarm.view;
    let target = view.backup_target(TargetSlot::First).map(|stored| stored.spec);
    let mut earlier = swarm.earlier(spec).map(|old| policies(view, old)).unwrap_or_default();
    for (volume, labels) in policies(view, spec) {
        let earlier_labels = earlier.remove(&volume).unwrap_or_default();
        if labels == earlier_labels {
            continue;
        }
        let Some(before) = protection(view, &volume, &earlier_labels) else { continue };
        let mut after = before.clone();
        after.follow(&labels);
        let mut loss = before.loss_in(&after, target, request.facts.now);
        if loss.is_none() && target.is_some() {
            // A label on the volume comes with every mount, also with that of a further service or of a one-off run.
            let of_writers = swarm.before().filter_map(|writer| policies(view, writer).remove(&volume));
            loss = loss_by_method(&Vec::from_iter(of_writers.chain([earlier_labels])), &labels);
        }
        if let Some(loss) = loss {
            let service = &spec.name;
            return Err(Denied::Forbidden(format!(
                "only an admin may weaken backups, and by the labels of {service}, {volume} {loss}"
            )));
        }
    }
    Ok(())
}

/// Returns the policies that a service's labels ask for, by the volumes to which it writes.
fn policies(view: &View, spec: &ServiceSpec) -> BTreeMap<String, Policy> {
    let mut policies = BTreeMap::new();
    let no_labels = Labels::new();
    for mount in spec.task.mounts().filter(|mount| may_follow_policy(mount)) {
        let labels = mount.volume.as_ref().map_or(&no_labels, |volume| &volume.labels);
        policies.extend(Policy::of(labels, &spec.labels).ok().map(|policy| (mount.source.clone(), policy)));
    }
    // More labels apply to a volume that has a home.
    for mount in written_by(view, spec) {
        policies.extend(Policy::of_mount(spec, &mount).ok().map(|policy| (mount.name, policy)));
    }
    policies
}

/// Returns the policy in force, or `None` for a new volume. `labels` count until the leader has stored them.
fn protection(view: &View, volume: &str, labels: &Policy) -> Option<Protection> {
    if let Some(stored) = view.protection(volume) {
        return Some(stored.clone());
    }
    if view.get::<Volume>(volume).is_none() && view.backup_history(TargetSlot::First, volume).is_none() {
        return plain_copies::all(view).into_values().find(|copy| copy.volume == volume).map(|copy| copy.policy);
    }
    let mut protection = Protection::default();
    protection.follow(labels);
    Some(protection)
}

/// A hook's output takes the place of the volume's files, and may be anything.
fn loss_by_method(before: &[Policy], after: &Policy) -> Option<&'static str> {
    if after.is_live && !before.iter().any(|policy| policy.is_live) {
        Some("gets backups whose files are of different instants")
    } else if after.hook.is_some() && !after.is_dump && before.iter().all(|policy| policy.hook != after.hook) {
        Some("gets the output of another command as its backup")
    } else {
        None
    }
}
