//! The scheduler: chooses a node for every waiting task, or records in the task why none fits.
//!
//! Tasks with the same spec are placed together: the nodes are checked once per spec, and each choice takes
//! logarithmic time in the number of nodes.

mod enforce;
mod evict;
mod explain;
mod full_disk;
mod groups;
mod moves;
mod named_node;
mod priority;
mod spread;
mod taints;
mod with_volumes;

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::nodes::generic::GenericResource;
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, Timestamp};
use skep_store::{Change, View};

pub(crate) use enforce::enforce_requirements;
use full_disk::Home;
pub(crate) use moves::move_tasks;
use spread::Candidates;

use crate::faults::{Isolation, Part};
use crate::fit::{NodeLoads, Refusal, Relations, Requirements, ServicePlacement};
use crate::stacks::is_rolling_out;
use crate::volumes::{ASKING, Copies, silent_nodes, unusable_claim};

/// Waiting tasks of one template, each with its position among all waiting tasks.
#[derive(Default)]
struct Template<'a> {
    /// Tasks that already have their node: those of global services, and those that are moved.
    fixed: Vec<(usize, &'a Task)>,
    free: Vec<(usize, &'a Task)>,
}

/// Message of a task without a node.
const WAITING: &str = "pending task scheduling";

/// Result for a waiting task.
#[derive(Clone)]
enum Outcome {
    /// Position of its node in `NodeLoads`, and the generic resources that it gets.
    Placed(usize, Vec<GenericResource>),
    /// The reason why it has no node.
    Waits(String),
    /// The nodes have yet to say which of them has its data.
    Asks,
}

/// Assigns waiting tasks to nodes, or records why none fits. Only reads the View, and every returned change has an
/// effect.
pub(crate) fn assign(view: &View, now: Timestamp, isolation: &Isolation) -> Vec<Change> {
    // In the store's order, which the changes keep: neighbours in a batch share copied parts of the store.
    let waiting: Vec<&Task> =
        view.waiting_tasks().map(Arc::as_ref).filter(|t| t.status.state == TaskState::Pending).collect();
    if waiting.is_empty() {
        return Vec::new();
    }
    let mut services: BTreeMap<_, BTreeMap<u64, Template>> = BTreeMap::new();
    for (place, task) in waiting.iter().enumerate() {
        let template = services.entry(&task.service_id).or_default().entry(task.spec_version).or_default();
        let tasks = if task.node_id.is_some() { &mut template.fixed } else { &mut template.free };
        tasks.push((place, *task));
    }
    let nodes = NodeLoads::new(view, services.keys().copied());
    let nearly_full = (0..nodes.loads().len()).filter(|node| nodes.loads()[*node].is_nearly_full).collect();
    let mut placer = Placer {
        nodes,
        nearly_full,
        outcomes: vec![None; waiting.len()],
        new_homes: BTreeMap::new(),
        evictions: Vec::new(),
    };
    // A deploy's new services go by name. Their ids are random, so a plan could not foresee an order by id.
    let deployed_name =
        |id| view.service(id).filter(|service| is_rolling_out(view, service)).map(|found| &found.spec.name);
    let mut services = Vec::from_iter(services);
    let relations = Relations::of(view);
    // A service has a larger group than each of its followers, so it is placed before them.
    services.sort_by_cached_key(|(id, _)| {
        (Reverse((relations.priority(id), relations.group_of(id).len())), deployed_name(id))
    });
    for (service, templates) in services {
        isolation.run(view, Part::Service(service.clone()), || {
            let mut placement = placer.nodes.placement(service);
            for (spec_version, Template { fixed, free }) in templates {
                let tasks = || fixed.iter().chain(&free);
                if let Some(reason) = tasks().next().and_then(|(_, task)| crate::held::reason(view, task)) {
                    tasks().for_each(|(place, _)| placer.outcomes[*place] = Some(Outcome::Waits(reason.clone())));
                    continue;
                }
                placement.mark_failing(&placer.nodes, view.failures(service), spec_version, now);
                for &(place, task) in &fixed {
                    placer.outcomes[place] = placer.fixed(view, &mut placement, task);
                }
                placer.free(view, &mut placement, &free, isolation);
                if relations.may_evict(service) {
                    placer.evict_for(view, &mut placement, &[fixed, free].concat());
                }
            }
        });
    }
    let Placer { nodes, outcomes, new_homes, evictions, .. } = placer;
    // The homes come first, so that no task is assigned without them if the decision needs several log entries.
    let homes = new_homes.into_iter().filter_map(|(name, node)| with_volumes::give_home(view, &name, node));
    homes
        .chain(
            waiting.into_iter().zip(outcomes).filter_map(|(task, outcome)| change(view, &nodes, task, outcome?, now)),
        )
        .chain(priority::changes(view, &evictions, now))
        .collect()
}

/// `None` if the task already has this remark.
fn change(view: &View, nodes: &NodeLoads, task: &Task, outcome: Outcome, now: Timestamp) -> Option<Change> {
    let task_id = task.id.clone();
    match outcome {
        Outcome::Placed(node, generic) => {
            Some(Change::AssignTask { task_id, node_id: nodes.loads()[node].node.id.clone(), generic })
        }
        Outcome::Asks => (task.status.message != ASKING).then(|| Change::SetTaskRemark {
            task_id,
            message: ASKING.into(),
            error: String::new(),
        }),
        Outcome::Waits(explanation) => {
            if let Some(rejection) = named_node::rejection(view, nodes, task, now) {
                return Some(rejection);
            }
            let error = match explanation.as_str() {
                "" => "no suitable node".to_owned(),
                text => format!("no suitable node ({text})"),
            };
            let is_news = task.status.message != WAITING || task.status.error != error;
            is_news.then(|| Change::SetTaskRemark { task_id, message: WAITING.into(), error })
        }
    }
}

struct Placer {
    nodes: NodeLoads,
    /// Positions of the nodes whose disks are nearly full.
    nearly_full: Vec<usize>,
    /// One per waiting task, in the same order.
    outcomes: Vec<Option<Outcome>>,
    /// Volumes that get their home in this decision, by name.
    new_homes: BTreeMap<String, NodeId>,
    evictions: Vec<priority::Evicted>,
}

impl Placer {
    /// Places a task whose node is given and only has to fit.
    fn fixed(&mut self, view: &View, placement: &mut ServicePlacement, task: &Task) -> Option<Outcome> {
        let node = self.nodes.position(task.node_id.as_ref()?)?;
        if !silent_nodes(view, task).is_empty() {
            return Some(Outcome::Asks);
        }
        let checked = Requirements::of_task(view, task).and_then(|mut requirements| {
            requirements.with_files = Copies::of(view, task).allowed;
            if let Some(reason) = unusable_claim(view, task) {
                return Err(reason);
            }
            let requirements = self.nodes.among_pods(view, &requirements, task).unwrap_or(requirements);
            let refusal = requirements.refusal(&self.nodes.loads()[node], placement.own[node]);
            let refusal = refusal.filter(|it| *it != Refusal::Disk || !full_disk::has_run_before(view, task));
            refusal.map_or(Ok(requirements), |reason| Err(explain::one(reason)))
        });
        Some(match checked {
            Ok(requirements) => Outcome::Placed(node, self.nodes.place(node, placement, &requirements)),
            Err(explanation) => Outcome::Waits(explanation),
        })
    }

    /// Places tasks of one template that may run on any node.
    fn free(&mut self, view: &View, placement: &mut ServicePlacement, tasks: &[(usize, &Task)], isolation: &Isolation) {
        let Some((_, first)) = tasks.first() else { return };
        let requirements = match Requirements::of_task(view, first) {
            Ok(requirements) => requirements,
            Err(explanation) => {
                let waits = Outcome::Waits(explanation);
                return tasks.iter().for_each(|(place, _)| self.outcomes[*place] = Some(waits.clone()));
            }
        };
        let mut candidates = Candidates::new(&self.nodes, placement, &requirements);
        let mut explanation: Option<String> = None;
        let mut was_surveyed = false;
        for (place, task) in tasks {
            if isolation.is_abandoned() {
                return;
            }
            // A survey is costly, and would find for this pod what it found for its twin.
            if let Some(text) = explanation.as_ref().filter(|_| was_surveyed && task.ordinal().is_none()) {
                self.outcomes[*place] = Some(Outcome::Waits(text.clone()));
                continue;
            }
            let own = self.nodes.among_pods(view, &requirements, task);
            let requirements = own.as_ref().unwrap_or(&requirements);
            if own.is_some() || was_surveyed {
                candidates = Candidates::new(&self.nodes, placement, requirements);
                explanation = None;
            }
            was_surveyed = own.is_some();
            let by_data = self.with_volumes(view, placement, requirements, task);
            if let Some(outcome) = by_data.or_else(|| self.with_followers(view, placement, requirements, task)) {
                self.outcomes[*place] = Some(outcome);
                // The ranks of the nodes have changed behind the back of `candidates`.
                candidates = Candidates::new(&self.nodes, placement, requirements);
                continue;
            }
            let home = full_disk::home(view, &self.nodes, &self.nearly_full, placement, requirements, task);
            let elsewhere = match home {
                Some(Home::Preferred(_)) => None,
                Some(Home::LastResort(_)) | None => candidates.next(&mut self.nodes, placement, requirements),
            };
            self.outcomes[*place] = Some(match (elsewhere, home) {
                (Some((node, generic)), _) => Outcome::Placed(node, generic),
                (None, Some(Home::Preferred(node) | Home::LastResort(node))) => {
                    Outcome::Placed(node, self.nodes.place(node, placement, requirements))
                }
                (None, None) => {
                    let text = explanation.get_or_insert_with(|| explain::all(&self.nodes, placement, requirements));
                    Outcome::Waits(text.clone())
                }
            });
        }
    }
}
