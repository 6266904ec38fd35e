//! Describes the automation of services, such as schedules and autoscaling, for commands and the dashboard.

use skep_control::automation as control;
use skep_model::Timestamp;
use skep_model::deploys::automation::cron::Timetable;
use skep_model::monitoring::overview::{AutomationDetail, AutomationRow};
use skep_model::services::service::Service;
use skep_store::View;

/// Returns the features of all services, sorted by the service's name.
pub fn rows(view: &View) -> Vec<AutomationRow> {
    let mut rows = Vec::from_iter(view.services().flat_map(|service| features(view, service)));
    rows.sort_by(|a, b| a.service.cmp(&b.service));
    rows
}

pub fn features(view: &View, service: &Service) -> Vec<AutomationRow> {
    control::describe(view, service)
}

/// The record names a run's task only at its end. A run that is under way gets its newest task here.
pub fn detail(view: &View, service: &Service, now: Timestamp) -> AutomationDetail {
    let mut detail = control::detail(view, service, now);
    let Some(run) = view.timetable(&service.id).and_then(Timetable::running) else { return detail };
    let tasks = view.tasks_of_service(&service.id).filter(|task| task.job_iteration == run.iteration);
    let placed = tasks.filter_map(|task| Some((task, view.node(task.node_id.as_ref()?)?)));
    if let Some((task, node)) = placed.max_by_key(|(task, _)| task.meta.created_at)
        && let Some(row) = detail.runs.iter_mut().find(|row| row.run == run.number)
    {
        row.task = task.id.to_string();
        row.node.clone_from(&node.description.hostname);
    }
    detail
}
