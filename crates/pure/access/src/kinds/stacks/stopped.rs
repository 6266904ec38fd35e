//! Decides which stopped services a new revision starts. Only a person ends a stop (ADR 0050).

use std::collections::BTreeSet;

use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::Content;
use skep_model::services::service::{Service, ServiceSpec};

use super::present::Present;
use crate::denied::{Denied, Result};

fn stopped<'a>(present: &Present<'a>) -> Vec<&'a Service> {
    present.live.values().copied().filter(|service| present.view.is_stopped(&service.id)).collect()
}

fn names(services: &[&Service]) -> String {
    Vec::from_iter(services.iter().map(|service| service.spec.short_name())).join(", ")
}

/// Returns the stopped services that a deploy or a rollback by hand starts, and tells the user of them.
pub(super) fn started_by_person<'a>(
    present: &Present<'a>,
    is_chosen: impl Fn(&str) -> bool,
    warnings: &mut Vec<String>,
) -> Vec<&'a Service> {
    let mut started = stopped(present);
    started.retain(|service| is_chosen(&service.spec.name));
    warnings.extend((!started.is_empty()).then(|| format!("these stopped services start: {}", names(&started))));
    started
}

/// Returns the services that a commit of a followed branch starts: only those of a preview that sleeps.
///
/// # Errors
///
/// The commit must wait for `skep start`: it changes something that needs a stopped service, or nothing would run that
/// shows whether it works.
pub(super) fn started_by_commit<'a>(present: &Present<'a>, content: &Content) -> Result<Vec<&'a Service>> {
    let view = present.view;
    let specs = content.services.values().map(|entry| &entry.spec);
    let changed = Vec::from_iter(specs.filter(|spec| present.live_spec(&spec.name) != Some(spec)));
    if changed.is_empty() {
        return Ok(Vec::new());
    }
    let (sleepers, mut held): (Vec<_>, Vec<_>) = stopped(present).into_iter().partition(|it| view.is_sleeper(it));
    // A paused schedule holds nothing up.
    held.retain(|service| !view.is_scheduled(&service.spec));
    let is_held = |name: &str| held.iter().any(|service| service.spec.name == name);
    let is_lasting = |spec: &ServiceSpec| !is_one_off(spec) && !view.is_scheduled(spec);

    let starting = changed.iter().filter(|spec| !is_held(&spec.name) && !view.is_scheduled(spec));
    let needed = content.with_dependencies(BTreeSet::from_iter(starting.map(|spec| spec.name.clone())));
    let is_untested = changed.iter().any(|spec| is_held(&spec.name))
        && changed.iter().all(|spec| is_held(&spec.name) || !is_lasting(spec));
    let is_all_stopped = present.live.values().all(|service| is_held(&service.spec.name) || !is_lasting(&service.spec));
    if !held.is_empty() && (is_all_stopped || is_untested || needed.iter().any(|name| is_held(name))) {
        // With this kind of error the commit is tried again.
        return Err(Denied::Internal(format!(
            "the commit waits, because these services are stopped: {}. `skep start -p {}` lets it through",
            names(&held),
            present.name
        )));
    }
    Ok(sleepers)
}
