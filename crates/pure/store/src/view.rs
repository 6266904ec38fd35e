//! `View`, an immutable snapshot of the swarm's state with all objects and indexes. All readers query the state through
//! it. Cloning a view copies only a few pointers.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use skep_model::containers::secret::{Blob, Config, Secret};
use skep_model::networking::network::{INGRESS_NETWORK_NAME, Network};
use skep_model::nodes::cluster::{Cluster, LimitedToken};
use skep_model::nodes::node::Node;
use skep_model::resource::{Resource, ResourceKey};
use skep_model::services::service::Service;
use skep_model::services::task::{Resources, Task};
use skep_model::{ConfigId, JoinTokenId, NetworkId, NodeId, SecretId, ServiceId, TaskId, Timestamp};

use crate::address::Addresses;
use crate::derived::{Derived, Latest};
use crate::format::{Format, Needs};
use crate::hidden_secrets;
use crate::requests::Requests;
use crate::resource_index::ResourceIndex;
use crate::restart::{FailureRecord, RestartKey, RestartRecord, SlotKey};

/// The replicated state at one index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    pub(crate) index: u64,
    /// Newest format that was ever written. A manager that cannot read it cannot follow the log.
    pub(crate) format: Format,
    /// Newest format of anything written that workers must read, too.
    pub(crate) worker_format: Format,
    /// Whether `Change::Migrate` was applied.
    pub(crate) converted: bool,
    /// Highest term of a leader whose guarded batch was applied.
    pub(crate) term: u64,
    /// Highest raft id that a manager ever had.
    pub(crate) highest_raft_id: u64,
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) nodes: OrdMap<NodeId, Arc<Node>>,
    pub(crate) services: OrdMap<ServiceId, Arc<Service>>,
    pub(crate) tasks: Tasks,
    pub(crate) networks: OrdMap<NetworkId, Arc<Network>>,
    pub(crate) secrets: Blobs<SecretId>,
    pub(crate) configs: Blobs<ConfigId>,
    /// Before the conversion, those that have an old form are derived from it.
    pub(crate) resources: OrdMap<ResourceKey, Arc<Resource>>,
    pub(crate) restarts: OrdMap<RestartKey, RestartRecord>,
    pub(crate) failures: OrdMap<ServiceId, FailureRecord>,
    pub(crate) revoked: OrdMap<NodeId, Timestamp>,
    pub(crate) join_tokens: OrdMap<JoinTokenId, LimitedToken>,
    pub(crate) requests: Requests,

    // Indexes, derived from the tables above and rebuilt when a snapshot is read.
    pub(crate) service_names: OrdMap<String, ServiceId>,
    pub(crate) network_names: OrdMap<String, NetworkId>,
    /// The secrets that hold each resource in state format 1.
    pub(crate) hidden_secrets: OrdMap<ResourceKey, OrdSet<SecretId>>,
    pub(crate) hostnames: OrdSet<(String, NodeId)>,
    pub(crate) down_nodes: OrdSet<NodeId>,
    pub(crate) by_service: OrdMap<ServiceId, Tasks>,
    pub(crate) by_node: OrdMap<NodeId, Tasks>,
    pub(crate) waiting: Tasks,
    pub(crate) resource_index: ResourceIndex,
    /// The owners are derived. The cursors are state of their own, and in the snapshot.
    pub(crate) addresses: OrdMap<NetworkId, Addresses>,

    pub(crate) derived: Derived,
    /// Holds values of [`Latest`], and stays when the state changes.
    pub(crate) latest: Derived,
}

/// Indexes hold the tasks themselves: looking each one up in a large table would be most of a decision.
pub(crate) type Tasks = OrdMap<TaskId, Arc<Task>>;

/// See [`View::tasks_version`].
pub struct TasksVersion(Option<Tasks>);

impl TasksVersion {
    /// True only if the tasks are equal. Equal tasks that two stores have made separately do not count.
    pub fn is_same(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(own), Some(other)) => own.ptr_eq(other),
            (own, other) => own.is_none() && other.is_none(),
        }
    }
}

/// Blobs by id, and their ids by name.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Blobs<Id: Ord> {
    pub(crate) by_id: OrdMap<Id, Arc<Blob<Id>>>,
    pub(crate) names: OrdMap<String, Id>,
}

impl<Id: Ord> Default for Blobs<Id> {
    fn default() -> Self {
        Self { by_id: OrdMap::new(), names: OrdMap::new() }
    }
}

impl<Id: Ord> Blobs<Id> {
    pub(crate) fn get(&self, id: &Id) -> Option<&Arc<Blob<Id>>> {
        self.by_id.get(id)
    }
}

/// Why a reference names no single object, in moby's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    #[error("{kind} {reference} not found")]
    NotFound { kind: &'static str, reference: String },
    #[error("{kind} {reference} is ambiguous ({matches} matches found)")]
    Ambiguous { kind: &'static str, reference: String, matches: usize },
}

/// Folds a name for comparison. Case does not matter, as in swarmkit's memdb.
pub(crate) fn folded(name: &str) -> String {
    name.to_lowercase()
}

fn by_reference<'a, K, T>(
    kind: &'static str,
    reference: &str,
    table: &'a OrdMap<K, Arc<T>>,
    named: Vec<K>,
    text: fn(&K) -> &str,
) -> Result<&'a Arc<T>, LookupError>
where
    K: Ord + Clone + std::str::FromStr,
{
    let exact = reference.parse().ok().and_then(|id: K| table.get(&id));
    if let Some(found) = exact {
        return Ok(found);
    }
    let not_found = || LookupError::NotFound { kind, reference: reference.to_owned() };
    let mut candidates = named;
    if candidates.is_empty() {
        let from: K = reference.parse().map_err(|_| not_found())?;
        candidates =
            table.range(from..).map(|(id, _)| id.clone()).take_while(|id| text(id).starts_with(reference)).collect();
    }
    match candidates.as_slice() {
        [] => Err(not_found()),
        [id] => table.get(id).ok_or_else(not_found),
        many => Err(LookupError::Ambiguous { kind, reference: reference.to_owned(), matches: many.len() }),
    }
}

impl View {
    /// Log index of the last batch that took effect.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The newest state format in use.
    pub fn format(&self) -> Format {
        self.format
    }

    /// The formats that hosts must read to take part in the swarm.
    pub fn needs(&self) -> Needs {
        Needs { managers: self.format, workers: self.worker_format }
    }

    /// Whether the swarm has left the old forms of state format 1: see [`crate::Change::Migrate`].
    pub fn is_converted(&self) -> bool {
        self.converted
    }

    /// Returns `compute(self)`, and remembers it for the clones of this view. The type `T` identifies the computation.
    pub fn derived<T: std::any::Any + Send + Sync>(&self, compute: fn(&Self) -> T) -> Arc<T> {
        self.derived.get_or_compute(|| compute(self))
    }

    /// Like [`Self::derived`], but `compute` also gets its result for another view, older or newer, to reuse parts of
    /// it. Its result must be the same with and without that.
    pub fn revised<T: std::any::Any + Send + Sync>(&self, compute: fn(&Self, Option<&T>) -> T) -> Arc<T> {
        let revise = || self.latest.get_or_compute(Latest::<T>::empty).revise(|other| compute(self, other));
        let cached: Arc<Arc<T>> = self.derived.get_or_compute(revise);
        Arc::unwrap_or_clone(cached)
    }

    /// Returns the same state without what [`Self::derived`] has remembered, for a view that is kept for long.
    #[must_use]
    pub fn without_cache(&self) -> Self {
        Self { derived: Derived::default(), ..self.clone() }
    }

    /// The highest term whose batch was applied.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Highest raft id that a manager has or had. Ids are never reused.
    pub fn highest_raft_id(&self) -> u64 {
        self.highest_raft_id
    }

    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref()
    }

    pub fn node(&self, id: &NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(id)
    }

    /// Faster than a look at the node, since few nodes are down.
    pub fn is_down(&self, id: &NodeId) -> bool {
        self.down_nodes.contains(id)
    }

    /// Whether a node is down or removed. After a change of leader a node is neither ready nor lost for a moment.
    pub fn is_node_lost(&self, id: &NodeId) -> bool {
        self.is_down(id) || !self.nodes.contains_key(id)
    }

    /// Whether the task's node is down or removed, so that its last report says nothing about the present.
    pub fn is_lost(&self, task: &Task) -> bool {
        task.node_id.as_ref().is_some_and(|id| self.is_node_lost(id))
    }

    /// The node's name for people: its hostname, or its id if the node was removed.
    pub fn node_name(&self, id: &NodeId) -> String {
        self.node(id).map_or_else(|| id.to_string(), |node| node.description.hostname.clone())
    }

    /// The task's name for people: `web.1`, or `web.node2` in a global service and in the first slot of a job.
    pub fn task_name(&self, task: &Task) -> String {
        match task.node_id.as_ref().and_then(|id| self.node(id)) {
            Some(node) if matches!(task.slot, None | Some(0)) => {
                format!("{}.{}", task.service_name, node.description.hostname)
            }
            _ => task.slot_name(),
        }
    }

    /// Whether the task counts as one of its service's running replicas: it is wanted, ready and not lost.
    pub fn is_up(&self, task: &Task) -> bool {
        task.is_wanted() && task.is_ready() && !self.is_lost(task)
    }

    pub fn service(&self, id: &ServiceId) -> Option<&Arc<Service>> {
        self.services.get(id)
    }

    pub fn task(&self, id: &TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(id)
    }

    pub fn network(&self, id: &NetworkId) -> Option<&Arc<Network>> {
        self.networks.get(id)
    }

    pub fn secret(&self, id: &SecretId) -> Option<&Arc<Secret>> {
        self.secrets.get(id).filter(|secret| hidden_secrets::key_of(secret).is_none())
    }

    pub fn config(&self, id: &ConfigId) -> Option<&Arc<Config>> {
        self.configs.get(id)
    }

    /// Limited join tokens, without the swarm's two permanent ones.
    pub fn join_tokens(&self) -> impl Iterator<Item = &LimitedToken> {
        self.join_tokens.values()
    }

    /// Time at which a node was last demoted or removed. Manager certificates issued to it before that are void.
    pub fn revoked(&self, id: &NodeId) -> Option<Timestamp> {
        self.revoked.get(id).copied()
    }

    /// Ordered by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values()
    }

    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.values()
    }

    pub fn networks(&self) -> impl Iterator<Item = &Arc<Network>> {
        self.networks.values()
    }

    pub fn secrets(&self) -> impl Iterator<Item = &Arc<Secret>> {
        self.secrets.by_id.values().filter(|secret| hidden_secrets::key_of(secret).is_none())
    }

    pub fn configs(&self) -> impl Iterator<Item = &Arc<Config>> {
        self.configs.by_id.values()
    }

    pub fn tasks_len(&self) -> usize {
        self.tasks.len()
    }

    pub fn nodes_len(&self) -> usize {
        self.nodes.len()
    }

    pub fn tasks_of_service(&self, id: &ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_service.get(id).into_iter().flat_map(Tasks::values)
    }

    /// Includes services that are gone.
    pub fn services_with_tasks(&self) -> impl Iterator<Item = &ServiceId> {
        self.by_service.keys()
    }

    pub fn tasks_of_node(&self, id: &NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_node.get(id).into_iter().flat_map(Tasks::values)
    }

    /// Returns the processors and the memory of a node that none of its live tasks reserves.
    pub fn unreserved(&self, node: &Node) -> Resources {
        let (nano_cpus, memory_bytes) = (node.description.nano_cpus, node.description.memory_bytes);
        let reserved = self.tasks_of_node(&node.id).filter(|task| task.is_live()).map(|task| task.spec.reserved());
        reserved.fold(Resources { nano_cpus, memory_bytes, pids: 0 }, |left, taken| Resources {
            nano_cpus: left.nano_cpus.saturating_sub(taken.nano_cpus).max(0),
            memory_bytes: left.memory_bytes.saturating_sub(taken.memory_bytes).max(0),
            ..left
        })
    }

    /// Returns a value that tells cheaply whether another view has the same tasks on the node.
    pub fn tasks_version(&self, node: &NodeId) -> TasksVersion {
        TasksVersion(self.by_node.get(node).cloned())
    }

    pub fn tasks_of_slot(&self, service: &ServiceId, slot: &SlotKey) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks_of_service(service).filter(move |task| SlotKey::of(task).as_ref() == Some(slot))
    }

    /// Live tasks without a node or an address: the work of the allocator and the scheduler.
    pub fn waiting_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.waiting.values()
    }

    /// Addresses in use on a network, and the cursor for the next one.
    pub fn addresses(&self, network: &NetworkId) -> Option<&Addresses> {
        self.addresses.get(network)
    }

    /// Restarts of a slot since its template last changed.
    pub fn restarts(&self, service: &ServiceId, slot: &SlotKey) -> Option<&RestartRecord> {
        self.restarts.get(&(service.clone(), slot.clone()))
    }

    /// Recent failures of the service's tasks.
    pub fn failures(&self, service: &ServiceId) -> Option<&FailureRecord> {
        self.failures.get(service)
    }

    /// The network that carries the mesh.
    pub fn ingress_network(&self) -> Option<&Arc<Network>> {
        match self.network_names.get(INGRESS_NETWORK_NAME).and_then(|id| self.networks.get(id)) {
            Some(network) if network.spec.ingress => Some(network),
            _ => self.networks.values().find(|network| network.spec.ingress),
        }
    }

    pub fn service_named(&self, name: &str) -> Option<&Arc<Service>> {
        // Most names are in lower case already, and folding allocates.
        self.services.get(self.service_names.get(name).or_else(|| self.service_names.get(&folded(name)))?)
    }

    /// Finds a service by its full id, else by name, else by an unambiguous prefix of the id.
    pub fn find_service(&self, reference: &str) -> Result<&Arc<Service>, LookupError> {
        let named = self.service_names.get(&folded(reference)).cloned().into_iter().collect();
        by_reference("service", reference, &self.services, named, ServiceId::as_str)
    }

    pub fn find_network(&self, reference: &str) -> Result<&Arc<Network>, LookupError> {
        let named = self.network_names.get(&folded(reference)).cloned().into_iter().collect();
        by_reference("network", reference, &self.networks, named, NetworkId::as_str)
    }

    /// A name without a version means the version in use.
    pub fn find_secret(&self, reference: &str) -> Result<&Arc<Secret>, LookupError> {
        let named = self.blob_named(reference).into_iter().collect();
        match by_reference("secret", reference, &self.secrets.by_id, named, SecretId::as_str) {
            Ok(secret) if hidden_secrets::key_of(secret).is_some() => {
                Err(LookupError::NotFound { kind: "secret", reference: reference.to_owned() })
            }
            found => found,
        }
    }

    pub fn find_config(&self, reference: &str) -> Result<&Arc<Config>, LookupError> {
        let named = self.blob_named(reference).into_iter().collect();
        by_reference("config", reference, &self.configs.by_id, named, ConfigId::as_str)
    }

    /// Finds a task by its id or its full name, `web.1.<id>`.
    pub fn find_task(&self, reference: &str) -> Result<&Arc<Task>, LookupError> {
        let id = reference.rsplit('.').next().unwrap_or(reference);
        by_reference("task", id, &self.tasks, Vec::new(), TaskId::as_str)
    }

    /// Finds a node by its id or hostname, which several nodes may share.
    pub fn find_node(&self, reference: &str) -> Result<&Arc<Node>, LookupError> {
        by_reference("node", reference, &self.nodes, self.nodes_named(reference), NodeId::as_str)
    }

    fn nodes_named(&self, hostname: &str) -> Vec<NodeId> {
        let name = folded(hostname);
        // No id is lower than "0", so the range starts at the first node of that name.
        let Ok(lowest) = "0".parse::<NodeId>() else { return Vec::new() };
        self.hostnames
            .range((name.clone(), lowest)..)
            .take_while(|(n, _)| *n == name)
            .map(|(_, id)| id.clone())
            .collect()
    }
}
