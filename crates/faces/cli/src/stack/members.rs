//! Finds a stack's services by their short names, such as `web`, and finds their tasks and containers.

use anyhow::{Context, ensure};
use serde_json::json;
use skep_api::service::Service;
use skep_api::task::Task;
use skep_model::STACK_LABEL;
use skep_model::monitoring::overview::{StackDetail, StackMember};
use skep_model::text::no_such_service;

use crate::api::{Api, escaped, query};
use crate::names::container_of;

pub(super) fn find<'a>(stack: &str, members: &'a [StackMember], name: &str) -> anyhow::Result<&'a StackMember> {
    let found = members.iter().find(|member| member.short_name == name);
    let names = || Vec::from_iter(members.iter().map(|member| member.short_name.as_str()));
    found
        .or(members.iter().find(|member| member.service.name == name))
        .with_context(|| no_such_service(stack, name, &names()))
}

/// Returns the stack that has the service `name`: the folder's stack, or else the stack that has this full name.
pub(super) async fn stack_with(api: &Api, folder_stack: &str, name: &str) -> String {
    let services: Vec<Service> = api.get("/services").await.unwrap_or_default();
    let stack_of = |full_name: &str| {
        services.iter().find(|service| service.spec.name == full_name)?.spec.labels.get(STACK_LABEL).cloned()
    };
    let is_of_folder = stack_of(&format!("{folder_stack}_{name}")).is_some();
    stack_of(name).filter(|_| !is_of_folder).unwrap_or_else(|| folder_stack.to_owned())
}

/// Returns the query that lists the stack's services or tasks.
pub(super) fn of_stack(stack: &str) -> String {
    query(&[("filters", &json!({ "label": [format!("{STACK_LABEL}={stack}")] }).to_string())])
}

pub(super) async fn with_tasks(api: &Api, stack: &str) -> anyhow::Result<(StackDetail, Vec<Task>)> {
    let paths = [super::path(stack), format!("/tasks{}", of_stack(stack))];
    tokio::try_join!(api.get(&paths[0]), api.get(&paths[1]))
}

pub(super) fn has_ended(task: &Task) -> bool {
    ["complete", "shutdown", "failed", "rejected", "orphaned", "remove"].contains(&&*task.status.state)
}

/// Whether the task was told to stop, and still runs.
pub(super) fn is_finishing(task: &Task) -> bool {
    task.status.state == "running" && matches!(&*task.desired_state, "shutdown" | "remove")
}

pub(super) fn shown_state(task: &Task) -> &str {
    if is_finishing(task) { "finishing" } else { &task.status.state }
}

pub(super) fn container_path(task: &Task) -> Option<String> {
    container_of(task).map(|id| format!("/containers/{}", escaped(id)))
}

/// Returns the paths of a service's running containers, or that of the replica `index`. There is at least one.
pub(super) async fn containers(
    api: &Api,
    stack: &str,
    service: &str,
    index: Option<u64>,
) -> anyhow::Result<Vec<String>> {
    let (detail, mut tasks) = with_tasks(api, stack).await?;
    let member = find(stack, &detail.services, service)?;
    tasks.retain(|task| task.service_id == member.id && !has_ended(task) && !member.lost_tasks.contains(&task.id));
    tasks.retain(|task| matches!(&*task.desired_state, "running" | "complete"));
    tasks.sort_by_key(|task| (task.status.state != "running", task.slot, task.node_id.clone()));
    let is_global = member.service.mode.is_global();
    let chosen = tasks
        .iter()
        .zip(1..)
        .filter(|(task, position)| index.is_none_or(|index| index == if is_global { *position } else { task.slot }));
    let paths = Vec::from_iter(chosen.filter_map(|(task, _)| container_path(task)));
    let replica = index.map(|index| format!("replica {index} of ")).unwrap_or_default();
    ensure!(
        !paths.is_empty(),
        "{replica}{service} is not running: see `skep ps`. `skep run {service} COMMAND` starts a task for one command"
    );
    Ok(paths)
}

/// Returns the newest task with a container of each replica, or of the replica `index`.
pub(super) async fn last_tasks(api: &Api, stack: &str, service: &str, index: Option<u64>) -> anyhow::Result<Vec<Task>> {
    let (detail, mut tasks) = with_tasks(api, stack).await?;
    let member = find(stack, &detail.services, service)?;
    tasks.retain(|task| task.service_id == member.id && container_of(task).is_some());
    tasks.retain(|task| index.is_none_or(|index| index == task.slot));
    tasks.sort_by_key(|task| (task.slot, std::cmp::Reverse(task.version.index)));
    tasks.dedup_by_key(|task| task.slot);
    Ok(tasks)
}
