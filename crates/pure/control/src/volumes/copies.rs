//! Finds the nodes that have files in a volume or a folder without a home, and keeps a task to them.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::node::{Availability, Node};
use skep_model::storage::data_folder;
use skep_model::task::{Mount, Task};
use skep_model::volume::mounts::{self, SCOPE_LABEL, has_several_slots, is_within};
use skep_model::volume::search::{Sighting, is_folder};
use skep_model::volume::{LocalVolume, Volume};
use skep_model::{NodeId, ServiceId};
use skep_store::View;

use super::last_writers::last_writer;
use super::record::{is_ready, node_name, report, reports};
use super::search::{Role, Sought, sought_by};
use crate::fit::fits_statically;

/// Nodes that have files, each with a number that those have in common that share one folder.
pub(super) type Holders = BTreeMap<NodeId, Option<u64>>;

/// The nodes that a task's data without a home allows.
#[derive(Default)]
pub(crate) struct Copies {
    /// `None` if any node will do.
    pub(crate) allowed: Option<BTreeSet<NodeId>>,
    /// Nodes with a copy that a replica takes, unless another replica has it.
    pub(crate) preferred: BTreeSet<NodeId>,
    /// Says where the files are, for each subject that narrows `allowed`.
    reasons: Vec<String>,
}

impl Copies {
    pub(crate) fn of(view: &View, task: &Task) -> Self {
        Self::without(view, task, None)
    }

    /// Decides as if the node `failed` were down.
    pub(super) fn without(view: &View, task: &Task, failed: Option<&NodeId>) -> Self {
        let mut copies = Self::default();
        for sought in sought_by(view, task) {
            copies.add(view, task, &sought, failed);
        }
        copies
    }

    fn add(&mut self, view: &View, task: &Task, Sought { subject, role }: &Sought, failed: Option<&NodeId>) {
        let fits = fits_statically(&task.spec);
        let of_predecessor = last_node(view, task, subject);
        let last = of_predecessor.or_else(|| last_writer(view, task, subject));
        let is_last_open = last != failed && last.is_some_and(|last| takes_tasks(view, last));
        let mut found = holders(view, subject);
        // The volume has a home, and other replicas have copies of their own.
        if let Some(home) = view.get::<Volume>(subject).and_then(|volume| volume.status.home.node()) {
            found.entry(home.clone()).or_default();
        }
        // A node that cannot answer has the folder that the task had there.
        if let Some(last) = last
            && is_folder(subject)
            && matches!(sighting(view, last, subject), None | Some(Sighting::Unreadable))
        {
            found.entry(last.clone()).or_default();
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
            // Another copy is older, unless the task has to leave and its user has put one on every node.
            Role::OnlyWriter => match last.and_then(|last| found.get(last)).copied() {
                Some(Some(own)) if is_last_open || !is_everywhere(&found) => {
                    found.retain(|_, identity| *identity == Some(own));
                }
                Some(None) if is_last_open => found.retain(|node, _| Some(node) == last),
                Some(_) | None => {}
            },
            Role::Founder | Role::Reader => {}
        }
        // A task may always return to what it had, even if that is nothing.
        let mut allowed = BTreeSet::from_iter(of_predecessor.cloned());
        if found.is_empty() {
            let is_unreadable = |node: &&NodeId| sighting(view, node, subject) == Some(Sighting::Unreadable);
            if let Some(node) = view.nodes().filter(|node| fits(node)).map(|node| &node.id).find(is_unreadable) {
                self.narrow(allowed, format!("{} cannot read {what}", node_name(view, node)));
            }
        } else if !is_everywhere(&found) {
            allowed.extend(found.keys().cloned());
            self.narrow(allowed, format!("{what} has its files on {}", names(view, found.keys())));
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
        let fits = fits_statically(&task.spec);
        let takes_it = |node: &NodeId| takes_tasks(view, node) && view.node(node).is_some_and(|node| fits(node));
        let advice = match home {
            Some(home) if allowed.contains(home) => return None,
            _ if allowed.is_empty() => "choose a node with a constraint".to_owned(),
            Some(home) => format!("its volumes are on {}, so move them, copy the files there", node_name(view, home)),
            None if allowed.iter().any(takes_it) => return None,
            None if allowed.iter().all(|node| view.node(node).is_none()) => {
                "join that host again, copy the files to a node".to_owned()
            }
            None => {
                "the task cannot run there, so check the node's state and the constraints, copy the files".to_owned()
            }
        };
        let reasons = self.reason()?;
        Some(format!("{reasons}; {advice}, or take any node's copy with the label {SCOPE_LABEL}=node"))
    }
}

/// The nodes that have files at the subject. Copies from an earlier epoch of a recorded volume are outdated, and do not
/// count.
pub(super) fn holders(view: &View, subject: &str) -> Holders {
    let own_id = view.get::<Volume>(subject).map(|volume| &volume.spec.id);
    let is_filled =
        |copy: &LocalVolume| !copy.is_empty && copy.marker.as_ref().is_none_or(|marker| Some(&marker.id) != own_id);
    let holders = reports(view).filter_map(|(node, report)| match sighting(view, node, subject) {
        Some(Sighting::Files(identity)) => Some((node.clone(), Some(identity))),
        Some(Sighting::LeftByCompose) => Some((node.clone(), None)),
        Some(Sighting::Nothing | Sighting::Unreadable) | None => {
            report.volumes.get(subject).is_some_and(is_filled).then(|| (node.clone(), None))
        }
    });
    holders.collect()
}

/// The holders whose files may be the data of the services `users`. Constraints choose among several. If they exclude
/// all, each copy counts that is not another service's own.
pub(super) fn candidates(
    view: &View,
    subject: &str,
    holders: Holders,
    fits: &impl Fn(&Node) -> bool,
    users: &[&ServiceId],
) -> Holders {
    let (fitting, mut others): (Holders, Holders) =
        holders.into_iter().partition(|(node, _)| view.node(node).is_some_and(|node| fits(node)));
    if !fitting.is_empty() {
        return fitting;
    }
    let shows_it =
        |mount: &Mount| mount.source == subject || data_folder(mount).is_some_and(|path| is_within(&path, subject));
    others.retain(|node, _| {
        let had_it = view.tasks_of_node(node).filter(|task| task.spec.mounts().any(shows_it));
        let (own, foreign): (Vec<_>, Vec<_>) = had_it.partition(|task| users.contains(&&task.service_id));
        !own.is_empty() || !foreign.iter().any(|task| task.is_wanted())
    });
    others
}

fn sighting(view: &View, node: &NodeId, subject: &str) -> Option<Sighting> {
    report(view, node)?.found.get(subject).map(|answer| answer.sighting)
}

/// Whether all holders have the very same files.
fn are_one(holders: &Holders) -> bool {
    let mut identities = holders.values();
    let first = identities.next();
    identities.all(|identity| identity.is_some() && Some(identity) == first)
}

fn takes_tasks(view: &View, node: &NodeId) -> bool {
    is_ready(view, node) && view.node(node).is_some_and(|node| node.spec.availability == Availability::Active)
}

fn names<'a>(view: &View, nodes: impl Iterator<Item = &'a NodeId>) -> String {
    let mut names = Vec::from_iter(nodes.map(|node| match view.node(node) {
        Some(_) => node_name(view, node),
        None => format!("the removed node {node}"),
    }));
    names.sort();
    names.join(" and ")
}

/// The node on which the task's predecessor ran with the subject, also if it is removed. The only pod of a Kubernetes
/// workload may change its slot.
fn last_node<'a>(view: &'a View, task: &Task, subject: &str) -> Option<&'a NodeId> {
    let service = view.service(&task.service_id)?;
    let is_predecessor = |other: &Task| other.slot == task.slot || !has_several_slots(service.spec.mode);
    let had_it = |other: &Task| {
        mounts::folders_of(service, other).iter().any(|folder| folder.path == subject)
            || mounts::of_task(service, other).iter().any(|mount| mount.name == subject)
    };
    let earlier = view.tasks_of_service(&service.id).filter(|other| is_predecessor(other) && other.has_run());
    let last = earlier.filter(|other| had_it(other)).max_by_key(|other| other.meta.created_at)?;
    last.node_id.as_ref()
}
