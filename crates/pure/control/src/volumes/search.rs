//! Asks all nodes whether they have files in a task's volume or bind mount. This is needed when the swarm has not
//! recorded which node holds the data.
//!
//! The leader asks before it places the task, and before the task's other volumes move to another node. The leader
//! stores no questions: it derives them from the tasks that wait for a node. Each question carries the task's creation
//! time, and a node's answer repeats that time. This proves that the node searched after the task was created.

use std::cmp::Reverse;
use std::sync::Arc;

use skep_model::Timestamp;
use skep_model::data::volume::mounts::{self, is_within};
use skep_model::data::volume::search::{SearchOutcome, Searches, answer, is_folder};
use skep_model::data::volume::{Home, HostVolumes, MAX_REPORTED, Volume};
use skep_model::nodes::node::{Node, NodeState};
use skep_model::services::task::{Task, TaskState};
use skep_store::{Change, Format, View};

use super::record::{is_homeless_somewhere, report};
use super::{claims, replicas, successors};
use crate::large_swarm::is_large;

/// Message of a task while the nodes are asked.
pub(crate) const ASKING: &str = "asking the nodes for its data";
/// Major and minor version of the first release whose hosts answer.
const FIRST_TO_ANSWER: [u32; 2] = [0, 3];

/// A volume or a folder of a task that has no home.
pub(super) struct Sought {
    pub(super) subject: String,
    pub(super) role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The task's node becomes the home.
    Founder,
    Reader,
    OnlyWriter,
    /// Several tasks write, each to its node's copy.
    OneOfWriters,
}

impl Role {
    fn of(is_written: bool, is_common: bool) -> Self {
        match (is_written, is_common) {
            (false, _) => Self::Reader,
            (true, false) => Self::OnlyWriter,
            (true, true) => Self::OneOfWriters,
        }
    }
}

/// Each answer is a write to the log, which is too much for a large swarm.
pub(super) fn is_on(view: &View) -> bool {
    view.format() >= Format::THIRD && !is_large(view)
}

pub(super) fn sought_by(view: &View, task: &Task) -> Vec<Sought> {
    if task.spec.mounts().next().is_none() || !is_on(view) {
        return Vec::new();
    }
    let Some(service) = view.service(&task.service_id) else { return Vec::new() };
    let mut folders = mounts::folders_of(service, task);
    let mut sought = Vec::new();
    for mount in claims::resolve(view, &task.spec, mounts::of_task(service, task)) {
        let home = view.get::<Volume>(&mount.name).map(|volume| &volume.status.home);
        let is_apart = replicas::write_apart(view, service, &mount);
        let (subject, role) = match (mount.folder, home) {
            (None, Some(Home::Node { .. })) if is_apart => (mount.name, Role::OneOfWriters),
            (Some(_), None | Some(Home::EveryHost)) | (None, Some(Home::Node { .. } | Home::Forgotten)) => continue,
            (Some(marked), Some(home)) => {
                folders.retain(|folder| !is_within(&folder.path, &marked));
                if *home != Home::Unused || claims::names_its_nodes(view, &mount.name) {
                    continue;
                }
                (marked, Role::Founder)
            }
            (None, _) if is_homeless_somewhere(view, &mount.name) => continue,
            (None, Some(Home::Unused)) => (mount.name, Role::Founder),
            (None, Some(Home::EveryHost)) => (mount.name, Role::OneOfWriters),
            (None, None) => (mount.name, Role::of(mount.is_written, mount.is_common)),
        };
        sought.push(Sought { subject, role });
    }
    for folder in folders {
        sought.push(Sought { subject: folder.path, role: Role::of(folder.is_written, folder.is_common) });
    }
    sought
}

/// The subjects of all tasks that wait, or that would after their volumes have left.
struct Open(Searches);

impl Open {
    fn of(view: &View) -> Arc<Self> {
        view.derived(|view| {
            let mut searches = Searches::new();
            let successors = if is_on(view) { successors::all_successors(view) } else { Vec::new() };
            let waiting = view.waiting_tasks().filter(|task| task.is_wanted()).map(|task| &**task);
            for task in waiting.chain(&successors) {
                for Sought { subject, .. } in sought_by(view, task) {
                    let asked = searches.entry(subject).or_insert(Timestamp::ZERO);
                    *asked = task.meta.created_at.max(*asked);
                }
            }
            Self(searches)
        })
    }
}

/// The questions for every host. Beyond the limit of a report, the older ones wait for their turn.
pub(super) fn questions(view: &View) -> Searches {
    let mut open = Vec::from_iter(Open::of(view).0.clone());
    open.sort_by_key(|(_, asked)| Reverse(*asked));
    open.into_iter().take(MAX_REPORTED).collect()
}

/// The nodes whose answers are awaited, with their reports. A node that has just joined has no report yet, nor has any
/// right after an upgrade from state format 1.
fn asked_nodes(view: &View) -> impl Iterator<Item = (&Node, Option<&HostVolumes>)> {
    let can_answer = |node: &Node| {
        let version = node.description.engine_version.split('.').map_while(|part| part.parse::<u32>().ok());
        node.status.state != NodeState::Down && version.ge(FIRST_TO_ANSWER)
    };
    view.nodes().filter(move |node| can_answer(node)).map(|node| (&**node, report(view, &node.id)))
}

fn silent_about<'a>(view: &'a View, subject: &str) -> Vec<&'a str> {
    let Some(asked) = Open::of(view).0.get(subject).copied() else { return Vec::new() };
    let is_silent = |report: &HostVolumes| report.found.get(subject).is_none_or(|answer| answer.asked < asked);
    let silent = asked_nodes(view).filter(|(_, report)| report.is_none_or(is_silent));
    silent.map(|(node, _)| node.description.hostname.as_str()).collect()
}

/// Whether no answer about the subject is outstanding.
pub(super) fn is_answered(view: &View, subject: &str) -> bool {
    silent_about(view, subject).is_empty()
}

/// Whether a waiting task needs the subject.
pub(super) fn is_open(view: &View, subject: &str) -> bool {
    Open::of(view).0.contains_key(subject)
}

/// Whether the nodes were asked about all of a task's subjects, and have answered.
pub(super) fn has_answers(view: &View, task: &Task) -> bool {
    sought_by(view, task).iter().all(|Sought { subject, .. }| is_open(view, subject) && is_answered(view, subject))
}

/// The host names of the nodes whose answer a waiting task needs next.
pub(crate) fn silent_nodes<'a>(view: &'a View, task: &Task) -> Vec<&'a str> {
    let mut by_subject = sought_by(view, task).into_iter().map(|sought| silent_about(view, &sought.subject));
    by_subject.find(|nodes| !nodes.is_empty()).unwrap_or_default()
}

pub(crate) fn awaits_answers(task: &Task) -> bool {
    task.status.state == TaskState::Pending && task.status.message == ASKING
}

/// Answers for a rehearsal, which cannot ask: the reports are up to date, and all nodes share each folder.
pub(crate) fn assumed_answers(view: &View) -> Vec<Change> {
    let found =
        answer(
            &questions(view),
            |subject| if is_folder(subject) { SearchOutcome::Files(0) } else { SearchOutcome::Nothing },
        );
    let behind = asked_nodes(view).filter(|(_, report)| report.map_or(!found.is_empty(), |it| it.found != found));
    let answered = behind
        .map(|(node, report)| (node, HostVolumes { found: found.clone(), ..report.cloned().unwrap_or_default() }));
    answered.filter_map(|(node, report)| super::record_report(view, &node.id, report)).collect()
}
