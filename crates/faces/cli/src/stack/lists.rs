//! The tables of `skep stack ls`, `ps` and `history`.

use std::collections::BTreeSet;

use clap::Args;
use serde_json::{Value, json};
use skep_api::node::Node;
use skep_api::service::Service;
use skep_api::task::Task;
use skep_model::deploys::stack::commit::describe;
use skep_model::monitoring::overview::{CommitRow, RevisionRow, StackDetail, StackMember, StackRow, Tone};

use super::members::{self, has_ended};
use super::words::short_digests;
use crate::api::Api;
use crate::format::List;
use crate::output::{Line, to_stderr};
use crate::time;

pub(super) async fn stacks(api: &Api, list: &List) -> anyhow::Result<()> {
    let stacks: Vec<StackRow> = api.get("/skep/stacks").await?;
    let row = |stack: &StackRow| {
        json!({
            "Name": stack.name,
            "State": stack.health.state,
            "Reason": stack.health.summary,
            "Revision": stack.revision,
            "Services": stack.services,
            "Tasks": format!("{}/{}", stack.running, stack.desired),
            "Deployed": time::relative(&stack.deployed_at),
            "DeployedAt": stack.deployed_at,
            "By": stack.author,
            "Commit": stack.commit.as_ref().map(CommitRow::describe).unwrap_or_default(),
            "Follows": stack.git.as_ref().map_or("", |git| &git.url),
        })
    };
    let mut columns = vec!["Name", "State", "Revision", "Services", "Tasks", "Deployed", "By"];
    columns.extend(stacks.iter().any(|stack| stack.commit.is_some()).then_some("Commit"));
    columns.extend(stacks.iter().any(|stack| stack.git.is_some()).then_some("Follows"));
    list.print_values(&columns, stacks.iter().map(row).collect())?;
    let unwell = stacks.iter().filter(|stack| list.is_for_people() && !stack.health.summary.is_empty());
    for stack in unwell {
        to_stderr(&[
            Line::default(),
            Line::new(stack.health.tone, &format!("{}: ", stack.name), &stack.health.summary),
        ]);
    }
    Ok(())
}

pub(super) async fn history(api: &Api, stack: &str, list: &List) -> anyhow::Result<()> {
    let history: Vec<RevisionRow> = api.get(&format!("{}/history", super::path(stack))).await?;
    let prefix = format!("{stack}_");
    let row = |revision: &RevisionRow| {
        let changed = Vec::from_iter(revision.changed.iter().map(|name| name.strip_prefix(&prefix).unwrap_or(name)));
        json!({
            "Revision": revision.number,
            "State": revision.outcome.state,
            "Current": if revision.current { "*" } else { "" },
            "Reason": revision.outcome.summary,
            "Created": time::relative(&revision.created_at),
            "CreatedAt": revision.created_at,
            "By": revision.author,
            "Origin": revision.origin,
            "Commit": revision.commit,
            "Branch": revision.branch,
            "Uncommitted": revision.has_changes,
            "Description": match revision.commit.as_str() {
                "" => revision.description.clone(),
                hash => format!("{}: {}", describe(hash, &revision.branch, revision.has_changes), revision.description),
            },
            "Changed": changed.join(","),
        })
    };
    let columns = ["Revision", "Current", "State", "Created", "By", "Description", "Changed"];
    list.print_values(&columns, history.iter().map(row).collect())?;
    if let Some(newest) = history.last().filter(|newest| list.is_for_people() && !newest.current) {
        to_stderr(&[Line::default(), Line::new(newest.outcome.tone, &newest.outcome.summary, "")]);
    }
    Ok(())
}

#[derive(Args)]
pub struct TaskFlags {
    /// Services, named as in the Compose file [default: all]
    #[arg(value_name = "SERVICE", add = crate::complete::services_of_stack())]
    pub(super) names: Vec<String>,
    /// Also list the tasks that have ended and were replaced
    #[arg(short, long)]
    all: bool,
    /// List only the tasks in this state, such as running, failed or exited
    #[arg(long, value_name = "STATE")]
    status: Vec<String>,
    /// Print only the names of the services that run, or with --all of all
    #[arg(long, conflicts_with_all = ["format", "quiet"])]
    services: bool,
    #[command(flatten)]
    list: List,
}

pub(super) async fn tasks(api: &Api, stack: &str, flags: TaskFlags) -> anyhow::Result<()> {
    let ((mut detail, mut tasks), nodes): (_, Vec<Node>) =
        tokio::try_join!(members::with_tasks(api, stack), api.get("/nodes"))?;
    if !flags.services && tasks.iter().any(|task| detail.services.iter().all(|member| member.id != task.service_id)) {
        add_runs(api, &mut detail).await?;
    }
    if !flags.names.is_empty() {
        let named = flags.names.iter().map(|name| members::find(stack, &detail.services, name).cloned());
        detail.services = named.collect::<anyhow::Result<_>>()?;
    }
    let is_in = |task: &Task, state: &String| *state == task.status.state || (state == "exited" && has_ended(task));
    tasks.retain(|task| flags.status.is_empty() || flags.status.iter().any(|state| is_in(task, state)));
    if flags.services {
        let counts = |task: &&Task| !flags.status.is_empty() || !has_ended(task);
        let has_task = |id: &str| tasks.iter().filter(counts).any(|task| task.service_id == id);
        let listed =
            detail.services.iter().filter(|member| (flags.all && flags.status.is_empty()) || has_task(&member.id));
        crate::output::to_stdout(&Vec::from_iter(listed.map(|member| Line::text(&member.short_name))));
        return Ok(());
    }
    let columns = ["ID", "Name", "Node", "State", "Since", "Image", "Error"];
    flags.list.print_values(&columns, task_rows(&detail, tasks, &nodes, flags.all))?;
    // A service may have no task, or be down while its tasks run.
    for StackMember { short_name, service, private_ports, .. } in
        detail.services.iter().filter(|_| flags.list.is_for_people())
    {
        let health = &service.health;
        if health.tone != Tone::Good && !health.summary.is_empty() {
            to_stderr(&[Line::new(health.tone, &format!("{short_name}: {}. ", health.state), &health.summary)]);
        }
        to_stderr(&Vec::from_iter(private_ports.iter().map(|sentence| Line::text(sentence))));
    }
    Ok(())
}

/// Adds the one-off runs, which have the stack's label and are none of its services.
async fn add_runs(api: &Api, detail: &mut StackDetail) -> anyhow::Result<()> {
    for run in api.get::<Vec<Service>>(&format!("/services{}", members::of_stack(&detail.stack.name))).await? {
        if detail.services.iter().all(|member| member.id != run.id) {
            let mut member = StackMember { id: run.id, short_name: run.spec.name.clone(), ..StackMember::default() };
            member.service.name = run.spec.name;
            detail.services.push(member);
        }
    }
    Ok(())
}

/// The services come in the order of the deploy, and a slot's tasks from the newest to the oldest, ended ones last.
fn task_rows(detail: &StackDetail, mut tasks: Vec<Task>, nodes: &[Node], all: bool) -> Vec<Value> {
    let hostname =
        |task: &Task| nodes.iter().find(|node| node.id == task.node_id).map_or("", |node| &node.description.hostname);
    let lost = BTreeSet::from_iter(detail.services.iter().flat_map(|member| &member.lost_tasks));
    let is_lost = |task: &Task| lost.contains(&task.id);
    tasks.sort_by_key(|task| (task.slot, has_ended(task) || is_lost(task), std::cmp::Reverse(task.created_at.0)));
    let mut rows = Vec::new();
    for member in &detail.services {
        let is_global = member.service.mode.is_global();
        let mut slots = BTreeSet::new();
        for task in tasks.iter().filter(|task| task.service_id == member.id) {
            let slot = if is_global { hostname(task).to_owned() } else { task.slot.to_string() };
            if !slots.insert(slot.clone()) && has_ended(task) && !all {
                continue;
            }
            let image = task.spec.container_spec.as_ref().map_or("", |container| &container.image);
            let since = if super::members::is_finishing(task) { task.updated_at } else { task.status.timestamp };
            rows.push(json!({
                "ID": format!("{:.12}", task.id),
                "Name": format!("{}.{slot}", member.service.name),
                "Service": member.short_name,
                "Node": hostname(task),
                "State": if is_lost(task) { "lost" } else { super::members::shown_state(task) },
                "DesiredState": task.desired_state,
                "Since": time::age(&since.0.to_string()).unwrap_or_default(),
                "Image": image.split_once('@').map_or(short_digests(image), |(name, _digest)| name),
                "Error": task.status.error,
                "Ports": member.ports.join(", "),
            }));
        }
    }
    rows
}
