//! Checks that the labels of automation are valid, and fit the service that has them.

use super::canary::{self, Canary};
use super::cron::{self, Cron};
use super::images::{self, ImageUpdates, VersionTag};
use super::placement::{self, PlacementRules};
use super::policy::Policy;
use super::scale::{self, Scale};
use crate::Labels;
use crate::containers::reference::Reference;
use crate::data::volume::mounts::{SCOPE_LABEL, written_by_several};
use crate::error::{Invalid, invalid};
use crate::schedule::Schedule;
use crate::services::overlap::{self, has_host_port};
use crate::services::service::{Mode, ServiceSpec};

/// The beginnings of labels that have no effect without another label.
const DETAILS: [(&str, &str); 3] =
    [("skep.cron.", cron::LABEL), ("skep.scale.", scale::LABEL), ("skep.image.", images::LABEL)];
const SWITCHES: [&str; 8] = [
    cron::LABEL,
    scale::LABEL,
    images::LABEL,
    canary::LABEL,
    placement::REBALANCE_LABEL,
    placement::WITH_LABEL,
    placement::APART_LABEL,
    placement::PRIORITY_LABEL,
];

/// Whether the labels switch any automation on.
pub fn is_asked_for(labels: &Labels) -> bool {
    SWITCHES.iter().any(|key| labels.contains_key(*key))
}

/// `labels` are the spec's, or those that other tools' labels were translated to.
pub fn check(spec: &ServiceSpec, labels: &Labels) -> Result<(), Invalid> {
    for (beginning, needed) in DETAILS.iter().filter(|(_, needed)| !labels.contains_key(*needed)) {
        if let Some(key) = labels.keys().find(|key| key.starts_with(beginning)) {
            return invalid(format!("label {key} has no effect without the label {needed}"));
        }
    }
    if let Some(cron) = Cron::read(labels)? {
        cron.schedule.iter().try_for_each(|schedule| check_schedule(cron::LABEL, schedule))?;
        if cron.tasks.is_some() && !matches!(spec.mode, Mode::Replicated { .. }) {
            return refuse(
                cron::TASKS_LABEL,
                "the mode of this service sets the number of its tasks; remove the label",
            );
        }
    }
    let is_lasting = matches!(spec.mode, Mode::Replicated { .. }) && !labels.contains_key(cron::LABEL);
    for key in [scale::LABEL, canary::LABEL, placement::REBALANCE_LABEL] {
        if labels.contains_key(key) && !is_lasting {
            return refuse(key, "it needs a replicated service without a schedule");
        }
    }
    for key in [canary::LABEL, placement::REBALANCE_LABEL].into_iter().filter(|key| labels.contains_key(*key)) {
        if let Some(overlap_obstacle) =
            overlap::overlap_obstacle(spec).filter(|overlap_obstacle| overlap_obstacle.holds_across_nodes())
        {
            let reason = overlap_obstacle.phrase();
            return refuse(key, &format!("it starts a task beside the one that it replaces, but the service {reason}"));
        }
    }
    if Canary::read(labels)?.is_some() && has_host_port(spec) {
        return refuse(canary::LABEL, "clients reach the service's host ports without the proxy, so it has no share");
    }
    if let Some(rules) = PlacementRules::read(labels)?
        && let Some(name) = rules.with.iter().find(|name| rules.apart.contains(name))
    {
        return refuse(placement::APART_LABEL, &format!("{name} is in {}, too", placement::WITH_LABEL));
    }
    Scale::read(labels)?.map_or(Ok(()), |scale| check_scale(spec, &scale))?;
    ImageUpdates::read(labels)?.map_or(Ok(()), |updates| check_updates(spec, &updates))
}

fn refuse(key: &str, reason: &str) -> Result<(), Invalid> {
    invalid(format!("label {key}: {reason}"))
}

fn check_schedule(key: &str, schedule: &Schedule) -> Result<(), Invalid> {
    let text = schedule.to_string();
    text.parse::<Schedule>().map(drop).map_err(|Invalid(reason)| Invalid(format!("label {key}={text:.200}: {reason}")))
}

fn with_replicas(spec: &ServiceSpec, replicas: u64) -> ServiceSpec {
    ServiceSpec { mode: Mode::Replicated { replicas }, ..spec.clone() }
}

fn check_scale(spec: &ServiceSpec, scale: &Scale) -> Result<(), Invalid> {
    if scale.max > scale.min.max(1) && !scale.needs_usage() && scale.requests.is_none() {
        return refuse(scale::LABEL, "add a target for each task: skep.scale.cpu=0.5 or skep.scale.requests=20");
    }
    if scale.may_sleep() && (spec.ingress_ports().next().is_some() || has_host_port(spec)) {
        let reason = "only a request through the proxy wakes a service, and a published port bypasses it";
        return refuse(scale::LABEL, &format!("{reason}; remove the port, or use 1..{}", scale.max));
    }
    if spec.labels.contains_key(scale::WARM_UP_LABEL) && !scale.needs_usage() {
        return refuse(scale::WARM_UP_LABEL, "it needs skep.scale.cpu or skep.scale.memory");
    }
    if scale.ignore.is_some() && !scale.needs_proxy() {
        return refuse(scale::IGNORE_LABEL, "it needs skep.scale.requests, or a minimum of 0");
    }
    let largest = with_replicas(spec, scale.max);
    if let Some(name) = written_by_several(&largest).chain(written_by_several(spec)).next() {
        return invalid(format!(
            "label {}: several tasks would write to the volume {name}. Name it {name}-{{{{.Task.Slot}}}}, or set \
             {SCOPE_LABEL}=node if a copy per node is meant",
            scale::LABEL
        ));
    }
    crate::services::extras::check::service(&largest)
}

fn check_updates(spec: &ServiceSpec, updates: &ImageUpdates) -> Result<(), Invalid> {
    check_schedule(images::LABEL, &updates.schedule)?;
    if cron::is_one_off(spec) {
        return refuse(images::LABEL, "an update would run this job again. A migration follows its service's image");
    }
    let image = spec.task.container.image.parse::<Reference>().ok().filter(|image| image.domain != "skep.internal");
    match image.as_ref().and_then(Reference::tag_or_latest) {
        None => refuse(images::LABEL, "it needs an image with a tag in a registry"),
        Some(tag) if updates.tags.is_some() && VersionTag::parse(tag).is_none() => {
            refuse(images::TAGS_LABEL, &format!("the image's tag {tag} is no version; begin with one such as 1.4.0"))
        }
        Some(_) => Ok(()),
    }
}
