//! Assignments: everything the leader sends to one node. A node gets only what it needs, and secrets only for its own
//! tasks and its proxy.
//!
//! `control::dispatch` builds a node's assignments from the swarm's state. They are sent in full at first, and as
//! differences after that. The node's agent turns the field `tasks` into containers, and the other fields into a
//! [`crate::worker::plan::HostPlan`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::containers::secret::{Config, Secret};
use crate::data::backup::{KeptSnapshots, RunOrder};
use crate::data::volume::VolumeOrder;
use crate::data::volume::occupancy::{HomeNotes, KnownHomes};
use crate::data::volume::search::Searches;
use crate::kubernetes::calls::ProxiedPod;
use crate::kubernetes::data_set::DataSet;
use crate::kubernetes::pod_setup::PodInput;
use crate::kubernetes::policies::PodFirewall;
use crate::kubernetes::services::ResolvedService;
use crate::networking::anywhere::TunnelHost;
use crate::networking::network::{Network, NetworkKeys};
use crate::networking::traffic::Traffic;
use crate::routing::load::Meter;
use crate::routing::proxy::RoutedService;
use crate::services::service::PortConfig;
use crate::services::task::{Task, TaskStatus};
use crate::shared_map::{self, SharedMap};
use crate::worker::images::ImageOrder;
use crate::{ConfigId, Labels, NetworkId, NodeId, SecretId, ServiceId, TaskId, Timestamp};

pub type Endpoints = SharedMap<(NetworkId, TaskId), Arc<EndpointRecord>>;
pub type Services = SharedMap<ServiceId, Arc<ServiceRecord>>;

/// Everything sent to one node, keyed so that two sets can be compared.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssignmentSet {
    /// Tasks of this node that have not reached their desired state, or that still run.
    pub tasks: BTreeMap<TaskId, Arc<Task>>,
    /// Networks of those tasks, and always the ingress network.
    pub networks: BTreeMap<NetworkId, Network>,
    /// All live endpoints on those networks, on any node.
    #[serde(with = "shared_map")]
    pub endpoints: Endpoints,
    /// Services that are on those networks or publish a port.
    #[serde(with = "shared_map")]
    pub services: Services,
    /// Addresses and mesh index of every node. In a large swarm only of those that this one deals with.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// Only in a large swarm: the period of this node's heartbeats. At most one entry.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub heartbeats: BTreeMap<NodeId, Duration>,
    /// Every node, while the setting `network.anywhere` is on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tunnel_hosts: BTreeMap<NodeId, TunnelHost>,
    /// The tunnel's keys, under [`crate::networking::anywhere::HOSTS_VNI`]. At most one entry.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tunnel_keys: BTreeMap<u32, NetworkKeys>,
    pub secrets: BTreeMap<SecretId, Secret>,
    pub configs: BTreeMap<ConfigId, Config>,
    /// One entry for each Kubernetes pod that has not ended.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_inputs: BTreeMap<TaskId, PodInput>,
    /// The ConfigMaps and Secrets that those pods name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub data_sets: BTreeMap<String, DataSet>,
    /// Their variables such as `WEB_SERVICE_HOST=10.96.0.7`, by namespace.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub service_variables: BTreeMap<String, Arc<Vec<String>>>,
    /// Tasks to stop that get no new connections any more, as every host has confirmed: they may have their stop
    /// signal.
    pub left: BTreeSet<TaskId>,
    /// Tasks that may start while an earlier container of their slot still stops. All others wait for it.
    pub start_first: BTreeSet<TaskId>,
    /// The homes of all volumes, so that the host can keep plain containers off their data.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub homes: HomeNotes,
    /// Tasks that are the only writer of their storage.
    pub guards: BTreeMap<TaskId, Guard>,
    /// Orders about volumes with a home, by name.
    pub volumes: BTreeMap<String, VolumeOrder>,
    /// For each task, the names of its volumes that have a home. It starts only on their data.
    pub homed: BTreeMap<TaskId, BTreeSet<String>>,
    /// Orders about backups and restores, by the run's name.
    pub runs: BTreeMap<String, RunOrder>,
    /// The local snapshots that the host keeps, by the volume's name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub snapshots: BTreeMap<String, KeptSnapshots>,
    /// Volumes and folders that waiting tasks need. The host reports whether it has files there.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub searches: Searches,
    /// Orders about the images of stacks, by the image's name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, ImageOrder>,
    /// Kubernetes' Services, by `NAMESPACE/NAME`. A node without the pods' network gets only the published ones.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_services: BTreeMap<String, Arc<ResolvedService>>,
    /// For the node's pods that a network policy selects.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub firewalls: BTreeMap<TaskId, PodFirewall>,
    /// The pods of all nodes that are behind their host's proxy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub proxied_pods: BTreeMap<TaskId, ProxiedPod>,
    /// Services whose load the node measures.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub meters: BTreeMap<ServiceId, Meter>,
    /// Services that the proxy routes to. Every node has their networks.
    pub routed: BTreeMap<ServiceId, Arc<RoutedService>>,
    pub proxy_settings: Labels,
    /// Ports of the proxy's entry points, each with the name of the service that goes first there, if any.
    pub proxy_ports: BTreeMap<u16, Option<String>>,
    /// The port of the dashboard with its domain, which may be empty. At most one entry.
    pub dashboard: BTreeMap<u16, String>,
    /// The settings of the swarm that every host needs, if they are set: `trusted-ca`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: Labels,
}

/// Instructions that keep a task the only writer of its storage (ADR 0022).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Guard {
    /// Time for which the node must be down before the task's replacement starts.
    pub delay: Duration,
    /// True if the spec shows that other hosts may reach the storage. Otherwise the guard applies only if one of the
    /// task's volumes on this host is shared.
    pub is_shared: bool,
    /// True if the host must stop the task when it has lost all other nodes.
    pub stops_when_alone: bool,
    /// True if its replacement runs on another node already. It is killed without its grace period.
    pub is_replaced: bool,
    pub predecessor: Predecessor,
}

/// State of the slot's earlier task on another node, from the least to the most restrictive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Predecessor {
    /// There is none to wait for.
    #[default]
    Ended,
    /// Its node has been down since this time. The new task waits for the guard's delay.
    Away(Timestamp),
    /// Its node is up and will report its end, or its host still answers. The new task waits.
    Stopping,
}

/// A task's address on one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointRecord {
    pub service_id: ServiceId,
    pub node_id: NodeId,
    pub address: Ipv4Addr,
    /// `web.1.<id>`; resolves to this endpoint alone.
    pub task_name: String,
    /// The task's hostname, if its service sets one and the task is still wanted. Hosts of the first release skip it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    pub aliases: Vec<String>,
    /// May get new connections: running, healthy if it has a health check, and not asked to stop.
    pub serving: bool,
    /// Other tasks reach it while no task of its service serves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_becoming_healthy: bool,
    /// Its node is down, and the swarm has given the task up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_abandoned: bool,
    /// The task's `spec_version`, which tells the tasks of one release from those of another.
    #[serde(default)]
    pub release: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRecord {
    pub name: String,
    /// VIP on each network; empty in DNS round robin mode.
    pub virtual_ips: BTreeMap<NetworkId, Ipv4Addr>,
    /// Ports of both publish modes, with every published port filled in.
    pub ports: Vec<PortConfig>,
    /// Connection settings from the service's labels.
    #[serde(default)]
    pub traffic: Traffic,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Underlay address, which is the VXLAN endpoint.
    pub vtep: Ipv4Addr,
    /// The node's own address on the ingress network.
    pub ingress_address: Option<Ipv4Addr>,
    pub mesh_index: Option<u16>,
    /// Balancing weight: connections that its tasks get for each one on a node of weight 1. Older managers don't send
    /// it.
    #[serde(default = "one")]
    pub weight: u8,
    /// MTU of the interface that has the address `vtep`.
    #[serde(default)]
    pub link_mtu: Option<u32>,
    /// Addresses of the node's proxy on overlays other than the ingress network.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub proxy_addresses: BTreeMap<NetworkId, Ipv4Addr>,
}

fn one() -> u8 {
    1
}

/// Difference between two sets. Applied to the old one, it gives the new one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssignmentChange {
    pub put: AssignmentSet,
    pub gone: AssignmentKeys,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssignmentKeys {
    pub tasks: Vec<TaskId>,
    pub networks: Vec<NetworkId>,
    pub endpoints: Vec<(NetworkId, TaskId)>,
    pub services: Vec<ServiceId>,
    pub nodes: Vec<NodeId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub heartbeats: Vec<NodeId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tunnel_hosts: Vec<NodeId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tunnel_keys: Vec<u32>,
    pub secrets: Vec<SecretId>,
    pub configs: Vec<ConfigId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pod_inputs: Vec<TaskId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub data_sets: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_variables: Vec<String>,
    pub left: Vec<TaskId>,
    pub start_first: Vec<TaskId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub homes: Vec<String>,
    pub guards: Vec<TaskId>,
    pub volumes: Vec<String>,
    pub homed: Vec<TaskId>,
    pub runs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub searches: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub meters: Vec<ServiceId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cluster_services: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub firewalls: Vec<TaskId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxied_pods: Vec<TaskId>,
    pub routed: Vec<ServiceId>,
    pub proxy_settings: Vec<String>,
    pub proxy_ports: Vec<u16>,
    pub dashboard: Vec<u16>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
}

/// An agent's report about one of its tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TaskReport {
    pub task_id: TaskId,
    pub status: TaskStatus,
}

fn diff_map<K: Ord + Clone, V: PartialEq + Clone>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
    put: &mut BTreeMap<K, V>,
    gone: &mut Vec<K>,
) {
    let mut old = old.iter().peekable();
    for (key, value) in new {
        gone.extend(std::iter::from_fn(|| old.next_if(|(had, _)| *had < key)).map(|(had, _)| had.clone()));
        if old.next_if(|(had, _)| *had == key).is_none_or(|(_, had)| had != value) {
            put.insert(key.clone(), value.clone());
        }
    }
    gone.extend(old.map(|(had, _)| had.clone()));
}

fn apply_map<K: Ord, V>(map: &mut BTreeMap<K, V>, put: BTreeMap<K, V>, gone: &[K]) {
    for key in gone {
        map.remove(key);
    }
    map.extend(put);
}

/// Returns the new or changed entries, and the removed keys.
fn diff_shared<K: Ord + Clone, V: PartialEq + Clone>(
    old: &SharedMap<K, V>,
    new: &SharedMap<K, V>,
) -> (SharedMap<K, V>, Vec<K>) {
    let (mut put, mut gone) = (SharedMap::new(), Vec::new());
    for (key, _, value) in shared_map::differences(old, new) {
        match value {
            Some(value) => _ = put.insert(key.clone(), value.clone()),
            None => gone.push(key.clone()),
        }
    }
    (put, gone)
}

fn apply_shared<K: Ord + Clone, V: Clone>(map: &mut SharedMap<K, V>, put: SharedMap<K, V>, gone: &[K]) {
    for key in gone {
        map.remove(key);
    }
    map.extend(put);
}

/// Returns the added and the removed members.
fn diff_set(old: &BTreeSet<TaskId>, new: &BTreeSet<TaskId>) -> (BTreeSet<TaskId>, Vec<TaskId>) {
    (new.difference(old).cloned().collect(), old.difference(new).cloned().collect())
}

fn apply_set(set: &mut BTreeSet<TaskId>, put: BTreeSet<TaskId>, gone: &[TaskId]) {
    for task in gone {
        set.remove(task);
    }
    set.extend(put);
}

macro_rules! each_table {
    ($do:ident) => {
        $do!(tasks);
        $do!(networks);

        $do!(nodes);
        $do!(heartbeats);
        $do!(tunnel_hosts);
        $do!(tunnel_keys);
        $do!(secrets);
        $do!(configs);
        $do!(pod_inputs);
        $do!(data_sets);
        $do!(service_variables);
        $do!(homes);
        $do!(guards);
        $do!(volumes);
        $do!(homed);
        $do!(runs);
        $do!(snapshots);
        $do!(searches);
        $do!(settings);
        $do!(images);
        $do!(meters);
        $do!(cluster_services);
        $do!(firewalls);
        $do!(proxied_pods);
        $do!(routed);
        $do!(proxy_settings);
        $do!(proxy_ports);
        $do!(dashboard);
    };
}

impl AssignmentSet {
    /// `node` is the one that has these assignments.
    pub fn known_homes(&self, node: &NodeId) -> KnownHomes {
        let ordered = self.volumes.keys().cloned().collect();
        KnownHomes { node: Some(node.clone()), notes: self.homes.clone(), ordered, ..KnownHomes::default() }
    }

    /// The period of this node's heartbeats, if the swarm is large (ADR 0042).
    pub fn large_swarm_period(&self) -> Option<Duration> {
        self.heartbeats.values().next().copied()
    }

    /// Whether the task is a canary. Only the proxy sends requests to one, because only it can count errors.
    pub fn is_canary(&self, service: &ServiceId, task: &TaskId) -> bool {
        let share = self.meters.get(service).and_then(|meter| meter.canary.as_ref());
        share.is_some_and(|share| share.tasks.contains(task))
    }

    /// Address by which overlays and port 7946 reach a node. With `network.anywhere` it is on the hosts' network.
    pub fn address_of(&self, node: &NodeId) -> Option<Ipv4Addr> {
        match self.tunnel_hosts.is_empty() {
            true => self.nodes.get(node).map(|node| node.vtep),
            false => self.tunnel_hosts.get(node).map(|host| host.number.address()),
        }
    }

    /// Returns the change that turns `self` into `new`.
    pub fn diff(&self, new: &Self) -> AssignmentChange {
        let mut change = AssignmentChange::default();
        macro_rules! table {
            ($name:ident) => {
                diff_map(&self.$name, &new.$name, &mut change.put.$name, &mut change.gone.$name);
            };
        }
        each_table!(table);
        (change.put.endpoints, change.gone.endpoints) = diff_shared(&self.endpoints, &new.endpoints);
        (change.put.services, change.gone.services) = diff_shared(&self.services, &new.services);
        (change.put.left, change.gone.left) = diff_set(&self.left, &new.left);
        (change.put.start_first, change.gone.start_first) = diff_set(&self.start_first, &new.start_first);
        change
    }

    pub fn apply(&mut self, change: AssignmentChange) {
        macro_rules! table {
            ($name:ident) => {
                apply_map(&mut self.$name, change.put.$name, &change.gone.$name);
            };
        }
        each_table!(table);
        apply_shared(&mut self.endpoints, change.put.endpoints, &change.gone.endpoints);
        apply_shared(&mut self.services, change.put.services, &change.gone.services);
        apply_set(&mut self.left, change.put.left, &change.gone.left);
        apply_set(&mut self.start_first, change.put.start_first, &change.gone.start_first);
    }
}

impl AssignmentChange {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
