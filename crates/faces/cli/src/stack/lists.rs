//! The tables of `skep stack ls`, `ps` and `history`.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_api::node::Node;
use skep_api::task::Task;
use skep_model::STACK_LABEL;
use skep_model::overview::{RevisionRow, StackDetail, StackRow};

use super::StackName;
use super::words::short_digests;
use crate::api::{Api, query};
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
            "Follows": stack.git.as_ref().map_or("", |git| &git.url),
        })
    };
    let mut columns = vec!["Name", "State", "Revision", "Services", "Tasks", "Deployed", "By"];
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

pub(super) async fn history(api: &Api, stack: &StackName, list: &List) -> anyhow::Result<()> {
    let history: Vec<RevisionRow> = api.get(&format!("{}/history", stack.path())).await?;
    let prefix = format!("{}_", stack.name);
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
            "Description": format!("{:.8} {}", revision.commit, revision.description).trim(),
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

pub(super) async fn tasks(api: &Api, stack: &StackName, all: bool, list: &List) -> anyhow::Result<()> {
    let filters = json!({ "label": [format!("{STACK_LABEL}={}", stack.name)] }).to_string();
    let paths = [stack.path(), format!("/tasks{}", query(&[("filters", &filters)]))];
    let (detail, tasks, nodes): (StackDetail, Vec<Task>, Vec<Node>) =
        tokio::try_join!(api.get(&paths[0]), api.get(&paths[1]), api.get("/nodes"))?;
    let columns = ["ID", "Name", "Node", "State", "Since", "Image", "Error"];
    list.print_values(&columns, task_rows(&detail, tasks, &nodes, all))
}

fn has_ended(task: &Task) -> bool {
    ["complete", "shutdown", "failed", "rejected", "orphaned", "remove"].contains(&&*task.status.state)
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
        let is_global = member.service.mode.starts_with("global");
        let mut slots = BTreeSet::new();
        for task in tasks.iter().filter(|task| task.service_id == member.id) {
            let slot = if is_global { hostname(task).to_owned() } else { task.slot.to_string() };
            if !slots.insert(slot.clone()) && has_ended(task) && !all {
                continue;
            }
            let image = task.spec.container_spec.as_ref().map_or("", |container| &container.image);
            rows.push(json!({
                "ID": format!("{:.12}", task.id),
                "Name": format!("{}.{slot}", member.service.name),
                "Service": member.short_name,
                "Node": hostname(task),
                "State": if is_lost(task) { "lost" } else { &task.status.state },
                "DesiredState": task.desired_state,
                "Since": time::age(&task.status.timestamp.0.to_string()).unwrap_or_default(),
                "Image": image.split_once('@').map_or(short_digests(image), |(name, _digest)| name),
                "Error": task.status.error,
            }));
        }
    }
    rows
}
