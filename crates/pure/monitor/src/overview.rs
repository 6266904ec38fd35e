//! Builds the overview that the dashboard and `skep top` show: rows for the swarm's nodes, services, tasks and so on.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::data::backup::TargetSlot;
use skep_model::monitoring::overview::{NodeRow, Overview, TaskRow, TaskRowState};
use skep_model::nodes::node::{Availability, Node};
use skep_model::services::task::{Resources, Task, TaskState};
use skep_model::{NodeId, STACK_LABEL, Timestamp};
use skep_store::View;

use crate::health;
use crate::metrics::Metrics;
use crate::signals::{self, table::Subject};

use crate::services::{image, is_down, node_of, word};
pub use crate::services::{mode_word, service_rows, shown_status};

/// Time for which a drained node may be down.
const MAINTENANCE: Duration = Duration::from_hours(1);
/// Most tasks in an overview with a focus.
const MAX_FOCUSED_TASKS: usize = 5000;

/// The tasks that an overview lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed<'a> {
    All,
    /// All if they are few. Otherwise those of the node, service or task with this id, or of the stack with this name,
    /// and then those that do not run.
    Focus(&'a str),
    /// None, and the rows of nodes lack their reservations. Alerts need neither.
    Nothing,
}

/// Returns all rows but the alerts.
pub fn of(view: &View, leader: Option<&NodeId>, metrics: &Metrics, now: Timestamp) -> Overview {
    listing(view, leader, metrics, Listed::All, now)
}

/// Same as [`of`], with a choice of tasks.
pub fn listing(view: &View, leader: Option<&NodeId>, metrics: &Metrics, listed: Listed, now: Timestamp) -> Overview {
    let (tasks, unlisted) = choose(view, listed);
    let mut unlisted_by_node: BTreeMap<&NodeId, usize> = BTreeMap::new();
    unlisted
        .iter()
        .filter_map(|task| task.node_id.as_ref())
        .for_each(|id| *unlisted_by_node.entry(id).or_default() += 1);
    let nodes = view.nodes().map(|node| {
        let unlisted_tasks = unlisted_by_node.get(&node.id).copied().unwrap_or(0);
        (node.id.to_string(), Some(NodeRow { unlisted_tasks, ..node_row(view, node, leader, metrics, listed, now) }))
    });
    let of_tasks = tasks.iter().filter_map(|task| Some((task.node_id.as_ref()?, task.id.as_str())));
    let measured = view.nodes().map(|node| (&node.id, node.id.as_str())).chain(of_tasks);
    let usage = measured
        .filter(|(node, _)| !view.is_down(node))
        .filter_map(|(node, id)| Some((id, metrics.rates_of(node, id)?)));
    let services = service_rows(view, now);
    let stacks = crate::stacks::rows_of(view, &services);
    Overview {
        index: view.index(),
        nodes: nodes.collect(),
        services: services.into_iter().map(|(service, row)| (service.id.to_string(), Some(row))).collect(),
        stacks: stacks.into_iter().map(|row| (row.name.clone(), Some(row))).collect(),
        unlisted_tasks: unlisted.len(),
        unlisted_running: unlisted.iter().filter(|task| runs(view, task)).count(),
        tasks: tasks.iter().map(|it| (it.id.to_string(), Some(task_row(view, it)))).collect(),
        usage: usage.map(|(id, usage)| (id.to_owned(), Some(usage))).collect(),
        traffic: metrics.traffic.rows(view),
        requests_last_hour: metrics.traffic.last_hour(view),
        volumes: crate::volumes::rows(view, now).into_iter().map(|row| (row.name.clone(), Some(row))).collect(),
        backup_target: [("target", TargetSlot::First), ("second", TargetSlot::Second)]
            .into_iter()
            .filter_map(|(key, slot)| Some((key.to_owned(), Some(crate::backups::target(view, slot, now)?))))
            .collect(),
        ..Overview::default()
    }
}

fn runs(view: &View, task: &Task) -> bool {
    task.is_wanted() && shown_status(view, task).state == TaskState::Running
}

/// Returns the tasks that are listed, and those that a focus leaves out.
fn choose<'a>(view: &'a View, listed: Listed) -> (Vec<&'a Task>, Vec<&'a Task>) {
    // The last state of a task on a dead node stays as it was.
    let is_lost = |task: &Task| !task.is_wanted() && node_of(view, task).is_none_or(is_down);
    let all = view.tasks().take_while(|_| listed != Listed::Nothing).map(|task| &**task);
    let present = Vec::from_iter(all.filter(|task| !task.status.state.is_terminal() && !is_lost(task)));
    let focus = match listed {
        Listed::Focus(focus) if present.len() > MAX_FOCUSED_TASKS => focus,
        _ => return (present, Vec::new()),
    };
    let is_in_focus = |task: &&Task| {
        [task.id.as_str(), task.service_id.as_str()].contains(&focus)
            || task.node_id.as_ref().is_some_and(|node| node.as_str() == focus)
            || task.service_labels.get(STACK_LABEL).is_some_and(|stack| stack == focus)
    };
    let (mut chosen, mut unlisted): (Vec<_>, Vec<_>) =
        present.into_iter().partition(|task| !focus.is_empty() && is_in_focus(task));
    chosen.extend(unlisted.extract_if(.., |task| !runs(view, task)));
    unlisted.extend(chosen.drain(chosen.len().min(MAX_FOCUSED_TASKS)..));
    (chosen, unlisted)
}

fn node_row(
    view: &View,
    node: &Node,
    leader: Option<&NodeId>,
    metrics: &Metrics,
    listed: Listed,
    now: Timestamp,
) -> NodeRow {
    let tasks = view.tasks_of_node(&node.id).take_while(|_| listed != Listed::Nothing);
    let tasks = tasks.filter(|task| !task.status.state.is_terminal());
    let reserved: Vec<Resources> = tasks.map(|task| task.spec.reserved()).collect();
    NodeRow {
        name: node.description.hostname.clone(),
        address: node.status.address.map(|it| it.to_string()).unwrap_or_default(),
        paths: if is_down(node) { Vec::new() } else { metrics.paths(&node.id) },
        role: word(node.spec.role),
        leader: leader == Some(&node.id),
        state: node.status.state.into(),
        availability: node.spec.availability.into(),
        cpus: node.description.nano_cpus as f64 / 1e9,
        memory: node.description.memory_bytes,
        disk: metrics.disk_size(&node.id),
        reserved_cpus: reserved.iter().map(|it| it.nano_cpus).fold(0, i64::saturating_add) as f64 / 1e9,
        reserved_memory: reserved.iter().map(|it| it.memory_bytes).fold(0, i64::saturating_add),
        unlisted_tasks: 0,
        labels: node.spec.labels.clone(),
        problem: node_problem(view, node, now),
    }
}

fn node_problem(view: &View, node: &Node, now: Timestamp) -> String {
    let name = &node.description.hostname;
    if is_down(node) && node.spec.availability == Availability::Drain && now.since(node.status.since) < MAINTENANCE {
        String::new()
    } else if is_down(node) {
        // Docker's text is `heartbeat failure for node in "unknown" state`, or a part of it.
        let is_silent = node.status.message.starts_with("heartbeat failure");
        format!("Node {name} is down: {}.", if is_silent { "it does not answer" } else { &node.status.message })
    } else if skep_model::nodes::disk::is_nearly_full(node) {
        format!("Node {name} gets no new tasks: its disk is nearly full.")
    } else {
        let abnormal = signals::of(view, Subject::Host, name).find(|abnormal| abnormal.signal.needs_action());
        abnormal.map(|abnormal| abnormal.report.says.clone()).unwrap_or_default()
    }
}

fn task_row(view: &View, task: &Task) -> TaskRow {
    let status = shown_status(view, task);
    TaskRow {
        name: view.task_name(task),
        pod: task.pod_name().unwrap_or_default(),
        service: task.service_id.to_string(),
        image: image(&task.spec),
        node: task.node_id.as_ref().map(NodeId::to_string).unwrap_or_default(),
        state: if task.is_wanted() { status.state.into() } else { TaskRowState::Stopping },
        since: status.at.to_string(),
        outdated: view.service(&task.service_id).is_some_and(|service| health::is_outdated(service, task)),
        error: status.error.clone(),
        containers: crate::pods::containers(view, task),
    }
}

#[cfg(test)]
mod tests {
    use skep_control::{Ctx, Dirty, SeededIds, membership, split, tick};
    use skep_model::monitoring::overview::each;
    use skep_model::nodes::cluster::Cluster;
    use skep_model::services::service::{Mode, Service, ServiceSpec};
    use skep_model::{ClusterId, ServiceId};
    use skep_store::{Change, Store};

    use super::*;

    #[test]
    fn a_focus_limits_the_tasks_only_if_they_are_many_and_keeps_its_own() {
        let (mut store, mut ids, now) = (Store::new(), SeededIds(1), Timestamp::ZERO);
        let mut changes = membership::found(Cluster::new(ClusterId::from_bits(1)), &mut ids);
        let focus = ServiceId::from_bits(300);
        for (replicas, expected) in [(300_u64, (300, 0)), (5000, (5000, 300))] {
            let spec = ServiceSpec {
                name: format!("web{replicas}"),
                mode: Mode::Replicated { replicas },
                ..ServiceSpec::default()
            };
            changes.push(Change::CreateService(Box::new(Service::new(ServiceId::from_bits(replicas.into()), spec))));
            while !changes.is_empty() {
                for batch in split(changes, now, 1) {
                    store.apply(store.read().index() + 1, 1, &batch).unwrap();
                }
                changes = tick(store.read(), &Dirty::all(), &mut Ctx { now, steady_since: now, ids: &mut ids }).changes;
            }
            let overview = listing(store.read(), None, &Metrics::default(), Listed::Focus(focus.as_str()), now);
            assert_eq!((overview.tasks.len(), overview.unlisted_tasks), expected);
            assert_eq!(each(&overview.tasks).filter(|(_, task)| task.service == focus.as_str()).count(), 300);
        }
        assert_eq!(of(store.read(), None, &Metrics::default(), now).tasks.len(), 5300);
    }
}
