//! Finds the backends of every Kubernetes Service. Also decides which `LoadBalancer` Services get the ports that they
//! ask for: if two ask for the same port, the older Service gets it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_access::swarm_ports;
use skep_model::STACK_LABEL;
use skep_model::admin::settings::KUBERNETES_PORT;
use skep_model::kubernetes::calls::CallRule;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::services::{
    API_SERVICE, ClusterPort, ClusterService, DNS_SERVICE, PortTarget, ResolvedService, ServiceBackend, pod_gateway,
};
use skep_model::nodes::node::NodeState;
use skep_model::services::service::{Protocol, Service};
use skep_model::services::task::TaskState;
use skep_store::View;

use super::listed::Listed;
use super::own_ports;
use super::pods::{Pod, Pods, is_reachable};
use super::sources::Sources;
use crate::routing::Routing;

/// A load balancer on this port would lock the admins out of every host.
const SSH: (Protocol, u16) = (Protocol::Tcp, 22);

/// By `NAMESPACE/NAME`: the stored Services, those of the API and DNS, and the Docker services on the pods' network.
pub struct Services(pub BTreeMap<String, Arc<ResolvedService>>);

/// The namespace in which the services of a stack are shown.
pub fn namespace_of_stack(stack: Option<&str>) -> String {
    stack.filter(|stack| !stack.is_empty()).map_or_else(|| "default".to_owned(), dns_label)
}

fn dns_label(name: &str) -> String {
    name.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")
}

/// The ports that no other load balancer can get, each with its holder in words.
pub fn holders_of_ports(view: &View) -> BTreeMap<(Protocol, u16), String> {
    let mut holders = BTreeMap::from_iter(swarm_ports(view).into_iter().map(|port| (port, "the swarm".to_owned())));
    holders.insert(SSH, "the SSH server".to_owned());
    let routing = Routing::of(view);
    for port in routing.ports.keys().chain(routing.dashboard.keys()) {
        holders.insert((Protocol::Tcp, *port), "skep's proxy".to_owned());
    }
    for service in view.services() {
        let given = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        for port in given.chain(service.spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports)) {
            let port = (port.protocol, port.published_port);
            if let Some(balancer) = own_ports::balancer_of(view, service, port) {
                holders.entry(port).or_insert_with(|| format!("the Service {balancer}"));
            } else {
                holders.insert(port, format!("the service {}", service.spec.name));
            }
        }
    }
    for stored in view.all::<ClusterService>() {
        holders.extend(stored.spec.node_ports().map(|(port, _)| (port, format!("the Service {}", stored.name))));
    }
    holders
}

impl Services {
    pub fn of(view: &View) -> Arc<Self> {
        view.revised(Resolution::of).services.clone()
    }
}

/// The Services of one view, with what they were resolved from. A change of a pod leaves most of them as they are.
struct Resolution {
    services: Arc<Services>,
    sources: Arc<Sources>,
    pods: Arc<Pods>,
}

impl Resolution {
    fn of(view: &View, earlier: Option<&Self>) -> Self {
        let sources = Sources::of(view);
        let pods = Pods::of(view);
        let earlier = earlier.filter(|earlier| earlier.sources == sources);
        let listed = Listed::of(view);
        let mut changed_pods = BTreeMap::new();
        let mut obstacles = obstacles(view);
        let of_stacks = view.services().filter_map(|service| of_docker(view, service));
        let mut found = Vec::from_iter(of_stacks.map(|(key, service)| (key, Arc::new(service))));
        found.push((DNS_SERVICE.to_owned(), Arc::new(of_dns(view))));
        for (key, spec) in view.all::<ClusterService>().map(|stored| (stored.name, stored.spec)) {
            let Some((namespace, name)) = key.split_once('/') else { continue };
            let obstacle = obstacles.remove(key);
            let unchanged = earlier.and_then(|earlier| {
                let find = || [pods.not_in(&earlier.pods, namespace), earlier.pods.not_in(&pods, namespace)].concat();
                let changed = changed_pods.entry(namespace).or_insert_with(find);
                let is_backend = |pod: &&Pod| spec.selects(&pod.labels) || listed.names(key, spec, &pod.task.id);
                let has_same_pods = !changed.iter().any(is_backend);
                earlier.services.0.get(key).filter(|service| has_same_pods && service.obstacle == obstacle).cloned()
            });
            let resolve = || {
                let pods = pods.in_namespace(namespace);
                let selected = pods.iter().filter(|pod| spec.selects(&pod.labels));
                let mut backends = Vec::from_iter(selected.filter_map(|pod| backend(name, spec, pod)));
                backends.extend(listed.backends(key, spec, pods));
                backends.sort_by_key(|backend| backend.address);
                backends.dedup();
                let subsets = subsets(view, key, spec, pods);
                Arc::new(ResolvedService { spec: spec.clone(), backends, obstacle, subsets })
            };
            found.push((key.to_owned(), unchanged.unwrap_or_else(resolve)));
        }
        found.push((API_SERVICE.to_owned(), Arc::new(of_api(view))));
        // The later Service wins if two have the same name.
        Self { services: Arc::new(Services(found.into_iter().collect())), sources, pods }
    }
}

/// The reasons why load balancers do not get their ports. The older one gets a port that two ask for.
fn obstacles(view: &View) -> BTreeMap<&str, String> {
    let mut balancers = Vec::from_iter(view.all::<ClusterService>().filter(|stored| stored.spec.is_load_balancer));
    balancers.sort_by_key(|stored| stored.meta.created_at);
    let mut holders = None;
    let refused = balancers.iter().filter_map(|stored| {
        let holders = holders.get_or_insert_with(|| holders_of_ports(view));
        Some((stored.name, take_ports(holders, stored.name, stored.spec).err()?))
    });
    refused.collect()
}

/// The older rule's subset counts if two have the same name.
fn subsets(view: &View, key: &str, spec: &ClusterService, pods: &[Pod]) -> BTreeMap<String, BTreeSet<Ipv4Addr>> {
    let mut rules = Vec::from_iter(view.all::<CallRule>().filter_map(|stored| match stored.spec {
        CallRule::Destination { service, subsets, .. } if service == key => Some((stored.meta.created_at, subsets)),
        _ => None,
    }));
    rules.sort_by_key(|(created_at, _)| *created_at);
    let mut found = BTreeMap::new();
    for (name, selector) in rules.into_iter().flat_map(|(_, subsets)| subsets) {
        let members = pods.iter().filter(|pod| spec.selects(&pod.labels) && selector.matches(&pod.labels));
        found.entry(name.clone()).or_insert_with(|| members.map(|pod| pod.address).collect());
    }
    found
}

/// A load balancer gets all its ports or none.
fn take_ports(holders: &mut BTreeMap<(Protocol, u16), String>, key: &str, spec: &ClusterService) -> Result<(), String> {
    let own = format!("the Service {key}");
    for (port @ (protocol, number), _) in spec.balancer_ports() {
        if let Some(holder) = holders.get(&port).filter(|holder| **holder != own) {
            return Err(format!(
                "{holder} uses port {number}/{protocol} on every host: choose another port, or use an Ingress"
            ));
        }
    }
    holders.extend(spec.balancer_ports().map(|(port, _)| (port, own.clone())));
    Ok(())
}

fn backend(service_name: &str, spec: &ClusterService, pod: &Pod) -> Option<ServiceBackend> {
    let task = &pod.task;
    // A successor that is only prepared is no pod yet. The members of a database need each other while they stop.
    let is_stopping = task.status.state == TaskState::Running && spec.includes_unready;
    let identity =
        task.identity().filter(|_| task.desired_state != TaskState::Ready && (task.is_wanted() || is_stopping))?;
    let hostname = match identity.naming {
        _ if identity.subdomain != service_name => String::new(),
        PodNaming::Ordinal { .. } => task.pod_name()?,
        PodNaming::Fixed(_) | PodNaming::Random { .. } => {
            task.indexed_name().unwrap_or_else(|| identity.hostname.clone())
        }
    };
    let number = |port: &ClusterPort| Some((port.name.clone(), port.target.number_in(pod.ports(), port.protocol)?));
    Some(ServiceBackend {
        address: pod.address,
        task: Some(task.id.clone()),
        node: task.node_id.clone(),
        hostname,
        is_ready: pod.is_reachable && (spec.includes_unready || task.can_serve()),
        ports: spec.ports.iter().filter_map(number).collect(),
    })
}

fn of_api(view: &View) -> ResolvedService {
    let number = view.settings().number(KUBERNETES_PORT);
    let port = ClusterPort {
        name: "https".to_owned(),
        protocol: Protocol::Tcp,
        port: 443,
        target: PortTarget::Number(number),
        node_port: None,
        app_protocol: None,
    };
    let managers = view.nodes().filter(|node| node.manager.is_some()).filter_map(|node| {
        Some(ServiceBackend {
            address: node.status.vtep()?,
            task: None,
            node: Some(node.id.clone()),
            hostname: String::new(),
            is_ready: node.status.state != NodeState::Down,
            ports: [(port.name.clone(), number)].into(),
        })
    });
    let backends = managers.collect();
    let spec = ClusterService { address: view.api_address(), ports: vec![port], ..ClusterService::default() };
    ResolvedService { spec, backends, ..ResolvedService::default() }
}

/// It has no backends, because each pod's own resolver answers.
fn of_dns(view: &View) -> ResolvedService {
    const PORT: u16 = 53;
    let ports = [("dns", Protocol::Udp), ("dns-tcp", Protocol::Tcp)].map(|(name, protocol)| ClusterPort {
        name: name.to_owned(),
        protocol,
        port: PORT,
        target: PortTarget::Number(PORT),
        node_port: None,
        app_protocol: None,
    });
    let address = view.pod_network().and_then(|network| network.spec.subnet).map(pod_gateway);
    let spec = ClusterService { address, ports: ports.into(), ..ClusterService::default() };
    ResolvedService { spec, ..ResolvedService::default() }
}

/// It has no ports, because its VIP passes all of them on.
fn of_docker(view: &View, service: &Service) -> Option<(String, ResolvedService)> {
    let (spec, network) = (&service.spec, &view.pod_network()?.id);
    if spec.workload.is_some() || !spec.networks().iter().any(|attachment| attachment.target == network.as_str()) {
        return None;
    }
    let backends = view.tasks_of_service(&service.id).filter(|task| task.is_live()).filter_map(|task| {
        Some(ServiceBackend {
            address: task.networks.iter().find(|attachment| attachment.network_id == *network)?.address.addr(),
            task: Some(task.id.clone()),
            node: task.node_id.clone(),
            hostname: String::new(),
            is_ready: task.can_serve() && is_reachable(view, task),
            ports: BTreeMap::new(),
        })
    });
    let address =
        service.endpoint.as_ref()?.virtual_ips.iter().find(|vip| vip.network_id == *network).map(|vip| vip.ip());
    let namespace = namespace_of_stack(spec.labels.get(STACK_LABEL).map(String::as_str));
    let resolved = ResolvedService {
        spec: ClusterService { address, ..ClusterService::default() },
        backends: backends.collect(),
        ..ResolvedService::default()
    };
    Some((format!("{namespace}/{}", dns_label(spec.short_name())), resolved))
}
