//! Moves running tasks: to spread a service evenly, and to mend a broken affinity.
//!
//! The new task starts first, and `orchestrate` stops the old task once the new task runs. The moves cannot go on for
//! ever: each move lowers the imbalance or the number of misplaced tasks, and a node on which a move has failed is not
//! tried again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_model::deploys::automation::placement::{Moves, TaskMove};
use skep_model::deploys::automation::{AutomationRecord, Feature};
use skep_model::nodes::node::{Node, NodeState};
use skep_model::services::overlap::{self, OverlapObstacle};
use skep_model::services::service::{Mode, Service, UpdateState};
use skep_model::services::task::{Task, TaskState};
use skep_model::{ServiceId, TaskId};
use skep_store::{Change, NewTask, View};

use super::spread::value;
use crate::census::{Attempt, monitor, patience};
use crate::ctx::IdSource;
use crate::dirty::Dirty;
use crate::fit::{NodeLoads, Relations, Requirements, ServicePlacement};
use crate::plan::Plan;
use crate::stacks::is_rolling_out;
use crate::volumes::has_home_on_its_node;

/// Limit of the moves under way in a swarm. A service has at most one.
const MAX_MOVES: usize = 4;
/// Time for which a move waits for room that was free when it began.
const ROOM_AWAITED: Duration = Duration::from_secs(10);
/// Time for which a node must have been ready before it gets one of the replicas that all run on another.
const USUAL_READINESS: Duration = Duration::from_secs(20);

pub(crate) fn move_tasks(plan: &mut Plan, dirty: &Dirty, ids: &mut dyn IdSource) {
    let view = plan.view().clone();
    let mut moving = Vec::new();
    for record in view.all::<AutomationRecord>() {
        if let Some(moves) = &record.spec.moves
            && let Some(current) = &moves.current
            && let Ok(service) = view.find_service(record.name)
            && goes_on(plan, service, moves.spec_version, current)
        {
            moving.push(&service.id);
        }
    }
    let relations = Relations::of(&view);
    let may_have_work =
        dirty.everything || dirty.world || dirty.freed || dirty.services.iter().any(|id| relations.get(id).is_some());
    if !may_have_work || moving.len() >= MAX_MOVES {
        return;
    }
    // Two related services that moved at once could swap their nodes, or meet again.
    let is_near_move = |id: &ServiceId| {
        let Some(relation) = relations.get(id) else { return false };
        let related = relation.with.iter().flatten().chain(&relation.apart).chain(&relation.followers);
        related.chain([id]).any(|other| moving.contains(&other))
    };
    let mut nodes = None;
    let services = relations.services().filter(|id| !is_near_move(id)).filter_map(|id| view.service(id));
    for service in services.filter(|service| is_movable(&view, service)) {
        let nodes = nodes.get_or_insert_with(|| NodeLoads::new(&view, relations.services()));
        if let Some(choice) = choose(plan, nodes, service) {
            // The next move is chosen when this one's room is taken.
            return begin(plan, service, &choice, ids);
        }
    }
}

/// Ends a move that has succeeded, has failed or is out of date. Returns whether it goes on.
fn goes_on(plan: &mut Plan, service: &Service, spec_version: u64, current: &TaskMove) -> bool {
    let view = plan.view().clone();
    let successor = view.task(&current.successor).filter(|_| spec_version == service.spec_version);
    let failure = match successor.map(|task| (task, Attempt::of(task))) {
        Some((task, Attempt::Ended)) => Some(format!("its new task ended ({:.200})", task.status.error)),
        Some((_, Attempt::Restarted(failures))) => Some(format!("in its new task, {:.200}", failures.last)),
        Some((task, Attempt::Ready)) => {
            let monitored_until = plan.at_the_latest(task.meta.updated_at).plus(monitor(&service.spec));
            if !plan.has_come(monitored_until) {
                return true;
            }
            None
        }
        // Another task has taken the room, or the scheduler keeps it for one.
        Some((task, Attempt::Starting)) if task.status.state == TaskState::Pending => {
            if !plan.has_come(plan.at_the_latest(current.since).plus(ROOM_AWAITED)) {
                return true;
            }
            None
        }
        Some((_, Attempt::Starting)) => {
            if !plan.has_come(plan.at_the_latest(current.since).plus(patience(&service.spec))) {
                return true;
            }
            Some("its new task did not run in time".to_owned())
        }
        Some((_, Attempt::Stopped)) | None => None,
    };
    if view.task(&current.successor).is_some_and(|task| task.status.state < TaskState::Running) {
        plan.push(Change::SetTaskDesired { task_id: current.successor.clone(), desired_state: TaskState::Shutdown });
    }
    plan.edit_automation(service, |record| {
        let moves = record.moves.get_or_insert_default();
        moves.current = None;
        moves.failed_on.retain(|node| view.node(node).is_some());
        moves.failed_on.extend(failure.is_some().then(|| current.to.clone()));
    });
    if let Some((failure, node)) = failure.zip(view.node(&current.to)) {
        let host = &node.description.hostname;
        let text = format!("The move to {host} failed: {failure}. No task moves there until the next update.");
        plan.note(service, Feature::Placement, &text);
    }
    false
}

/// Whether a task may run twice for a moment, and nothing else is happening to the service.
fn is_movable(view: &View, service: &Service) -> bool {
    let update = service.update_status.as_ref().map(|update| update.state);
    let is_settled = |task: &Arc<Task>| {
        let node = task.node_id.as_ref().and_then(|id| view.node(id));
        let runs = task.is_ready() && node.is_some_and(|node| node.status.state == NodeState::Ready);
        !task.is_wanted() || (runs && task.spec_version == service.spec_version && task.stop_after().is_none())
    };
    matches!(view.effective(service).spec.mode, Mode::Replicated { .. })
        && matches!(update, None | Some(UpdateState::Completed | UpdateState::RollbackCompleted))
        && !is_rolling_out(view, service)
        && view.tasks_of_service(&service.id).all(is_settled)
        && !overlap::overlap_obstacle(&service.spec).is_some_and(OverlapObstacle::holds_across_nodes)
        && !view.tasks_of_service(&service.id).any(|task| task.is_wanted() && has_home_on_its_node(view, task))
}

struct Choice {
    task: Arc<Task>,
    to: Arc<Node>,
    sentence: String,
}

fn choose(plan: &mut Plan, nodes: &NodeLoads, service: &Service) -> Option<Choice> {
    let view = plan.view().clone();
    let live = view.tasks_of_service(&service.id).filter(|task| task.is_live());
    let placed = live.filter_map(|task| Some((task, nodes.position(task.node_id.as_ref()?)?)));
    // A paused node keeps its tasks.
    let tasks = Vec::from_iter(placed.filter(|(_, node)| nodes.loads()[*node].open));
    let requirements = Requirements::of_task(&view, tasks.first()?.0).ok()?;
    let relation = requirements.relation.clone()?;
    let requirements = nodes.among_pods(&view, &requirements, tasks.first()?.0).unwrap_or(requirements);
    let mut placement = nodes.placement(&service.id);
    placement.mark_failing(nodes, view.failures(&service.id), service.spec_version, plan.now());
    let spread = Spread::of(nodes, &placement, &requirements);

    let moves = view.automation(&service.id).and_then(|record| record.moves.as_ref());
    let moves = moves.filter(|moves| moves.spec_version == service.spec_version);
    let mut targets = Vec::from_iter((0..nodes.loads().len()).filter(|node| {
        let load = &nodes.loads()[*node];
        let has_failed = placement.failing[*node] || moves.is_some_and(|moves| moves.failed_on.contains(&load.node.id));
        !has_failed && requirements.refusal(load, placement.own[*node]).is_none()
    }));
    targets.sort_by_cached_key(|node| (spread.counts(*node), nodes.loads()[*node].total));
    let choice = |task: &Arc<Task>, from: usize, to: usize, reason: &str| {
        let [from, to] = [from, to].map(|node| &nodes.loads()[node].node);
        let [source, target] = [from, to].map(|node| &node.description.hostname);
        let sentence = format!("Moving {} from {source} to {target}: {reason}.", task.slot_name());
        Choice { task: task.clone(), to: to.clone(), sentence }
    };

    // This decision places such a task later, beside its followers if it can.
    let mut company = relation.with.iter().flatten().flat_map(|other| view.tasks_of_service(other));
    if company.any(|task| task.is_live() && task.status.state == TaskState::New) {
        return None;
    }
    let has_affinity = !relation.with.is_empty() || !relation.apart.is_empty();
    if let Some((task, from)) = tasks.iter().find(|(task, _)| has_affinity && relation.is_broken_by(&view, task)) {
        return Some(choice(task, *from, *targets.first()?, "its node breaks skep.place.with or skep.place.apart"));
    }
    let readiness: Duration = relation.rules.rebalance.or(relation.is_on_one_host.then_some(USUAL_READINESS))?;
    let leaves_followers = |from: usize| {
        placement.own[from] == 1 && nodes.loads()[from].tenants.iter().any(|id| relation.followers.contains(id))
    };
    let sources = BTreeMap::from_iter(
        tasks.iter().filter(|(_, from)| !leaves_followers(*from)).map(|(task, from)| (*from, *task)),
    );
    targets.into_iter().find_map(|to| {
        let uneven = sources.iter().filter_map(|(from, task)| Some((*from, task, spread.imbalance(*from, to)?)));
        let (from, task, (more, fewer)) = uneven.max_by_key(|(from, ..)| spread.counts(*from))?;
        let ready_since = plan.at_the_latest(nodes.loads()[to].node.status.since);
        let reason = format!("the service's tasks are spread {more} to {fewer}");
        plan.has_come(ready_since.plus(readiness)).then(|| choice(task, from, to, &reason))
    })
}

/// The number of a service's tasks in each branch of its placement preferences. The last level is the node.
struct Spread<'a> {
    /// By the node's position.
    paths: Vec<Vec<&'a str>>,
    tasks: BTreeMap<Vec<&'a str>, u32>,
}

impl<'a> Spread<'a> {
    fn of(nodes: &'a NodeLoads, placement: &ServicePlacement, requirements: &Requirements) -> Self {
        let mut spread = Self { paths: Vec::new(), tasks: BTreeMap::new() };
        for (load, own) in nodes.loads().iter().zip(&placement.own) {
            let values = requirements.preferences.iter().map(|preference| value(preference, &load.node));
            let path = Vec::from_iter(values.chain([load.node.id.as_str()]));
            (0..path.len()).for_each(|level| *spread.tasks.entry(path[..=level].to_vec()).or_default() += own);
            spread.paths.push(path);
        }
        spread
    }

    fn count(&self, node: usize, level: usize) -> u32 {
        self.tasks[&self.paths[node][..=level]]
    }

    fn counts(&self, node: usize) -> Vec<u32> {
        (0..self.paths[node].len()).map(|level| self.count(node, level)).collect()
    }

    /// Returns the counts at the first level at which two nodes differ, if a move would even them out.
    fn imbalance(&self, from: usize, to: usize) -> Option<(u32, u32)> {
        let level = self.paths[from].iter().zip(&self.paths[to]).position(|(one, other)| one != other)?;
        Some((self.count(from, level), self.count(to, level))).filter(|(more, fewer)| *more >= fewer + 2)
    }
}

fn begin(plan: &mut Plan, service: &Service, Choice { task, to, sentence }: &Choice, ids: &mut dyn IdSource) {
    let successor = TaskId::from_bits(ids.next_id());
    let current =
        TaskMove { task: task.id.clone(), successor: successor.clone(), to: to.id.clone(), since: plan.now() };
    plan.edit_automation(service, |record| {
        let earlier =
            record.moves.take().filter(|moves| moves.spec_version == service.spec_version).unwrap_or_default();
        record.moves = Some(Moves { spec_version: service.spec_version, current: Some(current), ..earlier });
    });
    plan.note(service, Feature::Placement, sentence);
    plan.push(Change::CreateTask(Box::new(NewTask {
        is_on_probation: false,
        id: successor,
        service_id: service.id.clone(),
        spec_version: service.spec_version,
        slot: task.slot,
        node_id: Some(to.id.clone()),
        desired_state: TaskState::Running,
        state: TaskState::New,
        message: "created".into(),
        networks: Vec::new(),
        start_after: None,
        replaces: None,
        restart: false,
        generic: Vec::new(),
        job_iteration: None,
    })));
}
