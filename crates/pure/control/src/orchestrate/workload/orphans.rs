//! Handles the pods that outlive their deleted Kubernetes workload.
//!
//! These pods keep running as tasks of the workload's service, so that no other pod takes their names or storage. They
//! are not replaced when they end.

use skep_model::kubernetes::workload::Orphans;
use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_store::Change;

use crate::orchestrate::ServiceReconciler;

impl ServiceReconciler<'_> {
    pub(super) fn orphans(&mut self, service: &Service) {
        let keeps_members = service.orphans() != Some(Orphans::ReleasedPods);
        for task in self.members(service) {
            // A task that is only prepared has never been a pod.
            if !keeps_members || task.desired_state == TaskState::Ready {
                self.desire(&task.id, if task.may_be_running() { TaskState::Shutdown } else { TaskState::Remove });
            }
        }
        self.stop_displaced(service);
        let tasks = self.tasks(service);
        self.remove_stopped(service, &tasks);
        self.edit_progress(service, |progress| progress.settled_pods = 0);
        if service.update_status.is_some() {
            self.plan.push(Change::SetUpdateStatus { service_id: service.id.clone(), status: None });
        }
    }
}
