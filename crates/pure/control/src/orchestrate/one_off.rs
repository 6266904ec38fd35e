//! The orchestrator for one-off runs (`skep run`): creates the run's single task, and removes the run when its client
//! has gone (ADR 0050).
//!
//! The task is never replaced, because skep cannot know whether it is safe to run the command twice.

use skep_model::deploys::stack::chores::RUN_LEASE;
use skep_model::services::service::Service;
use skep_store::{Change, SlotKey};

use super::stop::are_open;
use super::{ServiceReconciler, TaskStart};

impl ServiceReconciler<'_> {
    pub(super) fn one_off(&mut self, service: &Service) {
        let view = self.plan.view().clone();
        let Some(run) = view.one_off_run(&service.id) else { return };
        let has_had_task = *run.status;
        let task = view.tasks_of_service(&service.id).next();
        // A node that is down may only be cut off, and finish the work.
        let has_ended = task.map_or(has_had_task, |task| !task.is_live());
        let needed_at = match run.spec.is_detached {
            true => has_ended.then(|| task.map_or(run.meta.updated_at, |task| task.meta.updated_at)),
            false => Some(run.meta.updated_at),
        };
        // No client can renew its lease while there is no leader, so a new one allows the whole time again.
        let ends_at = needed_at.map(|at| self.plan.at_the_latest(at).plus(RUN_LEASE));
        if ends_at.is_some_and(|at| self.plan.has_come(at)) {
            self.plan.push(Change::RemoveService { service_id: service.id.clone() });
            return;
        }
        if !has_had_task && are_open(&view, &run.spec.gates) {
            self.plan.push(view.put(run.with_status(true)));
            self.create(service, &SlotKey::Slot(run.spec.slot), TaskStart::prepared());
        }
        if run.spec.may_start {
            self.start_due(service);
        }
    }
}
