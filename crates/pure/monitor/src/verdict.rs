//! Decides which state to show for a service that does not serve its visitors, even though no task has failed. The
//! cause may be a missing certificate, for example.

use std::time::Duration;

use skep_control::census::{Census, start_allowance};
use skep_control::visits::Sites;
use skep_model::Timestamp;
use skep_model::deploys::automation::scale::Scale;
use skep_model::monitoring::overview::{Health, HealthState, Tone};
use skep_model::monitoring::verdict::FaultSeverity;
use skep_model::routing::certificate::Certificate;
use skep_model::services::service::Service;
use skep_store::View;

use crate::signals::{self, table::Subject};

/// Time after which a site without a running task is down.
const SITE_GAP: Duration = Duration::from_secs(15);
/// Time after which any other task that is starting counts as failing. A deploy has its own deadline.
const LONGEST_START: Duration = Duration::from_mins(2);

/// Returns the state and its tone.
pub(crate) fn of(
    view: &View,
    service: &Service,
    census: Census,
    is_deploying: bool,
    now: Timestamp,
) -> Option<(HealthState, Tone)> {
    if service.spec.mode.is_job() || view.is_scheduled(&service.spec) {
        return None;
    }
    let verdict = view.verdict(&service.id);
    let severity = verdict.and_then(|verdict| verdict.fault.as_ref()).map(|fault| fault.severity);
    let live = || view.tasks_of_service(&service.id).filter(|task| task.is_live());
    let waits = live().filter(|task| !task.is_ready()).map(|task| now.since(task.meta.created_at));
    let waited = if census.missing > 0 { waits.max().unwrap_or_default() } else { Duration::ZERO };
    let may_be_waking = || view.policy::<Scale>(&service.spec).is_some_and(|scale| scale.may_sleep());
    let is_unserved = verdict.is_some_and(|verdict| verdict.has_served)
        && waited >= SITE_GAP
        && !live().any(|task| task.can_serve())
        && !may_be_waking();
    let is_stuck = !is_deploying && waited >= start_allowance(&service.spec, LONGEST_START);
    match severity {
        _ if crate::volumes::has_frozen_task(view, service) => Some((HealthState::Frozen, Tone::Bad)),
        Some(FaultSeverity::Down) => Some((HealthState::Down, Tone::Bad)),
        _ if is_unserved => Some((HealthState::Down, Tone::Bad)),
        _ if is_stuck => Some((HealthState::Failing, Tone::Bad)),
        _ if live().any(|task| view.is_up(task) && task.status.check.is_some()) => {
            Some((HealthState::Unhealthy, Tone::Bad))
        }
        Some(FaultSeverity::Degraded) => Some((HealthState::Degraded, Tone::Warning)),
        Some(FaultSeverity::Starting) => Some((HealthState::Starting, Tone::Busy)),
        None => skep_control::routing::takings::taker(view, service).map(|_| (HealthState::Replaced, Tone::Good)),
    }
}

/// Returns the state of a service that has an abnormal signal. The deepest is its reason.
pub(crate) fn of_signals(view: &View, service: &Service) -> Option<Health> {
    let abnormal = signals::of(view, Subject::Service, &service.spec.name).find(|it| it.signal.needs_action())?;
    Some(Health { state: HealthState::Degraded, tone: Tone::Warning, summary: abnormal.report.says.clone() })
}

/// Returns what the owner should know of a site that runs; usually nothing.
pub(crate) fn remark(view: &View, service: &Service) -> String {
    let mut abnormal = signals::of(view, Subject::Service, &service.spec.name);
    let unknown = abnormal.find(|it| it.signal.kind == signals::table::DOMAIN_UNKNOWN.kind);
    unknown.map(|it| it.report.says.clone()).unwrap_or_default()
}

/// Returns the state of a service whose visitors get a browser's warning.
pub(crate) fn of_certificates(view: &View, service: &Service) -> Option<Health> {
    view.verdict(&service.id)?;
    let mut missing =
        view.all::<Certificate>().filter(|stored| stored.status.failure.is_some() && stored.status.issued.is_none());
    let name = missing
        .find(|certificate| {
            let sites = Sites::of(view);
            let mut own = sites.routes.values().filter(|route| route.services.contains(&service.id));
            own.any(|route| {
                skep_routes::rule::covers(certificate.name, route.name.split('/').next().unwrap_or_default())
            })
        })?
        .name;
    Some(Health {
        state: HealthState::NoCertificate,
        tone: Tone::Warning,
        summary: format!("Ordering a certificate for {name} failed."),
    })
}
