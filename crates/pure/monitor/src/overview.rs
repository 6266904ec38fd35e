//! Summarizes the swarm's state in rows.

use skep_model::node::Node;
use skep_model::overview::{NodeRow, Overview, TaskRow};
use skep_model::task::{Resources, Task};
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use crate::health;
use crate::metrics::Metrics;
pub use crate::services::{TaskCounts, mode_word, shown_status, task_counts, task_name};
use crate::services::{image, is_down, node_of, service_rows, word};

/// Returns all rows but the alerts.
pub fn of(view: &View, leader: Option<&NodeId>, metrics: &Metrics, now: Timestamp) -> Overview {
    // The last state of a task on a dead node stays as it was.
    let is_lost = |task: &Task| !task.is_wanted() && node_of(view, task).is_none_or(is_down);
    let tasks = view.tasks().filter(|task| !task.status.state.is_terminal() && !is_lost(task));
    let usage = view.nodes().filter(|node| !is_down(node)).flat_map(|node| metrics.current(&node.id));
    let services = service_rows(view, now);
    let stacks = crate::stacks::rows_of(view, &services);
    Overview {
        index: view.index(),
        nodes: view.nodes().map(|it| (it.id.to_string(), Some(node_row(view, it, leader, metrics)))).collect(),
        services: services.into_iter().map(|(service, row)| (service.id.to_string(), Some(row))).collect(),
        stacks: stacks.into_iter().map(|row| (row.name.clone(), Some(row))).collect(),
        tasks: tasks.map(|it| (it.id.to_string(), Some(task_row(view, it)))).collect(),
        usage: usage.map(|(id, usage)| (id.clone(), Some(usage))).collect(),
        volumes: crate::volumes::rows(view, now).into_iter().map(|row| (row.name.clone(), Some(row))).collect(),
        backup_target: crate::backups::target(view, now)
            .map(|row| ("target".to_owned(), Some(row)))
            .into_iter()
            .collect(),
        ..Overview::default()
    }
}

fn node_row(view: &View, node: &Node, leader: Option<&NodeId>, metrics: &Metrics) -> NodeRow {
    let tasks = view.tasks_of_node(&node.id).filter(|task| !task.status.state.is_terminal());
    let reserved: Vec<Resources> = tasks.map(|task| task.spec.reserved()).collect();
    NodeRow {
        name: node.description.hostname.clone(),
        address: node.status.address.map(|it| it.to_string()).unwrap_or_default(),
        paths: if is_down(node) { Vec::new() } else { metrics.paths(&node.id) },
        role: word(node.spec.role),
        leader: leader == Some(&node.id),
        state: word(node.status.state),
        availability: word(node.spec.availability),
        cpus: node.description.nano_cpus as f64 / 1e9,
        memory: node.description.memory_bytes,
        disk: metrics.disk_size(&node.id),
        reserved_cpus: reserved.iter().map(|it| it.nano_cpus).fold(0, i64::saturating_add) as f64 / 1e9,
        reserved_memory: reserved.iter().map(|it| it.memory_bytes).fold(0, i64::saturating_add),
        labels: node.spec.labels.clone(),
        problem: node_problem(node),
    }
}

fn node_problem(node: &Node) -> String {
    let name = &node.description.hostname;
    if is_down(node) {
        format!("Node {name} is down: {}.", node.status.message)
    } else if skep_model::disk::is_nearly_full(node) {
        format!("Node {name} gets no new tasks: its disk is nearly full.")
    } else {
        String::new()
    }
}

fn task_row(view: &View, task: &Task) -> TaskRow {
    let status = shown_status(view, task);
    TaskRow {
        name: task_name(view, task),
        pod: task.pod_name().unwrap_or_default(),
        service: task.service_id.to_string(),
        image: image(&task.spec),
        node: task.node_id.as_ref().map(NodeId::to_string).unwrap_or_default(),
        state: if task.is_wanted() { status.state.as_str() } else { "stopping" }.to_owned(),
        since: status.at.to_string(),
        outdated: view.service(&task.service_id).is_some_and(|service| health::is_outdated(service, task)),
        error: status.error.clone(),
        containers: crate::pods::containers(view, task),
    }
}
