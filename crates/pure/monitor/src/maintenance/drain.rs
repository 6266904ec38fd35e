//! Lists what a node's drain still waits for. The drain is complete when the node runs no task and holds no volume's
//! data, and the replacements of its tasks run.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use skep_control::volumes::plan_drain;
use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::monitoring::overview::VolumeRow;
use skep_model::nodes::node::Node;
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, ServiceId, Timestamp};
use skep_store::View;

use crate::rows::hostname;
use crate::services::is_down;
use crate::volumes;

/// A task or a move that has failed this often in a row counts as stuck.
const MAX_FAILURES: usize = 3;

/// A task or volume that has not arrived on another node.
#[derive(Debug, Default)]
pub struct Remainder {
    pub name: String,
    pub state: String,
    pub is_stuck: bool,
    /// `None` for a volume.
    pub service: Option<ServiceId>,
    pub done_bytes: u64,
    pub total_bytes: u64,
}

/// `followed` has the services of the last result. A short task history forgets that their tasks came from this node.
pub fn remaining(view: &View, node: &Node, followed: &[ServiceId], now: Timestamp) -> Vec<Remainder> {
    let mut remaining = remaining_volumes(view, node, now);
    let services = BTreeSet::from_iter(view.tasks_of_node(&node.id).map(|task| &task.service_id).chain(followed));
    for service in services {
        let before = remaining.len();
        let mut slots = BTreeMap::<_, Vec<&Task>>::new();
        for task in view.tasks_of_service(service).filter(|task| task.slot.is_some() || is_on(task, node)) {
            slots.entry(task.slot).or_default().push(task);
        }
        for mut tasks in slots.into_values() {
            tasks.sort_by_key(|task| Reverse(task.meta.created_at));
            remaining.extend(of_slot(view, node, &tasks, followed.contains(service)));
        }
        if remaining.len() == before && followed.contains(service) {
            remaining.extend(view.service(service).and_then(|moved| unanswering(view, moved, now)));
        }
    }
    remaining
}

/// A drain waits for the same proof as a restart.
fn unanswering(view: &View, service: &skep_model::services::service::Service, now: Timestamp) -> Option<Remainder> {
    let proof = skep_control::visits::start_proof(view, service, now);
    (proof == skep_model::monitoring::overview::StartProof::Pending).then(|| Remainder {
        name: format!("service {}", service.spec.name),
        state: "runs elsewhere, and does not answer yet".to_owned(),
        service: Some(service.id.clone()),
        ..Remainder::default()
    })
}

fn is_on(task: &Task, node: &Node) -> bool {
    task.node_id.as_ref() == Some(&node.id)
}

/// `tasks` has the newest first.
fn of_slot(view: &View, node: &Node, tasks: &[&Task], is_followed: bool) -> Option<Remainder> {
    // A node that is down never reports the end of its tasks.
    let lingers = |task: &Task| !task.status.state.is_terminal() && (task.is_wanted() || !is_down(node));
    let here = tasks.iter().find(|task| is_on(task, node) && lingers(task));
    let last_ran_here = tasks.iter().find(|task| task.ran_since.is_some()).is_some_and(|task| is_on(task, node));
    if here.is_none() && !last_ran_here && !is_followed {
        return None;
    }
    let has_arrived = |task: &Task| matches!(task.status.state, TaskState::Running | TaskState::Complete);
    let successor = tasks.iter().find(|task| task.is_wanted() && !is_on(task, node) && !has_arrived(task));
    let Some(task) = successor.or(here) else { return given_up(view, node, tasks).filter(|_| is_followed) };
    let ended = tasks.iter().filter(|task| task.status.state.is_terminal());
    let failed = Vec::from_iter(ended.take_while(|task| !is_on(task, node) && !task.status.error.is_empty()));
    let (state, is_stuck) = match (&task.node_id, failed.first()) {
        _ if successor.is_none() && task.is_wanted() => ("still runs on the node".to_owned(), false),
        _ if successor.is_none() => ("is stopping".to_owned(), false),
        (None, _) if task.status.error.is_empty() => ("waits for a node".to_owned(), false),
        // The drain goes on while the old task is stopping.
        (None, _) => (format!("waits: {}", task.status.error), here.is_none_or(|old| old.is_wanted())),
        (Some(_), Some(last)) => (format!("fails elsewhere: {}", last.status.error), failed.len() >= MAX_FAILURES),
        (Some(target), None) => (format!("is starting on {}", hostname(view, target)), false),
    };
    let name = format!("task {}", view.task_name(task));
    Some(Remainder { name, state, is_stuck, service: Some(task.service_id.clone()), ..Remainder::default() })
}

/// Returns the replacement of the node's task if it has failed, and the restart policy starts no other. A job's failure
/// is its own result.
fn given_up(view: &View, node: &Node, tasks: &[&Task]) -> Option<Remainder> {
    let has_failed = |task: &Task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
    let last = tasks.first().filter(|task| has_failed(task) && task.job_iteration.is_none())?;
    let replaced = tasks.iter().find(|task| !has_failed(task))?;
    (is_on(replaced, node) && !is_on(last, node)).then(|| Remainder {
        name: format!("task {}", view.task_name(last)),
        state: format!("failed elsewhere, and is not restarted: {}", last.status.error),
        is_stuck: true,
        service: Some(last.service_id.clone()),
        ..Remainder::default()
    })
}

fn remaining_volumes(view: &View, node: &Node, now: Timestamp) -> Vec<Remainder> {
    let targets = BTreeMap::from_iter(plan_drain(view, &node.id).into_iter().map(|volume| (volume.name, volume.to)));
    let rows = volumes::rows(view, now);
    let here = rows.iter().filter(|row| row.home_id == node.id.as_str() && !volumes::is_forgotten(row));
    here.map(|row| of_volume(view, node, row, targets.get(&row.name))).collect()
}

fn of_volume(view: &View, node: &Node, row: &VolumeRow, target: Option<&Result<NodeId, String>>) -> Remainder {
    let name = &row.name;
    let is_folder = view.get::<Volume>(name).is_some_and(|volume| volume.spec.labels.contains_key(FOLDER_LABEL));
    let failure = row.failure.as_ref().filter(|failure| !failure.retry_at.is_empty());
    let (state, is_stuck) = match (&row.moving, failure, target) {
        _ if is_down(node) => (format!("stays. {}", row.summary), true),
        (Some(moving), ..) => (format!("moves to {}: {}", moving.to, moving.progress), false),
        _ if row.users.is_empty() && is_folder => {
            (format!("stands for a folder that no service uses: see `skep volume forget {name}`"), true)
        }
        _ if row.users.is_empty() => {
            (format!("stays, because no service uses it: see `skep volume move {name} NODE`"), true)
        }
        (None, _, Some(Err(reason))) => (format!("stays: {reason}"), true),
        (None, Some(failure), _) => {
            (format!("failed to move: {}", failure.reason), failure.attempts as usize >= MAX_FAILURES)
        }
        (None, None, Some(Ok(target))) => (format!("waits to move to {}", hostname(view, target)), false),
        (None, None, None) => (format!("stays. {}", row.summary), true),
    };
    let (done_bytes, total_bytes) = row.moving.as_ref().map_or((0, 0), |row| (row.done_bytes, row.total_bytes));
    Remainder { name: format!("volume {name}"), state, is_stuck, service: None, done_bytes, total_bytes }
}
