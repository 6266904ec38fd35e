//! Computes a node's assignments from the swarm's state: the tasks, secrets, configs and networks that the leader sends
//! to the node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::Labels;
use skep_model::admin::settings::{KUBERNETES_PORT, TRUSTED_CA, UPGRADE_KEY};
use skep_model::containers::secret::Secret;
use skep_model::data::volume::Volume;
use skep_model::networking::anywhere::{HOSTS_VNI, TunnelHost, TunnelKeys};
use skep_model::networking::encryption::OverlayEncryption;
use skep_model::networking::traffic::weight;
use skep_model::nodes::node::{Node, NodeState};
use skep_model::services::service::{NetworkAttachmentConfig, Service};
use skep_model::services::task::{Task, TaskState};
use skep_model::worker::assignment::{AssignmentSet, NodeRecord};
use skep_model::{NetworkId, NodeId};
use skep_routes::selection;
use skep_store::{Event, Object, View};

use super::absences::Absences;
use super::guards::{add_guards, may_change_guards};
use super::pod_inputs::{self, PodInputs};
use super::proxy_secrets;
use super::records::{Records, has_hostname, traffic};
use crate::anywhere;
use crate::automation::Meters;
use crate::large_swarm;
use crate::pod_network;
use crate::routing::Routing;
use crate::stacks::ImageOrders;
use crate::volumes::{self, Orders};

/// Assignments of one node. For many nodes of one view use [`Assigner`].
pub fn assignments(view: &View, node_id: &NodeId) -> AssignmentSet {
    Assigner::new(view).assignments(node_id)
}

/// Derives the assignments of many nodes from one view, and computes only once what they share.
pub struct Assigner<'a> {
    view: &'a View,

    /// Computed for the first node that needs it.
    all_nodes: Option<BTreeMap<NodeId, NodeRecord>>,
    tunnel_hosts: BTreeMap<NodeId, TunnelHost>,
    records: Records,
    /// Without them, the times in the view are believed.
    absences: Option<&'a Absences>,
    /// Networks of a node's containers that do not belong to tasks.
    attached: BTreeMap<NodeId, BTreeSet<NetworkId>>,
    routing: Arc<Routing>,
    proxy_secrets: Vec<Secret>,
    orders: Orders<'a>,
    pod_inputs: PodInputs,
    settings: Labels,
}

impl<'a> Assigner<'a> {
    pub fn new(view: &'a View) -> Self {
        Self::with(view, Records::of(view), None)
    }

    /// The records must have followed this view.
    pub(super) fn with(view: &'a View, records: Records, absences: Option<&'a Absences>) -> Self {
        let mut attached: BTreeMap<NodeId, BTreeSet<NetworkId>> = BTreeMap::new();
        for network in view.networks() {
            for attachment in network.attachments.values() {
                attached.entry(attachment.node_id.clone()).or_default().insert(network.id.clone());
            }
        }
        Self {
            view,
            all_nodes: None,
            tunnel_hosts: anywhere::hosts(view),
            records,
            absences,
            attached,
            routing: Routing::of(view),
            proxy_secrets: proxy_secrets::all(view),
            orders: Orders::new(view),
            pod_inputs: PodInputs::default(),
            settings: settings_of_hosts(view),
        }
    }

    pub fn assignments(&mut self, node_id: &NodeId) -> AssignmentSet {
        let mut set = AssignmentSet::default();
        set.settings.clone_from(&self.settings);
        set.tunnel_hosts.clone_from(&self.tunnel_hosts);
        set.tunnel_keys.extend(anywhere::keys(self.view).map(|keys| (HOSTS_VNI, keys.clone())));
        for task in self.view.tasks_of_node(node_id) {
            if task.status.state >= TaskState::Assigned {
                set.tasks.insert(task.id.clone(), super::task_for_host::complete(self.view, task));
            }
        }
        self.add_networks(node_id, &mut set);
        self.orders.add(node_id, &mut set);
        set.homes.clone_from(&volumes::home_notes(self.view));
        set.images.clone_from(ImageOrders::of(self.view).of_node(node_id));
        set.meters.clone_from(&Meters::of(self.view).0);
        add_guards(self.view, self.absences, &mut set);
        self.records.add(&mut set);
        pod_network::assign(self.view, node_id, &mut set);
        self.add_files(&mut set);
        self.pod_inputs.add(self.view, node_id, &mut set);
        self.add_routes(node_id, &mut set);
        self.add_nodes(node_id, &mut set);
        crate::encryption::apply(self.view, &mut set);
        set
    }

    fn add_nodes(&mut self, node_id: &NodeId, set: &mut AssignmentSet) {
        let (view, own) = (self.view, self.view.node(node_id));
        let ingress = view.ingress_network().map(|network| &network.id);
        let record = |node: &Arc<Node>| Some((node.id.clone(), node_record(node, ingress)?));
        set.nodes = match own.filter(|own| !large_swarm::knows_all(view, own, set)) {
            Some(own) => large_swarm::peers(view, own, set).iter().filter_map(|id| record(view.node(id)?)).collect(),
            None => self.all_nodes.get_or_insert_with(|| view.nodes().filter_map(record).collect()).clone(),
        };
        let period = own.and_then(|own| large_swarm::heartbeat_period_of(view, own, set));
        set.heartbeats.extend(period.map(|period| (node_id.clone(), period)));
    }

    fn add_networks(&self, node_id: &NodeId, set: &mut AssignmentSet) {
        // Also the tasks that the node is not told of yet, because they wait for a volume or a host port. Their
        // addresses are in the networks already, so they could otherwise join one that the host is just removing.
        let used = || self.view.tasks_of_node(node_id).filter(|t| !t.status.state.is_terminal());
        let mut wanted: BTreeSet<NetworkId> = used().flat_map(|t| &t.networks).map(|n| n.network_id.clone()).collect();
        wanted.extend(used().flat_map(|t| node_local(self.view, &t.spec.networks)));
        wanted.extend(self.attached.get(node_id).into_iter().flatten().cloned());
        wanted.extend(self.view.ingress_network().map(|n| n.id.clone()));
        // A pod on the host's network has no address there, but calls Services through it.
        if used().any(|task| task.identity().is_some()) {
            wanted.extend(self.view.pod_network().map(|network| network.id.clone()));
        }
        wanted.extend(self.routing.networks.iter().cloned());
        for id in wanted {
            let Some(network) = self.view.network(&id) else { continue };
            set.networks.insert(id.clone(), (**network).clone());
        }
    }

    fn add_routes(&self, node_id: &NodeId, set: &mut AssignmentSet) {
        if self.routing.concerns(node_id) {
            set.proxy_ports = self.routing.ports.clone();
        }
        set.dashboard = self.routing.dashboard.clone();
        if self.routing.is_on() {
            set.routed = self.routing.services.clone();
            set.routed.extend(self.routing.containers.get(node_id).cloned().unwrap_or_default());
            set.proxied_pods = self.routing.pods.clone();
            for (id, pod) in &mut set.proxied_pods {
                pod.guard.take_if(|_| !set.tasks.contains_key(id));
            }
            set.proxy_settings = self.routing.settings.clone();
            // These can hold the credentials of ACME accounts, and only the leader orders certificates.
            set.proxy_settings.retain(|key, _| !key.starts_with("certificatesresolvers."));
        }
        let is_manager = self.view.node(node_id).is_some_and(|node| node.manager.is_some());
        proxy_secrets::add(self.view, &self.routing, &self.proxy_secrets, is_manager, set);
    }

    /// Adds the secrets and configs of live tasks only: the others' containers are not created any more.
    fn add_files(&self, set: &mut AssignmentSet) {
        let alive = set.tasks.values().filter(|task| task.is_live());
        for container in alive.flat_map(|task| task.spec.containers()) {
            for reference in &container.secrets {
                if let Some(secret) = self.view.secret(&reference.secret_id) {
                    set.secrets.insert(secret.id.clone(), (**secret).clone());
                }
            }

            let archives = container.shipped.iter().filter_map(|shipped| Some(shipped.config()?.0));
            for id in container.configs.iter().map(|reference| &reference.config_id).chain(archives) {
                if let Some(config) = self.view.config(id) {
                    set.configs.entry(id.clone()).or_insert_with(|| (**config).clone());
                }
            }
        }
    }
}

fn settings_of_hosts(view: &View) -> Labels {
    let settings = view.settings();
    let values = [TRUSTED_CA, UPGRADE_KEY].map(|setting| (setting.key.to_owned(), settings.text(setting).to_owned()));
    let api_port =
        skep_access::kubernetes_port(&settings).map(|port| (KUBERNETES_PORT.key.to_owned(), port.to_string()));
    values.into_iter().filter(|(_, value)| !value.is_empty()).chain(api_port).collect()
}

/// Returns `None` for a node whose address is not known yet.
fn node_record(node: &Node, ingress: Option<&NetworkId>) -> Option<NodeRecord> {
    let of_proxy = node.attachments.iter().filter(|(network, _)| Some(*network) != ingress);
    Some(NodeRecord {
        vtep: node.status.vtep()?,
        ingress_address: ingress.and_then(|network| node.attachments.get(network)).copied(),
        mesh_index: node.mesh_index,
        weight: weight(&node.spec.labels).unwrap_or(1),
        link_mtu: node.description.link_mtu,
        proxy_addresses: of_proxy.map(|(network, address)| (network.clone(), *address)).collect(),
    })
}

/// Those of the named networks that each host creates for itself.
fn node_local<'a>(view: &'a View, named: &'a [NetworkAttachmentConfig]) -> impl Iterator<Item = NetworkId> + 'a {
    let networks = named.iter().filter_map(|n| view.network(&n.target.parse().ok()?));
    networks.filter(|network| network.spec.is_node_local()).map(|network| network.id.clone())
}

/// Nodes whose assignments may have changed by some events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Affected {
    #[default]
    Nobody,
    Nodes(BTreeSet<NodeId>),
    /// These nodes now, and all others soon: for those only endpoints have changed that are new or have long been
    /// unused.
    EverybodySoon(BTreeSet<NodeId>),
    Everybody,
}

impl Affected {
    fn add(&mut self, node: &NodeId) {
        match self {
            Self::Everybody => {}
            Self::Nodes(nodes) | Self::EverybodySoon(nodes) => _ = nodes.insert(node.clone()),
            Self::Nobody => *self = Self::Nodes(BTreeSet::from([node.clone()])),
        }
    }

    fn add_others_soon(&mut self) {
        match self {
            Self::Everybody | Self::EverybodySoon(_) => {}
            Self::Nodes(nodes) => *self = Self::EverybodySoon(std::mem::take(nodes)),
            Self::Nobody => *self = Self::EverybodySoon(BTreeSet::new()),
        }
    }

    /// Returns whether the node is to be told now.
    pub fn contains(&self, node: &NodeId) -> bool {
        match self {
            Self::Nobody => false,
            Self::Nodes(nodes) | Self::EverybodySoon(nodes) => nodes.contains(node),
            Self::Everybody => true,
        }
    }

    /// Makes the nodes that could wait due now.
    pub fn hurry(&mut self) {
        if let Self::EverybodySoon(_) = self {
            *self = Self::Everybody;
        }
    }

    /// Nodes that are still to be told after all in [`contains`](Self::contains) have been.
    pub fn rest(&self) -> Self {
        match self {
            Self::EverybodySoon(_) => Self::EverybodySoon(BTreeSet::new()),
            Self::Nobody | Self::Nodes(_) | Self::Everybody => Self::Nobody,
        }
    }

    /// Adds an event. A change of a task concerns its own node, and other nodes only if it changes the endpoint that
    /// they see. If the task takes no more connections, all nodes are told at once, because it stops only when all have
    /// stopped sending it any.
    pub fn note(&mut self, event: &Event) {
        if pod_inputs::depend_on(event) || pod_network::depends_on(event) {
            *self = Self::Everybody;
        }
        if may_change_guards(event) {
            self.add_others_soon();
        }
        match &event.object {
            Object::Task(old, new) => {
                for task in [old, new].into_iter().flatten() {
                    if let Some(node) = &task.node_id {
                        self.add(node);
                    }
                }
                match [old, new].map(|task| task.as_deref().is_some_and(volumes::awaits_answers)) {
                    [false, true] => *self = Self::Everybody,
                    [true, false] => self.add_others_soon(),
                    [false, false] | [true, true] => {}
                }
                let [before, after] = [old, new].map(|t| t.as_deref().and_then(shown_to_others));
                let named = [old, new].map(|t| t.as_deref().is_some_and(has_hostname));
                if before != after || named == [true, false] {
                    match before {
                        Some((true, ..)) => *self = Self::Everybody,
                        _ => self.add_others_soon(),
                    }
                }
            }
            Object::Node(old, new) => {
                let shown = |n: &Option<Arc<Node>>| {
                    n.as_ref().map(|n| {
                        let weight = weight(&n.spec.labels);
                        (
                            n.status.vtep(),
                            anywhere::local_addresses(n),
                            n.description.hostname.clone(),
                            n.attachments.clone(),
                            n.mesh_index,
                            weight,
                            n.status.state == NodeState::Down,
                            n.status.host_answers,
                            n.manager.is_some(),
                        )
                    })
                };
                if shown(old) != shown(new) || Routing::depends_on(event) {
                    *self = Self::Everybody;
                }
            }
            Object::Service(old, new) => {
                let shown = |s: &Option<std::sync::Arc<Service>>| {
                    s.as_ref()
                        .map(|s| (s.spec.name.clone(), s.endpoint.clone(), s.spec.networks().to_vec(), traffic(s)))
                };
                let [before, after] = [old, new].map(|s| {
                    s.as_ref()
                        .map(|s| &s.spec)
                        .filter(|spec| selection::may_have_routes(spec) || selection::is_other_proxy(spec))
                });
                if shown(old) != shown(new) || before != after {
                    *self = Self::Everybody;
                }
            }
            Object::Network(..) | Object::Secret(..) | Object::Config(..) => *self = Self::Everybody,
            Object::Resource(..) if event.is_about::<TunnelKeys>() || event.is_about::<OverlayEncryption>() => {
                *self = Self::Everybody
            }
            Object::Resource(..) if Routing::depends_on(event) || proxy_secrets::depend_on(event) => {
                *self = Self::Everybody;
            }
            Object::Resource(old, new) => {
                let concerned =
                    [old, new].into_iter().flatten().flat_map(|resource| volumes::nodes_concerned(resource));
                concerned.for_each(|node| self.add(&node));
                // Any other node may have a copy that it has to set aside.
                if event.is_about::<Volume>() {
                    self.add_others_soon();
                }
            }
            Object::Cluster(..) => {}
        }
    }
}

/// Whether a task serves, and what else other nodes see of it; `None` if it has no address.
fn shown_to_others(task: &Task) -> Option<(bool, impl PartialEq)> {
    let addresses = &task.status.addresses;
    if task.networks.is_empty() && addresses.is_empty() || task.status.state.is_terminal() {
        return None;
    }
    let serving = task.can_serve() && task.is_wanted();
    Some((serving, (task.is_becoming_healthy(), task.is_wanted(), addresses, &task.node_id)))
}
