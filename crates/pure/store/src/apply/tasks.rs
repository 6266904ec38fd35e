//! Applies changes to tasks: creation from the service's template, allocation, assignment, status reports and removal.

use std::sync::Arc;

use skep_model::nodes::generic::GenericResource;
use skep_model::services::service::Service;
use skep_model::services::task::{NetworkAttachment, Task, TaskSpec, TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_model::{Meta, NodeId, TaskId, Timestamp};

use super::{Done, Entry};
use crate::change::{Change, NewTask};
use crate::event::Object;
use crate::refused::Refused;
use crate::restart::SlotKey;

/// Number of a service's tasks that are searched for a template that a new task can share.
const SIBLINGS_SEARCHED: usize = 16;

/// Whether a refusal of this change leaves the view untouched. Addresses are claimed one after the other.
pub(super) fn checks_before_it_writes(change: &Change) -> bool {
    match change {
        Change::CreateTask(new) => new.networks.is_empty(),
        Change::AllocateTask { networks, .. } => networks.is_empty(),
        other => matches!(other, Change::SetTaskDesired { .. } | Change::RemoveTask { .. }),
    }
}

impl Entry {
    pub(super) fn create_task(&mut self, new: &NewTask) -> Done {
        let Some(mut service) = self.view.service(&new.service_id).cloned() else {
            return Err(Refused::Stale(format!("service {} is gone", new.service_id)));
        };
        if service.spec_version != new.spec_version
            && let Some(previous) = self.view.before_canary(&service).or_else(|| self.view.before_rollout(&service))
        {
            service = Arc::new(previous);
        }
        if service.spec_version != new.spec_version {
            return Err(Refused::Stale(format!("service {} has another template", new.service_id)));
        }
        if self.view.tasks.contains_key(&new.id) || new.state > TaskState::Assigned {
            return Err(Refused::Stale(format!("task {} cannot be made", new.id)));
        }
        if new.node_id.as_ref().is_some_and(|id| self.view.node(id).is_none()) {
            return Err(Refused::Stale("its node is gone".into()));
        }
        if new.node_id.is_none() && (new.state == TaskState::Assigned || new.slot.is_none()) {
            return Err(Refused::Stale("assigned to no node".into()));
        }
        self.claim_all(&new.id, &new.networks)?;
        let template = self.template(&service);
        // No refusal may follow: see `checks_before_it_writes`.
        let mut task = task_of(&service, template, new, self.created());
        if let Some(run) = self.view.timetable(&service.id).and_then(|timetable| timetable.last_started()) {
            task.job_iteration = new.job_iteration.or(run.iteration);
            // Each run has all attempts of the restart policy.
            if let Some(slot) = SlotKey::of(&task).filter(|_| !new.restart) {
                self.view.restarts.remove(&(service.id.clone(), slot));
            }
        }
        if new.restart
            && let Some(slot) = SlotKey::of(&task)
        {
            let key = (service.id.clone(), slot);
            self.view.restarts.entry(key).or_default().count(new.spec_version, self.at);
        }
        changed!(self, put_task, Task, None, task)
    }

    pub(super) fn template(&mut self, service: &Arc<Service>) -> Arc<TaskSpec> {
        if let Some((of, template)) = &self.template
            && Arc::ptr_eq(of, service)
        {
            return template.clone();
        }
        let mut spec = service.spec.task.clone();
        if spec.networks.is_empty() {
            spec.networks.clone_from(&service.spec.networks);
        }
        // Otherwise a swarm whose tasks are replaced one by one would end with a copy for each.
        let mut siblings = self.view.tasks_of_service(&service.id).take(SIBLINGS_SEARCHED);
        let twin = siblings.find(|task| task.spec_version == service.spec_version && *task.spec == spec);
        let template = twin.map_or_else(|| Arc::new(spec), |twin| twin.spec.clone());
        self.template = Some((service.clone(), template.clone()));
        template
    }

    pub(super) fn with_task(&mut self, id: &TaskId, edit: impl FnOnce(&mut Task)) -> Done {
        // The task was removed meanwhile: nothing to do.
        match self.view.task(id).cloned() {
            Some(old) => self.edit_task(old, edit),
            None => Ok(()),
        }
    }

    pub(super) fn edit_task(&mut self, old: Arc<Task>, edit: impl FnOnce(&mut Task)) -> Done {
        let mut new = (*old).clone();
        edit(&mut new);
        if new == *old {
            return Ok(());
        }
        new.meta = self.touched(old.meta);
        changed!(self, put_task, Task, Some(old), new)
    }

    pub(super) fn live_task(&self, id: &TaskId) -> Result<Arc<Task>, Refused> {
        match self.view.task(id) {
            Some(task) if task.is_live() => Ok(task.clone()),
            Some(_) | None => Err(Refused::Stale(format!("task {id} is over"))),
        }
    }

    pub(super) fn allocate_task(&mut self, id: &TaskId, networks: &[NetworkAttachment]) -> Done {
        if self.live_task(id)?.status.state != TaskState::New {
            return Err(Refused::Stale(format!("task {id} has its addresses")));
        }
        self.claim_all(id, networks)?;
        let at = self.at;
        self.with_task(id, |t| {
            t.networks = networks.to_vec();
            t.status = manager_status(TaskState::Pending, "pending task scheduling", at);
        })
    }

    pub(super) fn attach_task(&mut self, id: &TaskId, attachment: &NetworkAttachment) -> Done {
        let Some(task) = self.live_task(id).ok().filter(|task| !task.joins(&attachment.network_id)) else {
            return Ok(());
        };
        self.claim_all(id, std::slice::from_ref(attachment))?;
        self.edit_task(task, |task| task.networks.push(attachment.clone()))
    }

    pub(super) fn assign_task(&mut self, id: &TaskId, node: &NodeId, generic: &[GenericResource]) -> Done {
        let task = self.live_task(id)?;
        if task.status.state != TaskState::Pending || task.node_id.as_ref().is_some_and(|n| n != node) {
            return Err(Refused::Stale(format!("task {id} is not to be assigned")));
        }
        if self.view.node(node).is_none() {
            return Err(Refused::Stale(format!("node {node} is gone")));
        }
        let at = self.at;
        self.edit_task(task, |t| {
            t.node_id = Some(node.clone());
            t.generic = generic.to_vec();
            t.status = manager_status(TaskState::Assigned, "scheduler assigned task to node", at);
        })
    }

    /// Applies an agent's report. A lower state is an older observation. A task that has ended keeps its final state: a
    /// restarted daemon finds an exited container that must not run, and cannot tell which of the two came first.
    pub(super) fn report(&mut self, report: &TaskReport) -> Done {
        if let Some(task) = self.view.task(&report.task_id).cloned() {
            self.count_failure(&task, report.status.state);
        }
        self.with_task(&report.task_id, |t| {
            let (was, is) = (t.status.state, report.status.state);
            let is_newer_in_same_state = is == was && report.status.sequence() >= t.status.sequence();
            if is_newer_in_same_state || (is > was && !was.is_terminal()) {
                t.status = report.status.clone();
                if t.status.state == TaskState::Running {
                    t.ran_since = t.ran_since.or(Some(t.status.at));
                }
            }
        })
    }

    /// Counts failures of the current template, for the scheduler.
    pub(super) fn count_failure(&mut self, task: &Task, state: TaskState) {
        let fails = matches!(state, TaskState::Failed | TaskState::Rejected) && !task.status.state.is_terminal();
        let current = self.view.service(&task.service_id).is_some_and(|s| s.spec_version == task.spec_version);
        if let (true, Some(node)) = (fails && current, &task.node_id) {
            let record = self.view.failures.entry(task.service_id.clone()).or_default();
            record.count(task.spec_version, node, self.at);
        }
    }

    pub(super) fn remove_task(&mut self, id: &TaskId) {
        if let Some(old) = self.view.take_task(id) {
            self.emit(Object::Task(Some(old), None));
        }
    }
}

fn manager_status(state: TaskState, message: &str, at: Timestamp) -> TaskStatus {
    TaskStatus { state, at, message: message.into(), ..TaskStatus::default() }
}

fn task_of(service: &Service, spec: Arc<TaskSpec>, new: &NewTask, meta: Meta) -> Task {
    let spec_ports = || service.spec.endpoint.as_ref().map(|e| e.ports.clone()).unwrap_or_default();
    Task {
        id: new.id.clone(),
        meta,
        service_id: service.id.clone(),
        service_name: service.spec.name.clone(),
        service_labels: service.spec.labels.clone(),
        slot: new.slot,
        node_id: new.node_id.clone(),
        spec,
        spec_version: new.spec_version,
        desired_state: new.desired_state,
        status: manager_status(new.state, &new.message, meta.created_at),
        networks: new.networks.clone(),
        ports: service.endpoint.as_ref().map_or_else(spec_ports, |e| e.ports.clone()),
        start_after: new.start_after,
        replaces: new.replaces.clone(),
        ran_since: None,
        deletion_grace: None,
        is_on_probation: new.is_on_probation,
        job_iteration: service.job_iteration(),
        generic: new.generic.clone(),
    }
}
