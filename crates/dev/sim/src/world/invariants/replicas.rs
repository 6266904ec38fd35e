//! Invariant: within a time limit after the faults end, every service has the requested number of running tasks.
//!
//! The hosts must run exactly the containers of those tasks, and every update must have ended. A service may have fewer
//! tasks for three reasons: its restart policy lets tasks end, its network has no free address, or no suitable node has
//! its volumes.

use std::collections::BTreeSet;

use skep_model::NetworkId;
use skep_model::networking::network::Network;
use skep_model::nodes::node::NodeState;
use skep_model::services::service::{Mode, Service, UpdateState};
use skep_model::services::task::{RestartCondition, Task, TaskState};
use skep_store::View;

use super::{Holds, Invariant, Settled, addresses, homes};

pub(crate) struct Replicas;

impl Invariant for Replicas {
    fn settled(&mut self, world: &Settled) -> Holds {
        let Some((_, view)) = world.managers.first() else { return Ok(()) };
        for service in view.services() {
            exact(view, &view.effective(service))?;
        }
        let wanted: BTreeSet<_> = view
            .tasks()
            .filter(|t| t.is_wanted() && counts_as_running(view, t))
            .filter_map(|t| Some((t.node_id.clone()?, t.id.clone())))
            .collect();
        let there: BTreeSet<_> =
            world.running.iter().flat_map(|(node, ids)| ids.iter().map(|id| (node.clone(), id.clone()))).collect();
        if let Some((node, id)) = wanted.difference(&there).next() {
            let name = view.task(id).map(|t| t.name()).unwrap_or_default();
            return Err(format!("{name} is said to run on {} and does not", view.node_name(node)));
        }
        if let Some((node, id)) = there.difference(&wanted).next() {
            let name = view.task(id).map_or_else(|| id.to_string(), |t| t.name());
            return Err(format!("{name} runs on {} and should not", view.node_name(node)));
        }
        Ok(())
    }
}

/// A node stays down for good if its host has left the swarm unheard. Tasks that can run nowhere else are left there.
fn counts_as_running(view: &View, task: &Task) -> bool {
    let node = task.node_id.as_ref().and_then(|id| view.node(id));
    task.status.state == TaskState::Running && node.is_none_or(|node| node.status.state != NodeState::Down)
}

/// Returns true if the service's tasks may end for good.
fn may_end(service: &Service) -> bool {
    let policy = service.spec.task.restart.unwrap_or_default();
    policy.max_attempts > 0 || policy.condition != RestartCondition::Any
}

/// Returns the number of tasks that wait because one of their networks has no free address. It counts the actual owners
/// instead of reading the store's own list, so that an address that is never released is noticed.
pub(super) fn waiting_for_an_address(view: &View, service: &Service) -> usize {
    let (tasks, services) = (view.tasks().map(|t| &**t), view.services().map(|s| &**s));
    let (nodes, networks) = (view.nodes().map(|n| &**n), view.networks().map(|n| &**n));
    let holders = addresses::holders(tasks, services, nodes, networks);
    let held: Vec<NetworkId> = holders.map(|(network, ..)| network).collect();
    let is_full = |network: &Network| {
        // Without the network's own address, the broadcast address and the gateway.
        let all = network.allocation.as_ref().map_or(0, |a| a.subnet.hosts().count().saturating_sub(1));
        held.iter().filter(|id| **id == network.id).count() >= all
    };
    let mut networks = service.spec.networks().iter().filter_map(|n| view.find_network(&n.target).ok());
    if !networks.any(|network| is_full(network)) {
        return 0;
    }
    view.tasks_of_service(&service.id).filter(|t| t.is_wanted() && t.status.state == TaskState::New).count()
}

/// Returns the number of pending tasks with a reservation. Only the runs of automation have such tasks.
fn waiting_for_room(view: &View, service: &Service) -> usize {
    let pending = view.tasks_of_service(&service.id).filter(|t| t.is_wanted() && t.status.state == TaskState::Pending);
    pending.filter(|task| task.spec.resources.iter().any(|resources| resources.reservations.is_some())).count()
}

fn exact(view: &View, service: &Service) -> Holds {
    let name = &service.spec.name;
    let runs = |t: &Task| counts_as_running(view, t) && t.desired_state == TaskState::Running;
    let running: Vec<_> = view.tasks_of_service(&service.id).filter(|t| runs(t)).collect();
    let slots: BTreeSet<_> = running.iter().map(|t| (t.slot, t.slot.is_none().then(|| t.node_id.clone()))).collect();
    if slots.len() != running.len() {
        return Err(format!("{name} has two running tasks in one slot"));
    }
    let open = || view.nodes().filter(|node| homes::takes(node, &service.spec.task));
    let wanted = match service.spec.mode {
        Mode::Replicated { replicas } => usize::try_from(replicas).unwrap_or(usize::MAX),
        Mode::Global => open().count(),
        Mode::ReplicatedJob { .. } | Mode::GlobalJob => return Ok(()),
    };
    let can_run = open().next().is_some();
    // A paused node keeps its task of a global service, but gets no new one.
    let most = if service.spec.mode == Mode::Global { view.nodes_len() } else { wanted };
    let waiting =
        waiting_for_an_address(view, service) + homes::without_a_place(view, service) + waiting_for_room(view, service);
    let least = if may_end(service) || !can_run { 0 } else { wanted.saturating_sub(waiting) };
    if running.len() < least || running.len() > most {
        return Err(format!("{name} has {} running tasks of {wanted}", running.len()));
    }
    match service.update_status.as_ref().map(|s| s.state) {
        Some(UpdateState::Updating | UpdateState::RollbackStarted) if !may_end(service) && can_run && waiting == 0 => {
            Err(format!("an update of {name} is still under way"))
        }
        _ => Ok(()),
    }
}
