//! The service discovery records that the leader sends to nodes: the endpoints and services on each network.
//!
//! The records are updated incrementally, so that a new task costs the same among thousands of services as among a few.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::networking::traffic::Traffic;
use skep_model::nodes::node::NodeState;
use skep_model::routing::proxy::EAST_WEST_LABEL;
use skep_model::services::service::{Mode, PublishMode, Service};
use skep_model::services::task::Task;
use skep_model::services::template::{Context, NodeFacts, expand};
use skep_model::shared_map::{self, differences, union};
use skep_model::worker::assignment::{AssignmentSet, EndpointRecord, Endpoints, ServiceRecord, Services};
use skep_model::{NetworkId, STACK_LABEL};
use skep_store::{Checkpoint, View};

#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    seen: Checkpoint,
    networks: BTreeMap<NetworkId, OfNetwork>,
    /// Services with a port on the mesh, of which all nodes are told.
    published: Services,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct OfNetwork {
    /// Those of the tasks that have not ended, on any node.
    endpoints: Endpoints,
    services: Services,
}

impl Records {
    pub(super) fn of(view: &View) -> Self {
        let mut records = Self::default();
        records.catch_up(view);
        records
    }

    pub(super) fn follow(&mut self, view: &View) {
        self.catch_up(view);
        if cfg!(debug_assertions) {
            let anew = Self::of(view);
            assert_eq!((&self.networks, &self.published), (&anew.networks, &anew.published));
        }
    }

    /// Adds the endpoints and services of the set's networks, and the published services.
    pub(super) fn add(&self, set: &mut AssignmentSet) {
        let networks = || set.networks.keys().filter_map(|id| self.networks.get(id));
        set.endpoints = union(networks().map(|network| &network.endpoints));
        set.services = union(networks().map(|network| &network.services).chain([&self.published]));
    }

    fn catch_up(&mut self, view: &View) {
        let now = view.checkpoint();
        let before = std::mem::replace(&mut self.seen, now.clone());
        if !self.networks.keys().eq(view.networks().map(|network| &network.id)) {
            self.networks.retain(|id, _| view.network(id).is_some());
            view.networks().for_each(|network| _ = self.networks.entry(network.id.clone()).or_default());
            // A service may name a network that has just been made.
            view.services().for_each(|service| self.put_service(view, service));
        }
        for (id, old, new) in differences(&before.services, &now.services) {
            if old.is_some() {
                let lists = self.networks.values_mut().map(|network| &mut network.services);
                lists.chain([&mut self.published]).for_each(|services| shared_map::set(services, id.clone(), None));
            }
            new.into_iter().for_each(|service| self.put_service(view, service));
        }
        for (_, old, new) in differences(&before.tasks, &now.tasks) {
            old.into_iter().chain(new).for_each(|task| self.refresh_endpoints(view, task));
        }
        if !before.tasks.is_empty() {
            let nodes = differences(&before.nodes, &now.nodes).map(|(id, ..)| id);
            nodes.flat_map(|id| view.tasks_of_node(id)).for_each(|task| self.refresh_endpoints(view, task));
        }
    }

    fn put_service(&mut self, view: &View, service: &Service) {
        let record = Arc::new(service_record(service));
        let put = |services: &mut Services| shared_map::set(services, service.id.clone(), Some(record.clone()));
        let targets = service.spec.networks().iter().filter_map(|named| view.find_network(&named.target).ok());
        for id in BTreeSet::from_iter(targets.map(|network| &network.id).chain(record.virtual_ips.keys())) {
            self.networks.get_mut(id).into_iter().for_each(|network| put(&mut network.services));
        }
        if record.ports.iter().any(|port| port.mode == PublishMode::Ingress) {
            put(&mut self.published);
        }
    }

    /// `version` is a present or a former state of the task, and names the networks to look at.
    fn refresh_endpoints(&mut self, view: &View, version: &Task) {
        for id in version.networks.iter().map(|given| &given.network_id).chain(version.status.addresses.keys()) {
            let Some(network) = self.networks.get_mut(id) else { continue };
            let record = view.task(&version.id).and_then(|task| endpoint(view, task, id));
            shared_map::set(&mut network.endpoints, (id.clone(), version.id.clone()), record.map(Arc::new));
        }
    }
}

fn service_record(service: &Service) -> ServiceRecord {
    let endpoint = service.endpoint.as_ref();
    ServiceRecord {
        name: service.spec.name.clone(),
        virtual_ips: endpoint
            .iter()
            .flat_map(|e| &e.virtual_ips)
            .map(|vip| (vip.network_id.clone(), vip.ip()))
            .collect(),
        ports: endpoint.map(|e| e.ports.clone()).unwrap_or_default(),
        traffic: traffic(service),
    }
}

/// Traffic options from the service's labels. Services of the same stack may be named as in the stack's file.
pub(super) fn traffic(service: &Service) -> Traffic {
    let mut traffic = Traffic::of(&service.spec.labels);
    // Only proxies connect to such a service. Hosts of the first release have none, and so let nobody in.
    if service.spec.labels.contains_key(EAST_WEST_LABEL) {
        traffic.allow_from = Some(BTreeSet::new());
    }
    if let (Some(names), Some(stack)) = (&mut traffic.allow_from, service.spec.labels.get(STACK_LABEL)) {
        let full: Vec<String> = names.iter().map(|name| format!("{stack}_{name}")).collect();
        names.extend(full);
    }
    traffic
}

/// On a network that each host creates for itself, it is the address that the host has reported.
fn address(view: &View, task: &Task, network: &NetworkId) -> Option<Ipv4Addr> {
    if view.network(network)?.spec.is_node_local() {
        return task.status.addresses.get(network).copied();
    }
    task.networks.iter().filter(|given| given.network_id == *network).map(|given| given.address.addr()).max()
}

fn endpoint(view: &View, task: &Task, network: &NetworkId) -> Option<EndpointRecord> {
    let node_id = task.node_id.clone().filter(|_| !task.status.state.is_terminal())?;
    let given = task.networks.iter().find(|n| n.network_id == *network).map(|n| &n.aliases);
    let asked = || task.spec.networks.iter().find(|n| n.target == network.as_str()).map(|n| &n.aliases);
    Some(EndpointRecord {
        service_id: task.service_id.clone(),
        address: address(view, task, network)?,
        task_name: task.name(),
        hostname: hostname(view, task).unwrap_or_default(),
        aliases: given.or_else(asked).cloned().unwrap_or_default(),
        serving: is_serving(view, task),
        is_becoming_healthy: task.is_becoming_healthy() && !view.is_down(&node_id),
        release: task.spec_version,
        is_abandoned: !task.is_wanted() && view.is_lost(task),
        node_id,
    })
}

/// Whether the task's hostname is a DNS name. It is one before the task is healthy, because the members of a cluster
/// must find each other to become healthy. It passes to the replacement when the task is asked to stop.
pub(super) fn has_hostname(task: &Task) -> bool {
    task.is_live() && !task.spec.container.hostname.is_empty() && task.identity().is_none()
}

fn hostname(view: &View, task: &Task) -> Option<String> {
    let node = view.node(task.node_id.as_ref().filter(|_| has_hostname(task))?)?;
    let host = &node.description;
    let facts = NodeFacts {
        node_id: node.id.clone(),
        hostname: host.hostname.clone(),
        os: host.os.clone(),
        architecture: host.architecture.clone(),
    };
    expand(&task.spec.container.hostname, &Context::of(task, &facts)).ok()
}

/// Whether a task may receive new connections: it runs (with a health check that means it is healthy), it should not
/// stop, and its host is not down.
fn is_serving(view: &View, task: &Task) -> bool {
    (task.can_serve() || stands_in(view, task))
        && task.is_wanted()
        && task.node_id.as_ref().and_then(|id| view.node(id)).is_some_and(|n| n.status.state != NodeState::Down)
}

/// Whether a site's only task gets visitors before it is healthy, because its predecessor was ended as unhealthy. A
/// maintenance page fails many health checks, and the admin must get in to turn it off.
fn stands_in(view: &View, task: &Task) -> bool {
    let is_only = |service: &&Arc<Service>| service.spec.mode == (Mode::Replicated { replicas: 1 });
    if !task.is_becoming_healthy() || task.is_on_probation || view.service(&task.service_id).filter(is_only).is_none() {
        return false;
    }
    let is_unhealthy = |other: &Task| other.status.error.contains(skep_model::services::task_error::UNHEALTHY);
    let earlier = || view.tasks_of_service(&task.service_id).filter(|other| other.id != task.id && other.has_run());
    let judged = earlier().filter(|other| other.ran_since.is_some() || is_unhealthy(other));
    !earlier().any(|other| view.is_up(other))
        && judged
            .max_by_key(|other| other.meta.created_at)
            .is_some_and(|last| last.spec_version == task.spec_version && is_unhealthy(last))
}
