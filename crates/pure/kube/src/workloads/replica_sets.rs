//! The kinds `ReplicaSet` and `ReplicationController`. Users can create both, and the revisions of a Deployment also
//! appear as `ReplicaSets`.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::{KeptTemplate, RolloutRules, WorkloadRules};
use skep_model::services::service::Mode;
use skep_store::View;

use super::cells::{column, number};
use super::pod_counts::{PodCounts, add_counts};
use super::service::{Shape, TEMPLATE_FIELDS};
use super::{adoption, autoscalers, cells, history, pod_counts, service};
use crate::fields::Fields;
use crate::fields::Use::{Done, Like};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;

/// With the plural of one of the two kinds.
pub(crate) struct ReplicaSets(pub(crate) &'static str);

const FIELDS: Fields =
    &[("spec.replicas spec.selector spec.minReadySeconds", Done), ("spec.template", Like(TEMPLATE_FIELDS))];
const COLUMNS: &[Column] = &[
    column("Desired", |object, _| number(&object["spec"]["replicas"])),
    column("Current", |object, _| number(&object["status"]["replicas"])),
    column("Ready", |object, _| number(&object["status"]["readyReplicas"])),
    cells::CONTAINERS,
    cells::IMAGES,
    cells::SELECTOR,
];

impl Kind for ReplicaSets {
    fn resource(&self) -> &'static str {
        self.0
    }

    fn fields(&self) -> Fields {
        FIELDS
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let min_ready = service::seconds(&object["spec"]["minReadySeconds"]).unwrap_or_default();
        let shape = Shape {
            template: service::owned_template(&object["spec"]["template"], object),
            path: "spec.template",
            naming: PodNaming::Random { prefix: object.name().to_owned() },
            mode: service::replicated(write, object)?,
            rules: WorkloadRules::Lasting(RolloutRules { min_ready, ..RolloutRules::default() }),
        };
        let mut compiled = service::compile(write, object, shape)?;
        let is_autoscaled = autoscalers::of_target(write, &write.name).is_some();
        adoption::apply(write, object, old.is_none(), is_autoscaled, &mut compiled);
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
        if self.0 != "replicasets" {
            return Vec::new();
        }
        history::list(view, "deployments", scope, &|deployment, kept, index| of_revision(view, deployment, kept, index))
    }

    fn remove_derived(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        history::delete_replica_set(write)
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }
}

fn status(tally: &PodCounts<'_>, object: &Value) -> Value {
    let mut status = tally.replicas(object);
    add_counts(&mut status, &[("fullyLabeledReplicas", tally.pods.len())]);
    status
}

fn of_revision(view: &View, deployment: &Value, kept: &KeptTemplate, index: u64) -> Option<Value> {
    let mut tally = PodCounts::of(view, service::of(view, "deployments", deployment)?);
    let all_pods = tally.pods.len();
    tally.pods.retain(|task| history::hash_of(&task.spec) == kept.hash);
    let is_only = tally.pods.len() == all_pods && history::hash_of(&tally.service.spec.task) == kept.hash;
    let replicas = match view.awaited_mode(tally.service) {
        Mode::Replicated { replicas } if is_only => replicas as usize,
        _ => tally.pods.len(),
    };
    let first_uid = tally.service.spec.workload.as_ref()?.first_uid.as_deref();
    let mut template = history::template(kept);
    template["metadata"]["labels"][history::TEMPLATE_HASH] = kept.hash.as_str().into();
    let mut selector = deployment["spec"]["selector"].clone();
    selector["matchLabels"][history::TEMPLATE_HASH] = kept.hash.as_str().into();

    let mut object = history::revision("replicasets", first_uid, deployment, kept, index.max(tally.index()));
    object["metadata"]["generation"] = 1.into();
    object["metadata"]["labels"] = template["metadata"]["labels"].clone();
    object["metadata"]["annotations"][history::REVISION] = kept.revision.to_string().into();
    object["spec"] = json!({"replicas": replicas, "selector": selector, "template": template});
    object["status"] = status(&tally, &object);
    Some(object)
}
