//! Reads the state of Kubernetes workloads and their pods.

use skep_model::kubernetes::workload::{PodEdit, WorkloadProgress};
use skep_model::resource::{Owner, Resource};
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::services::task::Task;
use skep_model::{Labels, ServiceId};

use crate::change::Change;
use crate::view::View;

impl View {
    /// The present labels of a workload's pod. Other tasks have none, so no selector finds them.
    pub fn pod_labels(&self, task: &Task) -> Labels {
        let of_own_pod =
            self.service(&task.service_id).and_then(|service| service.spec.workload.as_ref()?.pod_labels.as_ref());
        let edited = || self.get::<PodEdit>(task.id.as_str()).map(|edit| &edit.spec.labels);
        of_own_pod.or_else(edited).cloned().unwrap_or_else(|| task.first_pod_labels())
    }

    pub fn pod_edit(&self, task: &Task) -> Option<&PodEdit> {
        let name = task.spec.setup()?.uid.as_deref().unwrap_or(task.id.as_str());
        self.get::<PodEdit>(name).map(|stored| stored.spec)
    }

    /// Stores the edit of a workload's pod.
    pub fn put_pod_edit(&self, task: &Task, edit: PodEdit) -> Change {
        let owner = edit.finalizers.is_empty().then(|| Owner::Service(task.service_id.clone()));
        self.put(Resource::new(task.id.as_str(), edit).owned_by(owner))
    }

    /// Whether a finalizer keeps a workload's pod, and with it the pod's name, after it has stopped.
    pub fn has_finalizer(&self, task: &Task) -> bool {
        self.pod_edit(task).is_some_and(|edit| !edit.finalizers.is_empty())
    }

    /// The first readiness gate that keeps a pod from being ready.
    pub fn closed_gate<'a>(&self, task: &'a Task) -> Option<&'a String> {
        let mut gates = task.spec.setup()?.readiness_gates.iter();
        gates.find(|gate| self.pod_edit(task).is_none_or(|edit| !edit.open_gates.contains(gate)))
    }

    pub fn workload_progress(&self, service: &ServiceId) -> Option<&WorkloadProgress> {
        self.get::<WorkloadProgress>(service.as_str()).map(|stored| stored.spec)
    }

    pub fn put_workload_progress(&self, service: &ServiceId, progress: WorkloadProgress) -> Change {
        self.put(Resource::new(service.as_str(), progress).owned_by(Some(Owner::Service(service.clone()))))
    }

    /// Returns a workload with its settled template, while another one is being rolled out.
    pub fn before_rollout(&self, service: &Service) -> Option<Service> {
        let settled = self.workload_progress(&service.id)?.settled_version?;
        if settled == service.spec_version || service.previous_spec_version != Some(settled) {
            return None;
        }
        let ServiceSpec { task, endpoint, .. } = service.previous_spec.as_deref()?.clone();
        let spec = ServiceSpec { task, endpoint, ..service.spec.clone() };
        Some(Service { spec_version: settled, ..Service::new(service.id.clone(), spec) })
    }
}
