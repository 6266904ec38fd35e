//! Restricts a task to the nodes that already have files in the task's volumes and bind mounts. This applies when the
//! swarm has not recorded which node holds the data.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use skep_model::NodeId;
use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::{self, REPLICAS_LABEL, SCOPE_LABEL, has_several_slots};
use skep_model::data::volume::search::{SearchOutcome, is_folder};
use skep_model::nodes::node::Availability;
use skep_model::services::task::Task;
use skep_store::View;

use super::history::last_writer;
use super::holders::{Holders, are_one, candidates, holders, names, search_outcome};
use super::record::is_ready;
use super::search::{Role, Sought, sought_by};
use super::task_mounts::TaskMounts;
use super::written_folder::{LastWrite, WrittenFolder};
use crate::fit::fits_statically;

/// The nodes that a task's data without a home allows.
#[derive(Default)]
pub(crate) struct Copies {
    /// `None` if any node will do.
    pub(crate) allowed: Option<BTreeSet<NodeId>>,
    /// Nodes with a copy that a replica takes, unless another replica has it.
    pub(crate) preferred: BTreeSet<NodeId>,
    /// Says where the files are, for each subject that narrows `allowed`.
    reasons: Vec<String>,
    /// The reason why the task waits for another replica, with its advice.
    other_writer: Option<String>,
    /// True if the task may have written to a folder that narrows `allowed`.
    has_written_folder: bool,
}

impl Copies {
    pub(crate) fn of(view: &View, task: &Task) -> Self {
        Self::without(view, task, None)
    }

    /// Decides as if the node `failed` were down.
    pub(super) fn without(view: &View, task: &Task, failed: Option<&NodeId>) -> Self {
        let mut copies = Self::default();
        let earlier = LazyCell::new(|| earlier_tasks(view, task));
        for sought in sought_by(view, task) {
            copies.add(view, task, &sought, &earlier, failed);
        }
        copies
    }

    fn add(
        &mut self,
        view: &View,
        task: &Task,
        Sought { subject, role }: &Sought,
        earlier: &[&Task],
        failed: Option<&NodeId>,
    ) {
        let fits = fits_statically(&task.spec);
        let predecessor = last_use(view, earlier, subject);
        let recorded = last_writer(view, task, subject);
        let of_predecessor = predecessor.map(|last| last.node);
        let last = predecessor.or(recorded).map(|last| last.node);
        let is_last_open = last != failed && last.is_some_and(|last| takes_tasks(view, last));
        let mut found = holders(view, subject);
        // The volume has a home, and other replicas have copies of their own.
        if let Some(home) = view.get::<Volume>(subject).and_then(|volume| volume.status.home.node()) {
            found.entry(home.clone()).or_default();
        }
        // A node that cannot answer has the folder that the task had there.
        if let Some(last) = last.filter(|_| is_folder(subject)) {
            let is_silent = matches!(search_outcome(view, last, subject), None | Some(SearchOutcome::Unreadable));
            if is_silent || (Some(last) == failed && found.contains_key(last)) {
                found.insert(last.clone(), None);
            }
        }
        let written = match role {
            Role::OnlyWriter => predecessor.or(recorded),
            // A replica that has had its own node's folder goes on with that.
            Role::OneOfWriters => recorded.filter(|first| last == Some(first.node) && !is_apart(view, task)),
            Role::Founder | Role::Reader => None,
        };
        if let Some(last) = written.filter(|last| is_folder(subject) && found.contains_key(last.node)) {
            let folder = WrittenFolder::of(view, subject, last, &found);
            return self.keep_to(view, task, folder, *role);
        }
        let mut found = candidates(view, subject, found, &fits, &[&task.service_id]);
        let is_everywhere = |found: &Holders| view.nodes().all(|node| !fits(node) || found.contains_key(&node.id));
        let what = format!("the {} {subject}", if is_folder(subject) { "folder" } else { "volume" });
        match role {
            Role::OneOfWriters if found.len() > 1 && are_one(&found) => return,
            Role::OneOfWriters => {
                match last.filter(|last| is_last_open && found.contains_key(*last)) {
                    Some(last) => self.preferred.extend([last.clone()]),
                    None => self.preferred.extend(found.into_keys()),
                }
                return;
            }
            // `adopt` gives a volume its home as soon as the node that has it can confirm that.
            Role::Founder if !is_folder(subject) => return,
            Role::Founder if !are_one(&found) => {
                let reason = format!("{what} has different files on {}", names(view, found.keys()));
                return self.narrow(BTreeSet::new(), reason);
            }
            // Another node's volume is an older copy.
            Role::OnlyWriter if last.is_some_and(|last| found.contains_key(last)) => {
                found.retain(|node, _| Some(node) == last);
            }
            Role::Founder | Role::Reader | Role::OnlyWriter => {}
        }
        // A task may always return to what it had, even if that is nothing.
        let mut allowed = BTreeSet::from_iter(of_predecessor.cloned());
        if found.is_empty() {
            let is_unreadable = |node: &&NodeId| search_outcome(view, node, subject) == Some(SearchOutcome::Unreadable);
            if let Some(node) = view.nodes().filter(|node| fits(node)).map(|node| &node.id).find(is_unreadable) {
                self.narrow(allowed, format!("{} cannot read {what}", view.node_name(node)));
            }
        } else if !is_everywhere(&found) {
            allowed.extend(found.keys().cloned());
            self.narrow(allowed, format!("{what} has its files on {}", names(view, found.keys())));
        }
    }

    fn keep_to(&mut self, view: &View, task: &Task, folder: WrittenFolder<'_>, role: Role) {
        if role == Role::OneOfWriters
            && let Some(reason) = folder.other_writer(task)
        {
            self.other_writer = Some(reason);
            return self.narrow(BTreeSet::new(), folder.reason());
        }
        let fits = fits_statically(&task.spec);
        if view.nodes().any(|node| fits(node) && !folder.current.contains(&node.id)) {
            self.has_written_folder = true;
            let reason = folder.reason();
            self.narrow(folder.current, reason);
        }
    }

    fn narrow(&mut self, mut nodes: BTreeSet<NodeId>, reason: String) {
        if let Some(earlier) = &self.allowed {
            nodes.retain(|node| earlier.contains(node));
        }
        self.allowed = Some(nodes);
        self.reasons.push(reason);
    }

    /// Says where the files are, unless any node will do.
    pub(super) fn reason(&self) -> Option<String> {
        self.allowed.is_some().then(|| self.reasons.join(", and "))
    }

    /// The reason why the task waits, if no node with its files takes it. `home` is that of its other volumes.
    pub(super) fn obstacle(&self, view: &View, task: &Task, home: Option<&NodeId>) -> Option<String> {
        let allowed = self.allowed.as_ref()?;
        if self.other_writer.is_some() {
            return self.other_writer.clone();
        }
        // A copy of a written folder counts only when the original is out of the way.
        let bring = if self.has_written_folder { "move the folder" } else { "copy the files" };
        let fits = fits_statically(&task.spec);
        let takes_it = |node: &NodeId| takes_tasks(view, node) && view.node(node).is_some_and(|node| fits(node));
        let advice = match home {
            Some(home) if allowed.contains(home) => return None,
            _ if allowed.is_empty() => "choose a node with a constraint".to_owned(),
            Some(home) => format!("its volumes are on {}, so move them, {bring} there", view.node_name(home)),
            None if allowed.iter().any(takes_it) => return None,
            None if allowed.iter().all(|node| view.node(node).is_none()) => "join that host again".to_owned(),
            None => format!("the task cannot run there, so check the node's state and the constraints, {bring}"),
        };
        let reasons = self.reason()?;
        let read_only = if self.has_written_folder { ", mount it read-only if the task only reads" } else { "" };
        Some(format!("{reasons}; {advice}{read_only}, or take any node's copy with the label {SCOPE_LABEL}=node"))
    }
}

fn is_apart(view: &View, task: &Task) -> bool {
    let label = view.service(&task.service_id).and_then(|service| service.spec.labels.get(REPLICAS_LABEL));
    label.is_some_and(|value| value == "apart")
}

fn takes_tasks(view: &View, node: &NodeId) -> bool {
    is_ready(view, node) && view.node(node).is_some_and(|node| node.spec.availability == Availability::Active)
}

/// The tasks that have run in the task's place. The only pod of a Kubernetes workload may change its slot.
fn earlier_tasks<'a>(view: &'a View, task: &Task) -> Vec<&'a Task> {
    let Some(service) = view.service(&task.service_id) else { return Vec::new() };
    let is_predecessor = |other: &Task| other.slot == task.slot || !has_several_slots(service.spec.mode);
    view.tasks_of_service(&service.id)
        .map(|other| &**other)
        .filter(|other| is_predecessor(other) && other.has_run())
        .collect()
}

/// The node on which the last of the earlier tasks ran with the subject, also if it is removed.
fn last_use<'a>(view: &View, earlier: &[&'a Task], subject: &str) -> Option<LastWrite<'a>> {
    let service = view.service(&earlier.first()?.service_id)?;
    let had_it = |other: &Task| {
        TaskMounts::of(view, service, other).names(subject)
            || mounts::folders_of(service, other).iter().any(|folder| folder.path == subject)
    };
    let last = earlier.iter().filter(|other| had_it(other)).max_by_key(|other| other.meta.created_at)?;
    Some(LastWrite { node: last.node_id.as_ref()?, since: last.meta.created_at })
}
