//! The services, tasks and containers on one network, with their DNS names and load balancers.
//!
//! These lists are updated incrementally when the leader sends changes. So for a new task, a host recomputes only that
//! task's service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::networking::dns::Zone;
use skep_model::networking::network::{Attachment, BRIDGE, Network, NetworkAllocation};
use skep_model::shared_map::differences;
use skep_model::worker::assignment::{AssignmentSet, EndpointRecord, Endpoints, ServiceRecord, Services};
use skep_model::worker::plan::Ring;
use skep_model::{NodeId, ServiceId, TaskId};

use super::names::{Names, Registration};
use super::ring::{self, Candidate, fnv};

/// The inputs from which a network's members are derived.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) set: &'a AssignmentSet,
    pub(super) self_node: &'a NodeId,
    pub(super) network: &'a Network,
}

#[derive(Default)]
pub(super) struct Members {
    seen: Seen,
    /// Each service's tasks, sorted by id. No list is empty.
    tasks: BTreeMap<ServiceId, Vec<(TaskId, Arc<EndpointRecord>)>>,
    names: Names,
    /// The node of each task's address.
    pub(super) nodes: BTreeMap<Ipv4Addr, NodeId>,
    pub(super) balancers: BTreeMap<Ipv4Addr, Ring<Ipv4Addr>>,
}

/// The parts of the last assignments that the members were derived from.
#[derive(Default)]
struct Seen {
    basis: Basis,
    endpoints: Endpoints,
    services: Services,
    containers: Vec<Attachment>,
}

/// If any of this changes, which is rare, all members are derived anew.
#[derive(Default, PartialEq)]
struct Basis {
    allocation: Option<NetworkAllocation>,
    /// The nodes' weights other than 1.
    weights: Vec<(NodeId, u8)>,
    canaries: Vec<TaskId>,
}

impl Source<'_> {
    fn basis(self) -> Basis {
        let weighted = self.set.nodes.iter().filter(|(_, node)| node.weight != 1);
        let shares = self.set.meters.values().filter_map(|meter| meter.canary.as_ref());
        Basis {
            allocation: self.network.allocation.clone(),
            weights: weighted.map(|(id, node)| (id.clone(), node.weight)).collect(),
            canaries: shares.flat_map(|share| &share.tasks).cloned().collect(),
        }
    }

    fn reaches(self, node: &NodeId) -> bool {
        self.network.spec.driver != BRIDGE || node == self.self_node
    }

    /// The ingress network has no names, because Docker hides it from resolvers, too.
    fn registration(self, make: impl FnOnce() -> Registration) -> Registration {
        if self.network.spec.ingress { Registration::default() } else { make() }
    }

    fn vip(self, service: &ServiceRecord) -> Option<Ipv4Addr> {
        service.virtual_ips.get(&self.network.id).copied()
    }
}

impl Members {
    pub(super) fn follow(&mut self, source: Source<'_>) {
        let Source { set, network, .. } = source;
        let basis = source.basis();
        if basis != self.seen.basis {
            let dual_stack = network.allocation.as_ref().and_then(NetworkAllocation::dual_stack);
            *self = Self { names: Names::new(dual_stack), ..Self::default() };
        }
        let containers = network.attachments.values().filter(|one| source.reaches(&one.node_id)).cloned().collect();
        let now = Seen { basis, endpoints: set.endpoints.clone(), services: set.services.clone(), containers };
        let before = std::mem::replace(&mut self.seen, now);

        let (mut left, mut came) = (Vec::new(), Vec::new());
        for ((on, id), old, new) in differences(&before.endpoints, &set.endpoints) {
            let is_member = |task: &&Arc<EndpointRecord>| *on == network.id && source.reaches(&task.node_id);
            left.extend(old.filter(is_member).map(|task| (id, task)));
            came.extend(new.filter(is_member).map(|task| (id, task)));
        }
        let mut changed = BTreeSet::from_iter(differences(&before.services, &set.services).map(|(id, ..)| id));
        changed.extend(left.iter().chain(&came).map(|(_, task)| &task.service_id));

        // Everything old goes first, since its address may have passed to something new.
        for (id, service) in changed.iter().filter_map(|id| before.services.get_key_value(*id)) {
            self.names.remove(self.registration_of(source, id, service));
            source.vip(service).iter().for_each(|vip| _ = self.balancers.remove(vip));
        }
        left.into_iter().for_each(|(id, task)| self.remove_task(source, id, task));
        came.into_iter().for_each(|(id, task)| self.add_task(source, id, task));
        for (id, service) in changed.iter().filter_map(|id| set.services.get_key_value(*id)) {
            self.names.add(self.registration_of(source, id, service));
            if let Some(vip) = source.vip(service) {
                self.balancers.insert(vip, self.ring(source, id, service, |task| Some(task.address)));
            }
        }
        if before.containers != self.seen.containers {
            let registration = |container| source.registration(|| Registration::of_container(container));
            before.containers.iter().for_each(|container| self.names.remove(registration(container)));
            self.seen.containers.iter().for_each(|container| self.names.add(registration(container)));
        }
    }

    pub(super) fn zone(&mut self, network: &Network) -> Zone {
        Zone { network_name: network.spec.name.clone(), internal: network.spec.internal, ..self.names.zone() }
    }

    pub(super) fn tasks_of(&self, service: &ServiceId) -> impl Iterator<Item = (&TaskId, &EndpointRecord)> {
        self.tasks.get(service).into_iter().flatten().map(|(id, task)| (id, &**task))
    }

    /// Balances over the service's tasks that may get new connections, and for which `backend` returns something.
    pub(super) fn ring<T: Clone>(
        &self,
        Source { set, self_node, network }: Source<'_>,
        service_id: &ServiceId,
        service: &ServiceRecord,
        backend: impl Fn(&EndpointRecord) -> Option<T>,
    ) -> Ring<T> {
        let mut serving = Vec::from_iter(self.tasks_of(service_id));
        // Visitors come by the ingress network, and get only healthy tasks.
        let takes_starting = !network.spec.ingress && !serving.iter().any(|(_, task)| task.serving);
        serving.retain(|(id, task)| {
            (task.serving || (takes_starting && task.is_becoming_healthy)) && !set.is_canary(service_id, id)
        });
        serving.sort_unstable_by_key(|(_, task)| task.address);
        let candidates = serving.into_iter().filter_map(|(id, task)| {
            let weight = set.nodes.get(&task.node_id).map_or(1, |node| node.weight);
            Some(Candidate { backend: backend(task)?, weight, key: id.as_str() })
        });
        let place = fnv(self_node.as_str().bytes().chain(service_id.as_str().bytes()));
        ring::ring(&Vec::from_iter(candidates), service.traffic.by_client, place)
    }

    fn registration_of(&self, source: Source<'_>, id: &ServiceId, service: &ServiceRecord) -> Registration {
        let tasks = Vec::from_iter(self.tasks_of(id).map(|(_, task)| task));
        source.registration(|| Registration::of_service(&service.name, source.vip(service), &tasks))
    }

    fn add_task(&mut self, source: Source<'_>, id: &TaskId, task: &Arc<EndpointRecord>) {
        self.names.add(source.registration(|| Registration::of_task(id, task)));
        self.nodes.insert(task.address, task.node_id.clone());
        let tasks = self.tasks.entry(task.service_id.clone()).or_default();
        tasks.insert(tasks.partition_point(|(other, _)| other < id), (id.clone(), task.clone()));
    }

    fn remove_task(&mut self, source: Source<'_>, id: &TaskId, task: &EndpointRecord) {
        self.names.remove(source.registration(|| Registration::of_task(id, task)));
        self.nodes.remove(&task.address);
        let Some(tasks) = self.tasks.get_mut(&task.service_id) else { return };
        if let Ok(position) = tasks.binary_search_by_key(&id, |(other, _)| other) {
            tasks.remove(position);
        }
        if tasks.is_empty() {
            self.tasks.remove(&task.service_id);
        }
    }
}
