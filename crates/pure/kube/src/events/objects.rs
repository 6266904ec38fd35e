//! Computes the Kubernetes Events of workloads, `PersistentVolumeClaims`, Services and routing objects such as
//! Ingresses.

use std::collections::BTreeMap;

use serde_json::Value;
use skep_model::data::volume::Volume;
use skep_model::data::volume::claims::{Backing, VolumeClaim, split_volume_name};
use skep_model::deploys::automation::Feature;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::route_set::RouteSet;
use skep_model::kubernetes::workload::{JobOutcome, RolloutPhase, WorkloadProgress, WorkloadRules};
use skep_model::resource::Stored;
use skep_model::services::service::Service;
use skep_store::View;

use super::subject::Subject;
use crate::json::Json;
use crate::kind::Scope;
use crate::network;
use crate::routes::traefik::missing_parts;
use crate::storage::CLAIMS;

pub(super) fn all(view: &View, scope: Scope<'_>) -> Vec<Value> {
    let of_workloads = view.services().filter_map(|service| of_workload(view, scope, service));
    let of_claims = view.all::<VolumeClaim>().filter_map(|claim| of_claim(view, scope, &claim));
    let of_services = network::problems(view).into_iter().filter_map(|(name, reason, message)| {
        let written = view.document(&name).filter(|_| scope.has_namespace(&name.namespace))?.meta;
        Some(Subject::stored(view, &name, written.version)?.warning(reason, written.updated_at, &message))
    });
    let of_routes = view.all::<RouteSet>().filter_map(|set| of_routes(view, scope, &set));
    let events = of_workloads.chain(of_claims).chain(of_routes).flatten().chain(of_services);
    // The later event stays if two have the same text.
    BTreeMap::from_iter(events.map(|event| (event.name().to_owned(), event))).into_values().collect()
}

fn of_workload(view: &View, scope: Scope<'_>, service: &Service) -> Option<Vec<Value>> {
    let workload = service
        .spec
        .workload
        .as_ref()
        .filter(|workload| scope.has(&workload.object.namespace, &workload.object.name))?;
    let record = view.get::<WorkloadProgress>(service.id.as_str())?;
    let subject = Subject::stored(view, &workload.object, record.meta.version)?;
    let mut events = Vec::new();
    if matches!(workload.rules, WorkloadRules::Lasting(_)) && workload.object.resource != "pods" {
        let at = record.spec.phase_since;
        events.push(match record.spec.phase {
            RolloutPhase::Progressing => subject.normal("RollingOut", at, "Starting pods of the present template"),
            RolloutPhase::Paused => subject.normal("RolloutPaused", at, "The rollout is paused"),
            RolloutPhase::Stalled => subject.warning("ProgressDeadlineExceeded", at, "No new pod became ready in time"),
            RolloutPhase::Complete => subject.normal("RolloutComplete", at, "All pods were updated and available"),
        });
    }
    for (outcome, at) in record.spec.jobs.iter().filter_map(|job| job.outcome.zip(job.ended_at)) {
        let failed = |reason: &str| subject.warning(reason, at, &format!("Job failed: {}", outcome.reason()));
        events.extend(match outcome {
            JobOutcome::Complete => Some(subject.normal("Completed", at, "Job completed")),
            JobOutcome::TooManyFailures => Some(failed("BackoffLimitExceeded")),
            JobOutcome::TooLate => Some(failed("DeadlineExceeded")),
            JobOutcome::FailedByRule => Some(failed("PodFailurePolicy")),
            JobOutcome::Deleted => None,
        });
    }
    for note in view.automation(&service.id).into_iter().flat_map(|record| &record.notes) {
        let reason = match note.feature {
            Feature::Schedule => "Schedule",
            Feature::Scale => "Autoscaling",
            Feature::Placement => "Placement",
            Feature::Image | Feature::Canary => "Update",
        };
        events.push(subject.normal(reason, note.at, &note.text));
    }
    Some(events)
}

fn of_claim(view: &View, scope: Scope<'_>, claim: &Stored<'_, VolumeClaim>) -> Option<Vec<Value>> {
    let (namespace, name) = split_volume_name(claim.name).filter(|(namespace, _)| scope.has_namespace(namespace))?;
    let volume = view.get::<Volume>(claim.name);
    let index = volume.as_ref().map_or(0, |volume| volume.meta.version).max(claim.meta.version);
    let subject = Subject::stored(view, &ObjectName::new(CLAIMS, namespace, name), index)?;
    let at = claim.meta.updated_at;
    let mut events = vec![match &claim.spec.backing {
        Backing::Pending { reason, .. } => subject.warning("ProvisioningFailed", at, reason),
        Backing::Own { .. } => subject.normal("ProvisioningSucceeded", at, &format!("Its volume is {}", claim.name)),
        Backing::Folder { .. } | Backing::Share { .. } => return None,
    }];

    let Some(Stored { status, .. }) = volume else { return Some(events) };
    let host = |id| view.node(id).map_or_else(|| "a removed node".to_owned(), |node| node.kubernetes_name());
    if let Some((at, home)) = status.moved_at.zip(status.home.node()) {
        events.push(subject.normal("VolumeMoved", at, &format!("The data has moved to {}", host(home))));
    }
    if let Some(moving) = &status.moving {
        events.push(subject.normal(
            "VolumeMoving",
            moving.started_at,
            &format!("Copying the data to {}", host(&moving.to)),
        ));
    }
    events.extend(status.failure.iter().map(|failure| {
        let outlook = if failure.retry_at.is_some() { "it is tried again" } else { "repeat the drain or the move" };
        subject.warning("VolumeMoveFailed", failure.at, &format!("{}; {outlook}", failure.reason))
    }));
    Some(events)
}

fn of_routes(view: &View, scope: Scope<'_>, set: &Stored<'_, RouteSet>) -> Option<Vec<Value>> {
    let name = ObjectName::parse(set.name).filter(|name| scope.has(&name.namespace, &name.name))?;
    let subject = Subject::stored(view, &name, set.meta.version)?;
    let missing = missing_parts(view, set.spec);
    Some(missing.iter().map(|text| subject.warning("RouteClosed", set.meta.updated_at, text)).collect())
}
