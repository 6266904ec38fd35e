//! Tracks each node's free resources and number of tasks while the scheduler places tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use skep_model::data::volume::claims::VolumeClaim;
use skep_model::kubernetes::scheduling::NodeChoice;
use skep_model::nodes::generic::{GenericResource, GenericStock};
use skep_model::nodes::node::{Availability, Node, NodeState};
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, ServiceId, TaskId, Timestamp};
use skep_store::{FailureRecord, TasksVersion, View};

use super::relations::Relations;
use super::requirements::{HostPort, Requirements, host_ports};
use super::topology::{Resident, Residents, Survey};

/// A node with this many failures of one service within the window is chosen last (swarmkit's `maxFailures`).
const MAX_FAILURES: usize = 5;
const FAILURE_WINDOW: Duration = Duration::from_secs(5 * 60);

/// A node, with what its tasks leave free.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) node: Arc<Node>,
    /// Whether it takes new tasks.
    pub(crate) open: bool,
    pub(crate) is_nearly_full: bool,
    pub(crate) free_nano_cpus: i64,
    pub(crate) free_memory_bytes: i64,
    pub(crate) generic: GenericStock,
    pub(crate) host_ports: BTreeSet<HostPort>,
    /// Number of tasks of all services, without those that are stopping.
    pub(crate) total: u32,
    /// The service of each live task that is in [`Relations`].
    pub(crate) tenants: Vec<ServiceId>,
}

impl Load {
    /// The load of a node without tasks.
    pub(crate) fn empty(node: &Arc<Node>) -> Self {
        let description = &node.description;
        Self {
            open: node.status.state == NodeState::Ready && node.spec.availability == Availability::Active,
            is_nearly_full: skep_model::nodes::disk::is_nearly_full(node),
            free_nano_cpus: description.nano_cpus,
            free_memory_bytes: description.memory_bytes,
            generic: GenericStock::of(&[description.generic.as_slice(), node.extended_resources()].concat()),
            node: node.clone(),
            host_ports: BTreeSet::new(),
            total: 0,
            tenants: Vec::new(),
        }
    }

    /// Whether a task has this port on the same address, or one of the two is on all addresses.
    pub(crate) fn has_taken(&self, (protocol, port, address): HostPort) -> bool {
        let from_port = self.host_ports.range((protocol, port, None)..);
        let mut addresses = from_port.take_while(|taken| (taken.0, taken.1) == (protocol, port)).map(|taken| taken.2);
        addresses.any(|taken| taken.is_none() || address.is_none() || taken == address)
    }

    /// Takes the resources and ports of a task that is being placed. Returns the generic resources that it gets.
    pub(crate) fn reserve(&mut self, requirements: &Requirements) -> Vec<GenericResource> {
        self.free_nano_cpus -= requirements.reserved.nano_cpus;
        self.free_memory_bytes -= requirements.reserved.memory_bytes;
        // A task that waits for evictions takes more than is free, so that no other task gets it.
        let given = self.generic.choose(&requirements.generic).unwrap_or_else(|| requirements.generic.clone());
        self.generic.take(&given);
        self.host_ports.extend(requirements.host_ports.iter().copied());
        self.tenants.extend(requirements.relation.iter().map(|relation| relation.service.clone()));
        given
    }

    /// Adds a task. One that is stopping still occupies its resources, but does not count in `total`.
    pub(crate) fn add(&mut self, task: &Task) {
        if task.status.state.is_terminal() {
            return;
        }
        let reserved = task.spec.reserved();
        self.free_nano_cpus -= reserved.nano_cpus;
        self.free_memory_bytes -= reserved.memory_bytes;
        self.generic.take(&task.generic);
        self.host_ports.extend(host_ports(&task.ports));
        self.total += u32::from(task.is_wanted());
    }
}

/// What the stored tasks of one node add up to.
struct Occupancy {
    tasks: TasksVersion,
    /// Without its tenants, which depend on other services.
    load: Load,
    /// The Kubernetes pods that others must be placed with regard to.
    pods: Vec<Arc<Task>>,
}

impl Occupancy {
    /// For all nodes, sorted by id. Only the nodes that differ from `earlier` are counted again.
    fn of_all(view: &View, earlier: Option<&Vec<Arc<Self>>>) -> Vec<Arc<Self>> {
        let unchanged = |node: &Arc<Node>| {
            let kept = &earlier?[earlier?.binary_search_by(|kept| kept.load.node.id.cmp(&node.id)).ok()?];
            (Arc::ptr_eq(&kept.load.node, node) && kept.tasks.is_same(&view.tasks_version(&node.id))).then_some(kept)
        };
        view.nodes().map(|node| unchanged(node).cloned().unwrap_or_else(|| Arc::new(Self::of(view, node)))).collect()
    }

    fn of(view: &View, node: &Arc<Node>) -> Self {
        let (mut load, mut pods) = (Load::empty(node), Vec::new());
        for task in view.tasks_of_node(&node.id).filter(|task| is_placed(task)) {
            load.add(task);
            let is_given_up = !task.is_wanted() && node.status.state == NodeState::Down;
            if task.identity().is_some() && !task.status.state.is_terminal() && !is_given_up {
                pods.push(task.clone());
            }
        }
        Self { tasks: view.tasks_version(&node.id), load, pods }
    }
}

/// A task that is not assigned yet counts once it is placed, even if its node is known.
fn is_placed(task: &Task) -> bool {
    task.status.state >= TaskState::Assigned
}

pub(crate) struct NodeLoads {
    /// Sorted by node id.
    loads: Vec<Load>,
    /// All nodes by number of tasks, then by position in `loads`.
    order: BTreeSet<(u32, usize)>,
    /// For each service to place: the position of the node of each live task.
    own: BTreeMap<ServiceId, Vec<usize>>,
    /// Tasks that this decision stops to make room. Their resources are free only once they have ended.
    pub(super) evicted: BTreeSet<TaskId>,
    residents: Residents,
    has_taints: bool,
}

/// Placement of one service. Both vectors have the positions of `NodeLoads::loads`.
pub(crate) struct ServicePlacement {
    /// Number of the service's tasks on each node.
    pub(crate) own: Vec<u32>,
    /// Nodes on which the current template failed too often recently.
    pub(crate) failing: Vec<bool>,
}

impl NodeLoads {
    /// Collects the load of all nodes, to place tasks of `services`.
    pub(crate) fn new<'a>(view: &View, services: impl Iterator<Item = &'a ServiceId>) -> Self {
        let occupancies = view.revised(Occupancy::of_all);
        let mut loads = Vec::from_iter(occupancies.iter().map(|occupancy| occupancy.load.clone()));
        let mut residents = Residents::default();
        for (position, occupancy) in occupancies.iter().enumerate() {
            for pod in &occupancy.pods {
                residents.add(position, Resident::Stored(pod.clone(), OnceLock::new()));
            }
        }
        let positions = |service: &ServiceId| -> Vec<usize> {
            let placed = view.tasks_of_service(service).filter(|task| task.is_live() && is_placed(task));
            let nodes = placed.filter_map(|task| task.node_id.as_ref());
            nodes.filter_map(|id| occupancies.binary_search_by(|kept| kept.load.node.id.cmp(id)).ok()).collect()
        };
        for service in Relations::of(view).services() {
            positions(service).into_iter().for_each(|node| loads[node].tenants.push(service.clone()));
        }
        let own = services.map(|service| (service.clone(), positions(service))).collect();
        Self {
            order: loads.iter().enumerate().map(|(node, load)| (load.total, node)).collect(),
            loads,
            own,
            evicted: BTreeSet::new(),
            residents,
            has_taints: view.nodes().any(|node| !node.taints().is_empty()),
        }
    }

    /// Adds to a template's requirements what the other pods and its claims mean for one task. Returns `None` if they
    /// mean nothing.
    pub(crate) fn among_pods(&self, view: &View, requirements: &Requirements, task: &Task) -> Option<Requirements> {
        requirements.pod.as_ref()?;
        let claims = task.spec.claimed_volumes(task.slot).filter_map(|name| view.get::<VolumeClaim>(&name));
        let reaches = Vec::from_iter(claims.map(|claim| &claim.spec.nodes).filter(|nodes| !nodes.0.is_empty()));
        if reaches.is_empty() && !self.needs_survey(requirements) {
            return None;
        }
        let mut own = requirements.clone();
        Arc::make_mut(own.pod.as_mut()?).labels = view.pod_labels(task);
        Some(self.surveyed(view, own, &reaches, &[(&task.service_id, task.slot)], true))
    }

    /// The same for a task that starts once the tasks of these slots have ended.
    pub(super) fn in_place_of(
        &self,
        view: &View,
        requirements: Requirements,
        slots: &[(&ServiceId, Option<u64>)],
    ) -> Requirements {
        if self.needs_survey(&requirements) {
            self.surveyed(view, requirements, &[], slots, false)
        } else {
            requirements
        }
    }

    fn needs_survey(&self, requirements: &Requirements) -> bool {
        let Some(rules) = requirements.pod.as_ref().map(|pod| &pod.rules) else { return false };
        let is_plain = rules.preferred_nodes.is_empty() && rules.affinities.is_empty() && rules.spreads.is_empty();
        !is_plain || self.has_taints || self.residents.has_repelling()
    }

    fn surveyed(
        &self,
        view: &View,
        requirements: Requirements,
        reaches: &[&NodeChoice],
        leaving: &[(&ServiceId, Option<u64>)],
        may_overlap: bool,
    ) -> Requirements {
        let verdicts = requirements.pod.as_deref().map(|pod| {
            let nodes = self.loads.iter().map(|load| &*load.node).collect();
            Box::new(Survey { view, nodes, residents: &self.residents, pod, leaving, may_overlap }.verdicts(reaches))
        });
        Requirements { verdicts, ..requirements }
    }

    pub(crate) fn position(&self, node: &NodeId) -> Option<usize> {
        self.loads.binary_search_by(|load| load.node.id.cmp(node)).ok()
    }

    pub(crate) fn loads(&self) -> &[Load] {
        &self.loads
    }

    pub(crate) fn order(&self) -> &BTreeSet<(u32, usize)> {
        &self.order
    }

    pub(crate) fn placement(&self, service: &ServiceId) -> ServicePlacement {
        let mut own = vec![0; self.loads.len()];
        self.own.get(service).into_iter().flatten().for_each(|node| own[*node] += 1);
        ServicePlacement { own, failing: vec![false; self.loads.len()] }
    }

    /// Adds a task to a node. Returns the generic resources that it gets.
    pub(crate) fn place(
        &mut self,
        node: usize,
        placement: &mut ServicePlacement,
        requirements: &Requirements,
    ) -> Vec<GenericResource> {
        let load = &mut self.loads[node];
        let given = load.reserve(requirements);
        self.order.remove(&(load.total, node));
        load.total += 1;
        self.order.insert((load.total, node));
        placement.own[node] += 1;
        if let Some(pod) = &requirements.pod {
            self.residents.add(node, Resident::New(pod.clone()));
        }
        given
    }
}

impl ServicePlacement {
    /// Prepares for another template of the service.
    pub(crate) fn mark_failing(
        &mut self,
        nodes: &NodeLoads,
        failed: Option<&FailureRecord>,
        spec_version: u64,
        now: Timestamp,
    ) {
        self.failing.fill(false);
        let mut failures: BTreeMap<&NodeId, usize> = BTreeMap::new();
        for (node, at) in failed.iter().filter(|r| r.spec_version == spec_version).flat_map(|r| &r.recent) {
            if now.since(at.believed(now)) <= FAILURE_WINDOW {
                *failures.entry(node).or_default() += 1;
            }
        }
        for (node, _) in failures.into_iter().filter(|(_, count)| *count >= MAX_FAILURES) {
            if let Some(node) = nodes.position(node) {
                self.failing[node] = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::World;

    #[test]
    fn only_the_node_whose_tasks_have_changed_is_counted_again() {
        let mut world = World::new(3);
        world.create("web", |spec| spec.mode = skep_model::services::service::Mode::Global);
        world.settle();
        let before = world.view().revised(Occupancy::of_all);
        world.create("one-more", |_| {});
        world.settle();
        let after = world.view().revised(Occupancy::of_all);
        let compared = before.iter().zip(after.iter()).map(|(old, new)| (Arc::ptr_eq(old, new), new.load.total));
        let mut compared = Vec::from_iter(compared);
        compared.sort_unstable();
        assert_eq!(compared, [(false, 2), (true, 1), (true, 1)]);
    }
}
