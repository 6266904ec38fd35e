//! Prometheus metrics of services. Every manager reports them for the whole swarm.

use skep_control::census::Census;
use skep_model::STACK_LABEL;
use skep_model::services::service::{Service, UpdateState};
use skep_store::View;

use super::Page;

/// The states of an update, with the words of Docker's API.
const UPDATE_STATES: [(UpdateState, &str); 6] = [
    (UpdateState::Updating, "updating"),
    (UpdateState::Paused, "paused"),
    (UpdateState::Completed, "completed"),
    (UpdateState::RollbackStarted, "rollback_started"),
    (UpdateState::RollbackPaused, "rollback_paused"),
    (UpdateState::RollbackCompleted, "rollback_completed"),
];

pub(super) fn labels(service: &Service) -> [(&str, &str); 2] {
    [("service", &service.spec.name), ("stack", service.spec.labels.get(STACK_LABEL).map_or("", String::as_str))]
}

impl Page {
    fn pods(&mut self, view: &View) {
        self.declare("skep_pod_restarts_total", "counter");
        for task in view.tasks().filter(|task| task.is_live() && task.status.pod.is_some()) {
            let Some([service, stack]) = view.service(&task.service_id).map(|service| labels(service)) else {
                continue;
            };
            for (lifecycle, report) in task.container_reports() {
                let labels = [service, stack, ("task", task.id.as_str()), ("container", &lifecycle.name)];
                self.sample("skep_pod_restarts_total", &labels, report.restarts);
            }
        }
    }

    pub(super) fn services(&mut self, view: &View) {
        let lasting =
            view.services().filter(|service| !service.spec.mode.is_job() && !view.is_scheduled(&service.spec));
        let counted = Vec::from_iter(lasting.map(|service| (service, Census::of(view, service))));
        self.declare("skep_service_desired_tasks", "gauge");
        for (service, counts) in &counted {
            self.sample("skep_service_desired_tasks", &labels(service), counts.desired);
        }
        self.declare("skep_service_running_tasks", "gauge");
        for (service, counts) in &counted {
            self.sample("skep_service_running_tasks", &labels(service), counts.running);
        }
        self.pods(view);
        self.declare("skep_service_update_state", "gauge");
        for (service, _) in &counted {
            let Some(update) = &service.update_status else { continue };
            let [name, stack] = labels(service);
            for (state, word) in UPDATE_STATES {
                self.sample(
                    "skep_service_update_state",
                    &[name, stack, ("state", word)],
                    u8::from(state == update.state),
                );
            }
        }
    }
}
