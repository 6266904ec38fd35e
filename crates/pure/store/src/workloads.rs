//! Reads the state of Kubernetes workloads and their pods.

use skep_model::resource::{Owner, Resource};
use skep_model::service::{Service, ServiceSpec};
use skep_model::task::Task;
use skep_model::workload::{PodEdit, WorkloadProgress};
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
