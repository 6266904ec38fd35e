//! Detects a change to a service that would weaken the backup policy of a volume.
//!
//! The labels of a service and of its mounts set this policy. A new label counts as a deliberate choice of the user. A
//! return to the service's earlier labels does not, because it is usually a side effect of a rollback, or of a deploy
//! from an old git clone.

use std::collections::BTreeMap;

use skep_model::data::backup::policy::{KEEP_LABEL, PROMOTE_LABEL, SCHEDULE_LABEL, STANDBY_LABEL};
use skep_model::data::backup::{Policy, Protection, TargetSlot};
use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::HomedMount;
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::{Labels, ServiceId};
use skep_store::View;

use super::comparison::Comparison;
use super::findings::Findings;
use crate::kinds::storage::backup_uploads;
use crate::request::Request;
use crate::volume_use::{policy_labels, written_mounts};

pub(super) fn check(request: &Request<'_>, swarm: &Comparison<'_>, spec: &ServiceSpec, findings: &mut Findings<'_>) {
    let (view, labels) = (swarm.view, policy_labels(spec));
    if labels.is_empty() || swarm.earlier(spec).is_none_or(|old| policy_labels(old) == labels) {
        return;
    }
    let is_return = swarm.past(spec).into_iter().any(|past| policy_labels(past) == labels);
    let target = view.backup_target(TargetSlot::First).map(|stored| stored.spec);
    for mount in written_by(view, spec) {
        let (Some(before), Ok(policy)) = (view.protection(&mount.name), Policy::of_mount(spec, &mount)) else {
            continue;
        };
        let mut after = before.clone();
        after.follow(&policy);
        if before.off.is_some() && after.off.is_none() {
            findings.effects.extend(backup_uploads::of_resumed(view, &mount.name));
        }
        let (Some(loss), volume) = (before.loss_in(&after, target, request.facts.now), &mount.name) else { continue };
        match findings.missing_consent(spec, volume).filter(|_| is_return) {
            None => findings.effects.push(format!("By the labels of {}, {volume} {loss}.", spec.name)),
            Some(consent) => findings.refusals.push(format!(
                "{}, because {} would return to earlier labels, by which {volume} {loss}.\nTo keep its protection, \
                 leave those labels out.\nTo give that up, {consent}",
                findings.outcome(spec),
                spec.name
            )),
        }
    }
}

pub(super) fn written_by(view: &View, spec: &ServiceSpec) -> Vec<HomedMount> {
    let id = view.service_named(&spec.name).map_or_else(|| ServiceId::from_bits(0), |service| service.id.clone());
    written_mounts(view, &Service::new(id, spec.clone()))
}

/// Gives a volume that takes another's place in a service the protection of that one, and returns its policy. A volume
/// that does not exist yet can hold none, so the reply says what it lacks.
pub(super) fn hand_over(
    request: &Request<'_>,
    swarm: &Comparison<'_>,
    spec: &ServiceSpec,
    findings: &mut Findings<'_>,
) -> BTreeMap<String, Protection> {
    let (view, mut inherited) = (swarm.view, BTreeMap::new());
    let Some(old) = swarm.earlier(spec).filter(|old| !old.task.mounts().eq(spec.task.mounts())) else {
        return inherited;
    };
    let target = view.backup_target(TargetSlot::First).map(|stored| stored.spec);
    let (earlier, present) = (written_by(view, old), written_by(view, spec));
    let is_added = |mount: &&HomedMount| earlier.iter().all(|old| old.name != mount.name);
    for mount in present.iter().filter(is_added) {
        let Some(old) = earlier.iter().find(|old| old.target == mount.target).map(|old| &old.name) else { continue };
        let (Some(before), Ok(labels)) = (view.protection(old), Policy::of_mount(spec, mount)) else { continue };
        let (new, mut after) = (&mount.name, view.protection(&mount.name).cloned().unwrap_or_default());
        let mut heir = after.inheriting(before);
        [&mut after, &mut heir].into_iter().for_each(|policy| policy.follow(&labels));
        let Some(loss) = before.loss_in(&after, target, request.facts.now) else { continue };
        if view.get::<Volume>(new).is_some() && heir != after {
            findings.effects.push(format!("{new} takes over the backup policy of {old}."));
            inherited.insert(new.clone(), heir);
        } else {
            findings.effects.push(format!("Compared with {old}, {new} {loss}. `skep backup policy` changes that."));
        }
    }
    inherited
}

/// Gives an earlier spec the live one's labels for schedules, retention and standbys. They belong to the data, which a
/// rollback leaves alone. The method of a backup belongs to the program, and goes back with it.
pub(in crate::kinds) fn keep_policy_labels(spec: &mut ServiceSpec, live: &ServiceSpec) {
    let keep = |labels: &mut Labels, present: &Labels| {
        for key in [SCHEDULE_LABEL, KEEP_LABEL, STANDBY_LABEL, PROMOTE_LABEL] {
            labels.remove(key);
            labels.extend(present.get(key).map(|value| (key.to_owned(), value.clone())));
        }
    };
    keep(&mut spec.labels, &live.labels);
    for mount in spec.task.containers_mut().flat_map(|(_, container)| &mut container.mounts) {
        let present = live.task.mounts().find(|own| own.source == mount.source && own.target == mount.target);
        if let Some((options, present)) = mount.volume.as_mut().zip(present.and_then(|own| own.volume.as_ref())) {
            keep(&mut options.labels, &present.labels);
        }
    }
}
