//! The kind `DaemonSet`, compiled to a global service.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_control::census::desired_nodes;
use skep_kubeapi::Status;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::{RolloutRules, RolloutStrategy, WorkloadRules};
use skep_model::services::service::{Mode, UpdateConfig, UpdateOrder};
use skep_model::services::task::Task;
use skep_store::View;

use super::cells::{column, number};
use super::pod_counts::PodCounts;
use super::service::{Shape, TEMPLATE_FIELDS};
use super::{cells, docker, history, pod_counts, service};
use crate::fields::Fields;
use crate::fields::Use::{Done, Like};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;

pub(crate) struct DaemonSets;

const FIELDS: Fields = &[
    ("spec.selector spec.updateStrategy spec.minReadySeconds spec.revisionHistoryLimit", Done),
    ("spec.template", Like(TEMPLATE_FIELDS)),
];
const COLUMNS: &[Column] = &[
    column("Desired", |object, _| number(&object["status"]["desiredNumberScheduled"])),
    column("Current", |object, _| number(&object["status"]["currentNumberScheduled"])),
    column("Ready", |object, _| number(&object["status"]["numberReady"])),
    column("Up-to-date", |object, _| number(&object["status"]["updatedNumberScheduled"])),
    column("Available", |object, _| number(&object["status"]["numberAvailable"])),
    column("Node Selector", |object, _| cells::labels(&object["spec"]["template"]["spec"]["nodeSelector"])),
    cells::CONTAINERS,
    cells::IMAGES,
    cells::SELECTOR,
];

impl Kind for DaemonSets {
    fn resource(&self) -> &'static str {
        "daemonsets"
    }

    fn fields(&self) -> Fields {
        FIELDS
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let spec = &object["spec"];
        let mut template = service::owned_template(&spec["template"], object);
        template["metadata"]["labels"][history::REVISION_HASH] = history::record(write, object).hash.into();
        let strategy = service::strategy(&spec["updateStrategy"]);
        let min_ready = service::seconds(&spec["minReadySeconds"]).unwrap_or_default();
        let rules = WorkloadRules::Lasting(RolloutRules { strategy, min_ready, ..RolloutRules::default() });
        let naming = PodNaming::Random { prefix: object.name().to_owned() };
        let shape = Shape { template, path: "spec.template", naming, mode: Mode::Global, rules };
        let mut compiled = service::compile(write, object, shape)?;
        if matches!(strategy, RolloutStrategy::Rolling { surge, .. } if surge.rounded_up(1) > 0) {
            // Otherwise a host would not start a pod beside the one that it replaces.
            compiled.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
        }
        write.put_service(compiled);
        Ok(())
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

/// Counts among the nodes that should have a pod.
fn status(tally: &PodCounts<'_>, object: &Value) -> Value {
    let view = tally.view;
    let nodes = desired_nodes(view, tally.service);
    let nodes_with = |counts: &dyn Fn(&Task) -> bool| {
        let tasks = view.tasks_of_service(&tally.service.id).filter(|task| task.is_wanted() && counts(task));
        BTreeSet::from_iter(tasks.filter_map(|task| task.node_id.as_ref()).filter(|id| nodes.contains(id))).len()
    };
    let (desired, scheduled) = (nodes.len(), nodes_with(&|_| true));
    let available = nodes_with(&|task| tally.is_available(task));
    let updated = scheduled - nodes_with(&|task| !tally.service.is_current(task));
    let counts = [
        ("updatedNumberScheduled", updated),
        ("numberAvailable", available),
        ("numberUnavailable", desired - available),
    ];
    let mut status = tally.status(object, &counts);
    status["desiredNumberScheduled"] = desired.into();
    status["currentNumberScheduled"] = scheduled.into();
    status["numberReady"] = nodes_with(&|task| view.is_up(task)).into();
    status["numberMisscheduled"] = 0.into();
    status
}
