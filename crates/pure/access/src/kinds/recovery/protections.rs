//! Changes the backup policy of one volume, given by its name, whether or not a service uses the volume.

use std::sync::Arc;

use skep_model::data::backup::policy::{KEEP_LABEL, SCHEDULE_LABEL, STANDBY_LABEL};
use skep_model::data::backup::{Off, Policy, Protection, TargetSlot, volume_of};
use skep_model::data::volume::{Volume, database};
use skep_model::resource::Resource;
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::{Labels, STACK_LABEL};
use skep_store::View;

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::intent::ProtectionRequest;
use crate::kinds::storage::volumes::{cannot, find};
use crate::plain_copies;
use crate::request::Request;
use crate::volume_use::{policy_labels, written_mounts};

pub(crate) fn set(request: &Request<'_>, requested: &ProtectionRequest) -> Result<Admitted> {
    let view = request.view;
    // The nodes' own copies of a volume have one policy.
    let name = &volume_of(&requested.volume).to_owned();
    request.authorize(|operator| operator.may_back_up([name.clone()].into()).map(drop))?;
    let plain = plain_copies::all(view).into_values().find(|copy| copy.volume == *name);
    let plain = plain.filter(|_| view.get::<Volume>(name).is_none());
    if plain.is_none() {
        find(view, name)?;
    } else if !requested.standby.is_empty() {
        return Err(cannot("change the standby of", name, "it has no home; only a service's volume has one"));
    }
    if !view.has_full_backups() {
        return Err(cannot("change the policy of", name, "a host runs an older release of skep; upgrade it first"));
    }
    let given = [
        (SCHEDULE_LABEL, &requested.schedule),
        (KEEP_LABEL, &requested.retention),
        (STANDBY_LABEL, &requested.standby),
    ];
    let mut labels = Labels::new();
    for (key, value) in given.into_iter().filter(|(_, value)| !value.is_empty()) {
        check_has_no_label(view, name, key)?;
        labels.extend((value != "default" || key == STANDBY_LABEL).then(|| (key.to_owned(), value.clone())));
    }
    let asked = Policy::of(&labels, &Labels::new()).map_err(|invalid| Denied::BadRequest(invalid.0))?;
    let before = view.protection(name).or(plain.as_ref().map(|copy| &copy.policy)).cloned().unwrap_or_default();
    let mut policy = before.clone();
    if !requested.schedule.is_empty() {
        policy.schedule = asked.schedule;
        policy.off = asked.is_off.then_some(Off::UntilScheduled);
    }
    if !requested.retention.is_empty() {
        policy.retention = asked.retention;
    }
    if !requested.standby.is_empty() {
        policy.standby = asked.standby;
        policy.promote_within = None;
    }
    let target = view.backup_target(TargetSlot::First).map(|stored| stored.spec);
    if let Some(loss) = before.loss_in(&policy, target, request.facts.now) {
        request.authorize(|_| Err(format!("only an admin may weaken backups, and by this policy {name} {loss}")))?;
    }
    let sentence = describe(view, name, &policy);
    let change = if plain.is_some() { view.put(Resource::new(name, policy)) } else { view.protect(name, policy) };
    Ok(request.admit_as("volume.policy", name, vec![change]).warning([sentence]))
}

/// The leader would put the label's value back at once.
fn check_has_no_label(view: &View, name: &str, key: &str) -> Result<()> {
    let has_label = |service: &&Arc<Service>| {
        let mut mounts = written_mounts(view, service).into_iter().filter(|mount| mount.name == name);
        mounts.any(|mount| mount.labels.contains_key(key) || service.spec.labels.contains_key(key))
    };
    match view.services().find(has_label) {
        Some(service) => Err(cannot(
            "change the policy of",
            name,
            &format!(
                "the label {key} of {} or of its mount decides that; change or remove the label first",
                service.spec.name
            ),
        )),
        None => Ok(()),
    }
}

fn describe(view: &View, name: &str, policy: &Protection) -> String {
    let target = view.backup_target(TargetSlot::First).map(|stored| stored.spec);
    let backups = match (policy.schedule_with(target.and_then(|target| target.schedule.as_ref())), target) {
        (None, _) => "no scheduled backups".to_owned(),
        (Some(schedule), None) => format!("the schedule {schedule}, but no backups until the swarm has a target"),
        (Some(schedule), Some(target)) => {
            format!(
                "backups on the schedule '{schedule}' with the retention {}",
                policy.retention.unwrap_or(target.retention)
            )
        }
    };
    let standby = policy.standby.map(|every| format!("a standby every {}", skep_model::time::in_words(every)));
    format!("{name} has {backups}, and {}.", standby.as_deref().unwrap_or("no standby"))
}

/// Returns a warning for each policy whose label this spec drops, since the policy stays.
pub(in crate::kinds) fn warn_of_kept(view: &View, spec: &ServiceSpec) -> Vec<String> {
    let Some(live) = view.service_named(&spec.name).filter(|_| view.has_full_backups()) else { return Vec::new() };
    let (before, after) = (policy_labels(&live.spec), policy_labels(spec));
    let is_dropped = |key: &str| {
        before.iter().any(|(_, own, value)| *own == key && *value != "off")
            && after.iter().all(|(_, own, _)| *own != key)
    };
    let dropped =
        [(SCHEDULE_LABEL, "schedule"), (STANDBY_LABEL, "standby")].into_iter().filter(|(key, _)| is_dropped(key));
    Vec::from_iter(dropped.map(|(key, noun)| {
        format!(
            "its volumes keep their {noun} without the label {key}; `skep backup policy VOLUME --{noun} off` ends it"
        )
    }))
}

/// Docker's update of one service makes no revision, so it has no backup to return to.
pub(in crate::kinds) fn warn_of_new_image(view: &View, live: &Service, spec: &ServiceSpec) -> Option<String> {
    view.backup_target(TargetSlot::First).filter(|_| live.spec.task.container.image != spec.task.container.image)?;
    // Many programs migrate their database at their start.
    let of_stack = live.spec.labels.get(STACK_LABEL).into_iter().flat_map(|stack| view.services_of(stack));
    let databases = of_stack.map(|other| &**other).filter(|other| database::is_server(&other.spec.task.container));
    let mounts = [live].into_iter().chain(databases).flat_map(|service| written_mounts(view, service));
    mounts.map(|mount| mount.name).find_map(|name| {
        let moment = view.backup_history(TargetSlot::First, &name)?.last_good.as_ref()?.moment.whole_seconds();
        Some(format!(
            "a new image may change {name}, whose last backup is from {moment}; only `skep deploy` takes one first"
        ))
    })
}
