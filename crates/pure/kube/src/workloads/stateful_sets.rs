//! The kind `StatefulSet`: compiles it to a swarm service whose pods have fixed names, and computes its status.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::{OrdinalRules, RolloutRules, WorkloadRules};
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_store::View;

use super::cells::number;
use super::pod_counts::{PodCounts, add_counts};
use super::service::{Shape, TEMPLATE_FIELDS};
use super::{autoscalers, cells, history, own_pods, pod_counts, service};
use crate::fields::Fields;
use crate::fields::Use::{Done, Like, NoEffect};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;
use crate::{names, storage};

pub(crate) struct StatefulSets;

const FIELDS: Fields = &[
    ("spec.replicas spec.selector spec.serviceName spec.podManagementPolicy spec.ordinals spec.updateStrategy", Done),
    ("spec.minReadySeconds spec.revisionHistoryLimit spec.persistentVolumeClaimRetentionPolicy", Done),
    ("spec.updateStrategy.rollingUpdate.maxUnavailable", NoEffect("pods are updated one at a time")),
    ("spec.template", Like(TEMPLATE_FIELDS)),
    ("spec.volumeClaimTemplates", Like(storage::CLAIM_FIELDS)),
];
const COLUMNS: &[Column] = &[cells::READY, cells::CONTAINERS, cells::IMAGES];

impl Kind for StatefulSets {
    fn resource(&self) -> &'static str {
        "statefulsets"
    }

    fn fields(&self) -> Fields {
        FIELDS
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        check_names(write, object, old)?;
        let spec = &object["spec"];
        let revision = format!("{}-{}", object.name(), history::record(write, object).hash);
        let mut template = service::owned_template(&spec["template"], object);
        template["metadata"]["labels"][history::REVISION_HASH] = revision.into();
        template["spec"].remove_member("hostname");
        template["spec"]["subdomain"] = spec["serviceName"].text().into();

        let rules = WorkloadRules::Lasting(RolloutRules {
            strategy: service::strategy(&spec["updateStrategy"]),
            ordinals: Some(OrdinalRules {
                is_parallel: spec["podManagementPolicy"] == "Parallel",
                partition: spec["updateStrategy"]["rollingUpdate"]["partition"].as_u64().unwrap_or(0),
            }),
            min_ready: service::seconds(&spec["minReadySeconds"]).unwrap_or_default(),
            ..RolloutRules::default()
        });
        let naming = PodNaming::Ordinal { prefix: object.name().to_owned(), first: first_ordinal(object) };
        let mode = service::replicated(write, object)?;
        let mut compiled =
            service::compile(write, object, Shape { template, path: "spec.template", naming, mode, rules })?;
        autoscalers::apply(write, &mut compiled);
        storage::reconcile_claims(write, object);
        write.put_service(compiled);
        Ok(())
    }

    fn unpack(&self, view: &View, object: &mut Value) {
        service::unpack_replicas(view, self.resource(), object);
    }

    fn remove(&self, write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
        storage::release_claims(write, object);
        service::remove(write);
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        pod_counts::add_status(view, self.resource(), object, status)
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }
}

fn first_ordinal(object: &Value) -> u64 {
    object["spec"]["ordinals"]["start"].as_u64().unwrap_or(0)
}

/// Refuses what would give two pods one name.
fn check_names(write: &Write<'_>, object: &Value, old: Option<&Value>) -> Result<(), Status> {
    let first = first_ordinal(object);
    if old.is_some_and(|old| first_ordinal(old) == first) {
        return Ok(());
    }
    let name = names::service_name(&write.name);
    let is_shifted = |task: &Task| task.ordinal().map(|ordinal| ordinal + 1) != task.slot.map(|slot| slot + first);
    if write.view.tasks().any(|task| task.service_name == name && is_shifted(task)) {
        return Err(
            write.invalid("spec.ordinals.start", "it can change only while the set has no pods: scale it to 0 first")
        );
    }
    let mut own_pods = write
        .view
        .documents("pods", Some(object.namespace()))
        .into_iter()
        .filter_map(|pod| ObjectName::parse(pod.name));
    match own_pods.find(|pod| own_pods::set_of(&pod.name) == Some(object.name())) {
        Some(pod) => {
            Err(write.invalid("metadata.name", format!("the pod {} has the name of one of its pods", pod.name)))
        }
        None => Ok(()),
    }
}

fn status(tally: &PodCounts<'_>, object: &Value) -> Value {
    let before = tally.view.before_rollout(tally.service);
    let settled = before.as_ref().unwrap_or(tally.service);
    let revision = |service: &Service| format!("{}-{}", object.name(), history::hash_of(&service.spec.task));
    let mut status = tally.replicas(object);
    let current = tally.count(|task| settled.is_current(task));
    add_counts(&mut status, &[("currentReplicas", current), ("updatedReplicas", tally.updated())]);
    status["availableReplicas"] = number(&status["availableReplicas"]);
    status["currentRevision"] = revision(settled).into();
    status["updateRevision"] = revision(tally.service).into();
    status
}
