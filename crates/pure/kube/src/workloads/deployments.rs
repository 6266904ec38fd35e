//! The kind Deployment: compiles it to a swarm service, and computes its status.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::{RolloutPhase, RolloutRules, RolloutStrategy, WorkloadRules};
use skep_model::services::service::UpdateState;
use skep_store::View;

use super::cells::{column, number};
use super::pod_counts::{PodCounts, add_counts, condition};
use super::service::{Shape, TEMPLATE_FIELDS};
use super::{autoscalers, cells, docker, history, pod_counts, release, service};
use crate::fields::Fields;
use crate::fields::Use::{Done, Like};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;

pub(crate) struct Deployments;

const FIELDS: Fields = &[
    ("spec.replicas spec.selector spec.strategy spec.paused", Done),
    ("spec.minReadySeconds spec.progressDeadlineSeconds spec.revisionHistoryLimit", Done),
    ("spec.template", Like(TEMPLATE_FIELDS)),
];
const COLUMNS: &[Column] = &[
    cells::READY,
    column("Up-to-date", |object, _| number(&object["status"]["updatedReplicas"])),
    column("Available", |object, _| number(&object["status"]["availableReplicas"])),
    cells::CONTAINERS,
    cells::IMAGES,
    cells::SELECTOR,
];

impl Kind for Deployments {
    fn resource(&self) -> &'static str {
        "deployments"
    }

    fn fields(&self) -> Fields {
        FIELDS
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let kept = history::record(write, object);
        object["metadata"]["annotations"][history::REVISION] = kept.revision.to_string().into();
        let replica_set =
            history::revision("replicasets", release::first_uid(write.view, &write.name), object, &kept, 0);
        let mut template = service::owned_template(&history::template(&kept), &replica_set);
        template["metadata"]["labels"][history::TEMPLATE_HASH] = kept.hash.into();

        let spec = &object["spec"];
        let rules = WorkloadRules::Lasting(RolloutRules {
            strategy: service::strategy(&spec["strategy"]),
            ordinals: None,
            min_ready: service::seconds(&spec["minReadySeconds"]).unwrap_or_default(),
            progress_deadline: service::seconds(&spec["progressDeadlineSeconds"]),
            is_paused: spec["paused"].is_true(),
        });
        let naming = PodNaming::Random { prefix: replica_set.name().to_owned() };
        let mode = service::replicated(write, object)?;
        let mut compiled =
            service::compile(write, object, Shape { template, path: "spec.template", naming, mode, rules })?;
        autoscalers::apply(write, &mut compiled);
        write.put_service(compiled);
        Ok(())
    }

    fn unpack(&self, view: &View, object: &mut Value) {
        service::unpack_replicas(view, self.resource(), object);
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        service::remove(write);
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        pod_counts::add_status(view, self.resource(), object, status)
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        docker::list(view, self.resource(), scope, status)
    }

    fn edit_derived(&self, write: &mut Write<'_>, object: &Value, old: &Value) -> Result<(), Status> {
        docker::edit(write, object, old)
    }

    fn remove_derived(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        Err(docker::refusal(write))
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }
}

fn status(tally: &PodCounts<'_>, object: &Value) -> Value {
    let replicas = object["spec"]["replicas"].as_u64().unwrap_or(0) as usize;
    let available = tally.count(|task| tally.is_available(task));
    let unavailable = replicas.max(tally.pods.len()) - available;
    let mut status = tally.replicas(object);
    add_counts(&mut status, &[("updatedReplicas", tally.updated()), ("unavailableReplicas", unavailable)]);

    let may_be_missing = match service::strategy(&object["spec"]["strategy"]) {
        rolling @ RolloutStrategy::Rolling { .. } => rolling.limits(replicas).1,
        RolloutStrategy::Recreate | RolloutStrategy::OnDelete => 0,
    };
    let since = tally.progress.map_or(tally.service.meta.updated_at, |progress| progress.phase_since);
    let availability = if available + may_be_missing >= replicas {
        condition("Available", "True", "MinimumReplicasAvailable", "Enough pods are available.", since)
    } else {
        condition("Available", "False", "MinimumReplicasUnavailable", "Too few pods are available.", since)
    };
    let (is_progressing, reason, message) = match phase(tally) {
        RolloutPhase::Progressing => ("True", "ReplicaSetUpdated", "The rollout is under way."),
        RolloutPhase::Complete => ("True", "NewReplicaSetAvailable", "The rollout is complete."),
        RolloutPhase::Paused => ("Unknown", "DeploymentPaused", "The rollout is paused."),
        RolloutPhase::Stalled => ("False", "ProgressDeadlineExceeded", "No new pod became ready in time."),
    };
    status["conditions"] = json!([availability, condition("Progressing", is_progressing, reason, message, since)]);
    status
}

fn phase(tally: &PodCounts<'_>) -> RolloutPhase {
    match (tally.progress, tally.service.update_status.as_ref().map(|update| update.state)) {
        _ if !tally.is_seen() => RolloutPhase::Progressing,
        (Some(progress), _) => progress.phase,
        (None, Some(UpdateState::Paused | UpdateState::RollbackPaused)) => RolloutPhase::Stalled,
        (None, Some(UpdateState::Updating | UpdateState::RollbackStarted)) => RolloutPhase::Progressing,
        (None, _) => RolloutPhase::Complete,
    }
}
