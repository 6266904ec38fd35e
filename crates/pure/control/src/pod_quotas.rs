//! Applies a namespace's `ResourceQuotas` to the pods that the leader adds by itself, for example for an autoscaler or
//! a `CronJob`. The pods that a client asks for are checked by the Kubernetes API.

use skep_model::kubernetes::workload::{PodMeasure, PodQuota};
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::TaskSpec;
use skep_store::View;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// Returns the number of further pods of the service that the quotas allow.
pub(crate) fn room(view: &View, service: &Service) -> u64 {
    let mut room = u64::MAX;
    let Some(workload) = &service.spec.workload else { return room };
    let namespace = &workload.object.namespace;
    let quotas = view.all::<PodQuota>().filter(|quota| quota.spec.namespace == *namespace);
    for &(measure, limit) in quotas.flat_map(|quota| &quota.spec.limits) {
        let workloads = view.services_of(namespace).filter(|other| other.spec.workload.is_some());
        let used = workloads.map(|other| amount(measure, &other.spec.task).saturating_mul(pods(view, other)));
        let free = used.fold(limit, u64::saturating_sub);
        if let Some(fitting) = free.checked_div(amount(measure, &service.spec.task)) {
            room = room.min(fitting);
        }
    }
    room
}

/// Wanted pods count before they exist, so that two autoscalers do not take the same room.
fn pods(view: &View, service: &Service) -> u64 {
    let live = view.tasks_of_service(&service.id).filter(|task| task.is_live()).count() as u64;
    match view.awaited_mode(service) {
        Mode::Replicated { replicas } => replicas.max(live),
        _ => live,
    }
}

fn amount(measure: PodMeasure, pod: &TaskSpec) -> u64 {
    match measure {
        PodMeasure::Pods => 1,
        PodMeasure::RequestedMilliCpus => pod.reserved().nano_cpus.unsigned_abs() / NANOS_PER_MILLI,
        PodMeasure::RequestedBytes => pod.reserved().memory_bytes.unsigned_abs(),
        PodMeasure::LimitOfMilliCpus => pod.limited().nano_cpus.unsigned_abs() / NANOS_PER_MILLI,
        PodMeasure::LimitOfBytes => pod.limited().memory_bytes.unsigned_abs(),
    }
}
