//! Decides the order in which hosts are upgraded, and whether the swarm is well enough to restart a daemon.

use skep_model::data::backup::LOADER_LABEL;
use skep_model::monitoring::overview::Tone;
use skep_model::nodes::node::{Node, NodeState, Reachability, Role};
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use crate::services::{service_rows, word};
use crate::volumes;

/// The groups of hosts, in their order. A bad program shows first where it costs least, and the leader changes once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Turn {
    Worker,
    Follower,
    Leader,
}

impl Turn {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Follower => "follower",
            Self::Leader => "leader",
        }
    }
}

/// A worker that has left stays listed, but never returns. A manager that has left still counts for the quorum.
fn members(view: &View) -> impl Iterator<Item = &Node> {
    view.nodes().map(|node| &**node).filter(|node| !node.status.has_left() || node.role == Role::Manager)
}

pub fn order<'a>(view: &'a View, leader: Option<&NodeId>) -> Vec<(Turn, &'a Node)> {
    let mut hosts = Vec::from_iter(members(view).map(|node| match node.role {
        Role::Worker => (Turn::Worker, node),
        Role::Manager if leader == Some(&node.id) => (Turn::Leader, node),
        Role::Manager => (Turn::Follower, node),
    }));
    hosts.sort_by_key(|&(turn, node)| (turn, &node.description.hostname));
    hosts
}

pub fn node_problems(
    view: &View,
    leader: Option<&NodeId>,
    reachability: &dyn Fn(&Node) -> Reachability,
) -> Vec<String> {
    let mut problems = Vec::from_iter(leader.is_none().then(|| "the swarm has no leader".to_owned()));
    if view.cluster().is_some_and(|cluster| cluster.spec.auto_lock_managers) {
        let advice = "run `docker swarm update --autolock=false` first, or upgrade by hand";
        problems.push(format!("a manager that restarts would stay locked: {advice}"));
    }
    for node in members(view) {
        let name = &node.description.hostname;
        if node.status.state != NodeState::Ready {
            let state = word(node.status.state);
            problems.push(format!("node {name} is {state}: bring it back, or remove it with `skep node rm`"));
        } else if node.role != node.spec.role {
            problems.push(format!("node {name} is changing its role"));
        } else if node.role == Role::Manager && reachability(node) != Reachability::Reachable {
            problems.push(format!("manager {name} is unreachable"));
        }
    }
    problems
}

/// Jobs and temporary databases do not count: they start, end and fail for reasons of their own.
pub fn service_problems(view: &View, now: Timestamp) -> Vec<String> {
    let lasting = service_rows(view, now)
        .into_iter()
        .filter(|(service, _)| !service.spec.mode.is_job() && !view.is_scheduled(&service.spec))
        .filter(|(service, _)| !service.spec.labels.contains_key(LOADER_LABEL));
    let unwell =
        lasting.filter(|(_, row)| row.running < row.desired || matches!(row.health.tone, Tone::Bad | Tone::Busy));
    let services = unwell.map(|(_, row)| {
        let name = &row.name;
        let tasks = format!("{} of {} tasks", row.running, row.desired);
        format!("service {name} runs {tasks} ({}): see `skep explain {name}`", row.health.state)
    });
    let moving = volumes::rows(view, now).into_iter().filter(|volume| volume.moving.is_some());
    services.chain(moving.map(|volume| format!("volume {} is being moved", volume.name))).collect()
}
