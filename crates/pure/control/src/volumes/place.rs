//! Tells the scheduler on which nodes a task's volumes allow it to run, or why the task has to wait.

use std::collections::{BTreeMap, BTreeSet};

use skep_access::block_copies::unfit_for_copies;
use skep_model::NodeId;
use skep_model::data::volume::mounts::SCOPE_LABEL;
use skep_model::data::volume::{Home, HostVolumes, Volume, VolumeStatus};
use skep_model::nodes::node::Availability;
use skep_model::resource::Stored;
use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskState};
use skep_store::View;

use super::adopt::filled_copies;
use super::backups::is_being_restored;
use super::claims::unusable_claim;
use super::copies::Copies;
use super::markers::twins;
use super::pairs;
use super::record::{Record, report, reports};
use super::replicas::writing_replica;
use super::search::silent_nodes;
use super::uses::{Group, Uses, is_closed_to_pod, reason_to_stay_apart, volumes_of};
use crate::fit::{fits_service, fits_statically, last_node};

/// The nodes that a task's volumes allow.
pub(crate) enum Place {
    /// The task has no volume with a home.
    Anywhere,
    /// The reason why no node will do.
    Nowhere(String),
    Home {
        node: NodeId,
        /// True if the task may start there although the node is drained or does not meet its constraints: it ran
        /// there, and its data could not leave yet.
        is_excused: bool,
        /// Name of a volume that is there, for messages.
        volume: String,
        /// Its volumes that get their home with this task.
        unplaced: Vec<String>,
    },
    /// None of its volumes has a home yet.
    New {
        /// Constraints of all services that will run beside the volumes.
        constraints: Vec<String>,
        /// Nodes that have such a volume, empty. Somebody may be about to fill it. For a replicated volume, the nodes
        /// that can keep a copy.
        preferred: BTreeSet<NodeId>,
        unplaced: Vec<String>,
    },
}

/// `chosen` has the homes that this decision gave to other tasks' volumes, which the view does not show yet.
pub(crate) fn place(view: &View, task: &Task, chosen: &BTreeMap<String, NodeId>) -> Place {
    if let Some(reason) = unusable_claim(view, task) {
        return Place::Nowhere(reason);
    }
    let volumes = volumes_of(view, task);
    let Some(first) = volumes.first() else { return Place::Anywhere };
    let uses = Uses::of(view);
    let home_of = |name: &str| view.get::<Volume>(name)?.status.home.node().or(chosen.get(name)).cloned();
    let unplaced: Vec<&Stored<'_, Volume>> = volumes.iter().filter(|volume| home_of(volume.name).is_none()).collect();
    let mut reasons = volumes
        .iter()
        .filter_map(|volume| out_of_reach(view, volume).or_else(|| writing_replica(view, task, volume.name)));
    if let Some(reason) = reasons.next().or_else(|| unplaced.iter().find_map(|volume| ambiguity(view, &uses, volume))) {
        return Place::Nowhere(reason);
    }
    let unplaced: Vec<String> = unplaced.iter().map(|volume| volume.name.to_owned()).collect();
    let group = uses.group(view, first.name);
    let own: Vec<_> = volumes.iter().filter_map(|volume| Some((volume.name, home_of(volume.name)?))).collect();
    if let Some([(name, node), (other, other_node)]) = own.array_windows().find(|[a, b]| a.1 != b.1) {
        let (node, other_node) = (view.node_name(node), view.node_name(other_node));
        if let Some(reason) = reason_to_stay_apart(&group) {
            return Place::Nowhere(format!("{name} is on {node} and {other} on {other_node}, and {reason}"));
        }
        return Place::Nowhere(format!(
            "the volume {name} is on {node}, and {other} has yet to join it from {other_node}"
        ));
    }
    let of_group = || group.names.iter().find_map(|name| Some((name.as_str(), home_of(name)?)));
    if let Some((volume, node)) = own.into_iter().next().or_else(of_group) {
        let is_paused = view.node(&node).is_some_and(|node| node.spec.availability == Availability::Pause);
        // The move lasts only while such a pod waits for it.
        let waits_for_move = view.node(&node).is_some_and(|node| is_closed_to_pod(node, &task.spec));
        let could_not_leave =
            |status: &VolumeStatus| (is_leaving(status) && !waits_for_move) || (is_paused && status.failure.is_some());
        let is_excused = volumes.iter().any(|volume| could_not_leave(volume.status))
            && last_node(view, task).as_ref() == Some(&node);
        return Place::Home { node, is_excused, volume: volume.to_owned(), unplaced };
    }
    if let Some(reason) = conflict(view, &group, first.name) {
        return Place::Nowhere(reason);
    }
    let constraints = group.uses.iter().flat_map(|used| used.service.spec.task.constraints());
    let has_one = |report: &HostVolumes| unplaced.iter().any(|name| report.volumes.contains_key(name));
    let is_replicated = volumes
        .iter()
        .any(|volume| pairs::asked(&uses, volume.name).after(volume.status.replication.requested).is_some());
    let is_preferred = |node: &NodeId, report: &HostVolumes| {
        if is_replicated { unfit_for_copies(view, node).is_none() } else { has_one(report) }
    };
    Place::New {
        constraints: constraints.cloned().collect(),
        preferred: reports(view)
            .filter(|(node, report)| is_preferred(node, report))
            .map(|(node, _)| node.clone())
            .collect(),
        unplaced,
    }
}

/// The reason why no task can start on a volume now, wherever it is.
fn out_of_reach(view: &View, volume: &Stored<'_, Volume>) -> Option<String> {
    let (name, home) = (volume.name, volume.status.home.node());
    if home.is_none_or(|home| view.is_node_lost(home)) && is_being_restored(view, name) {
        return Some(format!("the volume {name} is being restored from a backup"));
    }
    let home = home?;
    if let Some(reason) = pairs::reason_to_wait(view, volume) {
        return Some(reason);
    }
    if view.is_node_lost(home) {
        let other_way = match (twins(view, &Record::of(volume)).first(), &volume.status.standby) {
            (Some(twin), _) => format!(
                "take the copy on {}, which may be an older clone, with `skep volume promote {name} {twin}`",
                view.node_name(twin)
            ),
            (None, Some(standby)) => {
                format!("take the standby on {} with `skep volume promote {name}`", view.node_name(&standby.node))
            }
            (None, None) => format!("see `skep volume history {name}` for copies and backups"),
        };
        return Some(match view.node(home).map(|node| &node.description.hostname) {
            Some(host) => {
                format!("the volume {name} is on {host}, which is down; bring that host back, or {other_way}")
            }
            None => format!("the volume {name} is on a node which was removed; {other_way}, or join that host again"),
        });
    }
    let moving = volume.status.moving.as_ref().filter(|moving| moving.is_finishing())?;
    Some(format!("the rest of the volume {name} is being moved to {}", view.node_name(&moving.to)))
}

/// The reason why a volume gets no home, although nodes have files under its name.
fn ambiguity(view: &View, uses: &Uses, volume: &Stored<'_, Volume>) -> Option<String> {
    if volume.status.home != Home::Unused {
        return None;
    }
    let name = volume.name;
    if let Some(reason) = pairs::unknown_copy(view, &Record::of(volume)) {
        return Some(reason);
    }
    let nodes = match &filled_copies(view, uses, name)[..] {
        [node] if view.is_node_lost(node) => {
            return Some(format!(
                "the data of the volume {name} is on {}, which is down; bring it back",
                view.node_name(node)
            ));
        }
        [] | [_] => return None,
        several => Vec::from_iter(several.iter().map(|node| view.node_name(node))).join(", "),
    };
    Some(format!(
        "several nodes have data in a volume {name}: {nodes}; choose one with `skep volume promote {name} NODE`, or \
         keep a copy on each node with the label {SCOPE_LABEL}=node"
    ))
}

/// The reason why a group's services cannot run together, although each of them has a node.
fn conflict(view: &View, group: &Group<'_>, name: &str) -> Option<String> {
    let fits = group.fits();
    let has_a_node = |service: &&Service| {
        let fits = fits_service(&service.spec);
        view.nodes().any(|node| fits(node))
    };
    if view.nodes().any(|node| fits(node)) || !group.services().iter().all(has_a_node) {
        return None;
    }
    let services: BTreeSet<&str> = group.uses.iter().map(|used| used.service.spec.name.as_str()).collect();
    Some(format!(
        "{} share the volume {name}, and no node meets the constraints of all; give each its own volume, or keep a \
         copy on each node with the label {SCOPE_LABEL}=node",
        Vec::from_iter(services).join(" and ")
    ))
}

/// Whether a volume is on its way from a home that cannot keep it: it is being copied, or that will be tried again.
fn is_leaving(status: &VolumeStatus) -> bool {
    match &status.moving {
        Some(moving) => !moving.is_finishing(),
        None => status.failure.as_ref().is_some_and(|failure| failure.retry_at.is_some()),
    }
}

/// Whether a task goes on running on a node that is drained or no longer meets its constraints, until its data can
/// follow it.
pub(crate) fn stays_for_its_move(view: &View, task: &Task) -> bool {
    let is_leaving_from_here =
        |volume: &Stored<'_, Volume>| is_leaving(volume.status) && volume.status.home.node() == task.node_id.as_ref();
    task.is_live() && volumes_of(view, task).iter().any(is_leaving_from_here)
}

/// Whether an update leaves a task alone for now, because the new template can start only after the data has moved.
pub(crate) fn holds_update(view: &View, service: &Service, task: &Task) -> bool {
    let node = task.node_id.as_ref().and_then(|node| view.node(node));
    stays_for_its_move(view, task) && node.is_some_and(|node| !fits_service(&service.spec)(node))
}

/// Whether a task's data has left its node, as after a restore or the promotion of a standby.
pub(crate) fn has_home_elsewhere(view: &View, task: &Task) -> bool {
    !has_home_on_its_node(view, task) && volumes_of(view, task).iter().any(|volume| volume.status.home.node().is_some())
}

/// Whether a task's node is the home of one of its volumes, so that no other node can replace it.
pub(crate) fn has_home_on_its_node(view: &View, task: &Task) -> bool {
    let volumes = volumes_of(view, task);
    volumes.iter().any(|volume| task.node_id.is_some() && volume.status.home.node() == task.node_id.as_ref())
}

/// The reason why a task waits for its data, and what to do. `None` if its data does not keep it from running.
pub fn obstacle(view: &View, task: &Task) -> Option<String> {
    let volumes = volumes_of(view, task);
    let mut reasons =
        volumes.iter().filter_map(|volume| out_of_reach(view, volume).or_else(|| not_on_disk(view, volume)));
    if let Some(reason) = reasons.next() {
        return Some(reason);
    }
    if task.status.state >= TaskState::Assigned {
        return super::notes::other_writer(view, task);
    }
    let silent = silent_nodes(view, task);
    if !silent.is_empty() {
        return Some(format!("the nodes are asked who has it, and no answer has come from {}", silent.join(", ")));
    }
    let copies = Copies::of(view, task);
    match place(view, task, &BTreeMap::new()) {
        Place::Nowhere(reason) => Some(reason),
        Place::Home { node, is_excused: false, volume, .. } => {
            unfit_home(view, task, &node, &volume).or_else(|| copies.obstacle(view, task, Some(&node)))
        }
        Place::Home { .. } => None,
        Place::New { .. } | Place::Anywhere => copies.obstacle(view, task, None),
    }
}

/// The reason why the home's report does not show the data.
fn not_on_disk(view: &View, volume: &Stored<'_, Volume>) -> Option<String> {
    let Home::Node { node, epoch, origin } = &volume.status.home else { return None };
    let (name, home) = (volume.name, view.node_name(node));
    let report = report(view, node).filter(|report| !report.has(name, &volume.spec.marker(*epoch)))?;
    match (report.problems.get(name), origin) {
        (Some(problem), _) => Some(format!("{home} cannot prepare the volume {name}: {problem:.1000}")),
        (None, Some(_)) => None,
        (None, None) => Some(format!(
            "the data of the volume {name} is missing on {home}, its home; bring its folder back, or start empty with \
             `skep volume forget {name}`"
        )),
    }
}

/// The reason why a task cannot start on its volume's home, if that is the node's state or a constraint.
fn unfit_home(view: &View, task: &Task, home: &NodeId, name: &str) -> Option<String> {
    let node = view.node(home)?;
    let home = &node.description.hostname;
    let status = view.get::<Volume>(name)?.status;
    let fits_present_template =
        view.service(&task.service_id).is_some_and(|service| fits_statically(&service.spec.task)(node));
    let state = match node.spec.availability {
        Availability::Drain => "is drained",
        _ if !fits_statically(&task.spec)(node) && fits_present_template => {
            return Some(format!(
                "the volume {name} is on {home}, which this task's earlier constraints exclude; if the service's \
                 update is paused, update it again"
            ));
        }
        _ if !fits_statically(&task.spec)(node) => "does not meet the service's constraints",
        _ if is_closed_to_pod(node, &task.spec) => "is cordoned or tainted",
        Availability::Pause => return Some(format!("the volume {name} is on {home}, which is paused; make it active")),
        Availability::Active => return None,
    };
    let outlook = match (&status.moving, &status.failure) {
        (Some(moving), _) => format!("it is being moved to {}", view.node_name(&moving.to)),
        (None, Some(failure)) if failure.retry_at.is_some() => format!("its move failed: {}", failure.reason),
        (None, _) => {
            let uses = Uses::of(view);
            let group = uses.group(view, name);
            let mut volumes = group.names.iter().filter_map(|name| view.get::<Volume>(name));
            let tie = volumes.find_map(|volume| Record::of(&volume).tie_to_host());
            let cause = tie.or_else(|| conflict(view, &group, name)).or_else(|| Copies::of(view, task).reason());
            cause.unwrap_or_else(|| "no other node can take it".to_owned())
        }
    };
    Some(format!("the volume {name} is on {home}, which {state}; {outlook}"))
}
