//! Finds where a request to the subresource `proxy` goes: to a port of one pod, or to a node's kubelet.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use serde_json::Value;
use skep_access::KUBELET_PORT;
use skep_control::pod_network::Services;
use skep_kubeapi::Status;
use skep_model::NodeId;
use skep_model::kubernetes::services::{PortTarget, ServiceBackend};
use skep_model::services::service::Protocol;
use skep_model::services::task::Task;
use skep_store::View;

use super::containers::{ContainerRequest, Order, container_id, running_position};
use super::target::{ProxyAddress, Target, unknown_path};
use crate::json::Json;
use crate::{names, nodes, read};

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The parts of a proxy's path, still percent-encoded.
#[derive(Debug, PartialEq, Eq)]
pub struct ProxyPath<'a> {
    /// All up to `/proxy`.
    pub prefix: &'a str,
    /// The segment with the name, the scheme and the port.
    pub address: &'a str,
    /// The path for the pod. It is empty or begins with a slash.
    pub rest: String,
}

impl<'a> ProxyPath<'a> {
    pub fn split(target: &Target, path: &'a str) -> Result<Self, Status> {
        let shape = if target.resource.is_namespaced { "/api/v1/namespaces/_/_/_/proxy" } else { "/api/v1/_/_/proxy" };
        let end = path.match_indices('/').nth(shape.matches('/').count()).map_or(path.len(), |(index, _)| index);
        let (prefix, rest) = path.split_at(end);
        let (_, address) =
            prefix.strip_suffix("/proxy").and_then(|start| start.rsplit_once('/')).ok_or_else(unknown_path)?;
        // Generated clients encode the slashes of the path, and Kubernetes decodes them.
        Ok(Self { prefix, address, rest: rest.replace("%2F", "/").replace("%2f", "/") })
    }
}

pub enum Destination {
    Kubelet(NodeId),
    Pod(PodPort),
}

pub struct PodPort {
    pub task: Arc<Task>,
    pub address: SocketAddrV4,
}

impl PodPort {
    pub fn container_request(&self) -> Result<ContainerRequest, Status> {
        let started = self.task.node_id.clone().zip(container_id(&self.task, running_position(&self.task)));
        let (node_id, id) = started.ok_or_else(|| unavailable("the pod has not started yet"))?;
        Ok(ContainerRequest {
            task: self.task.clone(),
            node_id,
            container_id: id.to_owned(),
            order: Order::Dial(self.address),
        })
    }
}

pub fn unavailable(why: impl Into<String>) -> Status {
    Status::new(503, "ServiceUnavailable", why)
}

/// `target` has the name that was authorized. `random` chooses among the pods of a Service.
pub fn destination(view: &View, target: &Target, asked: &ProxyAddress<'_>, random: u32) -> Result<Destination, Status> {
    match target.resource.plural {
        "nodes" => of_node(view, target, asked.port),
        "services" => of_service(view, target, asked.port, random).map(Destination::Pod),
        _ => of_pod(view, target, asked).map(Destination::Pod),
    }
}

fn of_pod(view: &View, target: &Target, asked: &ProxyAddress<'_>) -> Result<PodPort, Status> {
    let name = &target.name;
    let Some(task) = names::find_task(view, &target.namespace, name) else {
        read::get(view, target.resource, &target.namespace, name)?;
        return Err(unavailable(format!("the pod {name} does not run")));
    };
    let named = |port: &str| PortTarget::Name(port.to_owned()).number_in(&task.identity()?.ports, Protocol::Tcp);
    let unknown = || Status::bad_request(format!("the pod {name} has no port {:?}: use a number", asked.port));
    let port = match asked.port {
        "" => declared_ports(task).first().copied().unwrap_or(if asked.is_https { HTTPS_PORT } else { HTTP_PORT }),
        port => port.parse().ok().or_else(|| named(port)).ok_or_else(unknown)?,
    };
    port_of(view, task, port)
}

fn of_service(view: &View, target: &Target, port: &str, random: u32) -> Result<PodPort, Status> {
    let Target { namespace, name, .. } = target;
    let services = Services::of(view);
    let service =
        services.0.get(&format!("{namespace}/{name}")).ok_or_else(|| Status::not_found(target.resource, name))?;
    let number = port.parse().ok();
    let mut of_tcp = service.spec.ports.iter().filter(|listed| listed.protocol == Protocol::Tcp);
    let listed = of_tcp.find(|listed| port.is_empty() || listed.name == port || Some(listed.port) == number);
    if listed.is_none() && !service.spec.ports.is_empty() {
        return Err(unavailable(format!("no service port {port} found for service {name:?}")));
    }
    let reach = |backend: &ServiceBackend| {
        let task = pod_behind(view, namespace, backend)?;
        match listed {
            Some(listed) => Some((task, *backend.ports.get(&listed.name)?)),
            // A Docker service lists no ports, and passes all of them on.
            None if task.identity().is_none() => Some((task, number?)),
            None => None,
        }
    };
    let ready = Vec::from_iter(service.backends.iter().filter(|backend| backend.is_ready).filter_map(reach));
    if ready.is_empty() {
        return Err(unavailable(format!("no endpoints available for service {name:?}")));
    }
    let (task, port) = ready[random as usize % ready.len()];
    port_of(view, task, port)
}

/// Endpoints that a client wrote may have any address. Only the pods of the Service's namespace count.
fn pod_behind<'a>(view: &'a View, namespace: &str, backend: &ServiceBackend) -> Option<&'a Arc<Task>> {
    let is_own = |task: &&Arc<Task>| names::pod_of(view, task).is_some_and(|(own, _)| own == namespace);
    match &backend.task {
        Some(id) => view.task(id).filter(is_own),
        None => {
            view.tasks().filter(|task| task.is_live() && address_of(view, task) == Some(backend.address)).find(is_own)
        }
    }
}

fn of_node(view: &View, target: &Target, port: &str) -> Result<Destination, Status> {
    let name = &target.name;
    let node = nodes::show::by_name(view).remove(name).ok_or_else(|| Status::not_found(target.resource, name))?;
    let port = match port.parse() {
        Ok(KUBELET_PORT) => return Ok(Destination::Kubelet(node.id.clone())),
        Ok(number) => number,
        Err(_) if port.is_empty() => return Ok(Destination::Kubelet(node.id.clone())),
        Err(_) => return Err(Status::bad_request(format!("invalid port {port:?}: use a number"))),
    };
    let mut on_host = view.tasks_of_node(&node.id).filter(|task| task.is_live() && task.networks.is_empty());
    let task = on_host.find(|task| declared_ports(task).contains(&port));
    let task = task.ok_or_else(|| unavailable(format!("no pod on the network of {name} declares port {port}")))?;
    port_of(view, task, port).map(Destination::Pod)
}

fn port_of(view: &View, task: &Arc<Task>, port: u16) -> Result<PodPort, Status> {
    let address = address_of(view, task).ok_or_else(|| unavailable("the pod has no address yet"))?;
    // The other ports at a host's address belong to the host's own servers.
    if task.networks.is_empty() && !declared_ports(task).contains(&port) {
        let why =
            format!("the pod has no address of its own: declare port {port} in its container, or use port-forward");
        return Err(Status::bad_request(why));
    }
    Ok(PodPort { task: task.clone(), address: SocketAddrV4::new(address, port) })
}

fn address_of(view: &View, task: &Task) -> Option<Ipv4Addr> {
    match task.networks.first() {
        Some(attachment) => Some(attachment.address.addr()),
        None => view.node(task.node_id.as_ref()?)?.status.vtep(),
    }
}

/// The TCP ports of all containers, also those without a name.
fn declared_ports(task: &Task) -> Vec<u16> {
    let template: Value =
        task.identity().and_then(|identity| serde_json::from_str(&identity.template).ok()).unwrap_or_default();
    let containers = ["containers", "initContainers"].into_iter().flat_map(|key| template["spec"][key].items());
    let ports = containers.flat_map(|container| container["ports"].items());
    let of_tcp = ports.filter(|port| matches!(port["protocol"].text(), "" | "TCP"));
    of_tcp.filter_map(|port| port["containerPort"].as_u64()?.try_into().ok()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::serving::query::Query;
    use crate::testing::Cluster;

    fn target(path: &str) -> Target {
        Target::parse(&Default::default(), "GET", path, &Query::default()).unwrap().unwrap()
    }

    #[test]
    fn the_path_is_split_at_the_subresource() {
        let prefix = "/api/v1/namespaces/proxy/pods/proxy/proxy";
        let path = format!("{prefix}/proxy%2Fa%20b/");
        let expected = ProxyPath { prefix, address: "proxy", rest: "/proxy/a%20b/".into() };
        assert_eq!(ProxyPath::split(&target(&path), &path).unwrap(), expected);
    }

    #[test]
    fn a_request_reaches_only_the_ports_of_a_pod() {
        let mut cluster = Cluster::new();
        let mut add = |kind: &str, name: &str, mut object: Value| {
            object["apiVersion"] = "v1".into();
            object["kind"] = kind.into();
            object["metadata"] = json!({"name": name, "labels": {"app": name}});
            cluster.apply(&object.to_string()).unwrap();
        };
        let ports = json!([{"containerPort": 81}, {"name": "admin", "containerPort": 82}]);
        let containers = json!([{"name": "main", "image": "busybox", "ports": ports}]);
        add("Pod", "web", json!({"spec": {"containers": containers}}));
        add("Pod", "agent", json!({"spec": {"containers": containers, "hostNetwork": true, "nodeName": "node1"}}));
        let ports = json!([{"name": "ui", "port": 80, "targetPort": "admin"}]);
        add("Service", "web", json!({"spec": {"selector": {"app": "web"}, "ports": ports}}));
        add("Service", "far", json!({"spec": {"ports": [{"port": 80}]}}));
        add("Endpoints", "far", json!({"subsets": [{"addresses": [{"ip": "192.0.2.99"}], "ports": [{"port": 80}]}]}));
        cluster.settle();
        for (object, expected) in [
            ("pods/web", Ok(81)),
            ("pods/https:web:admin", Ok(82)),
            ("pods/web:22", Ok(22)),
            ("pods/web:other", Err(400)),
            ("pods/agent:82", Ok(82)),
            ("pods/agent:22", Err(400)),
            ("services/web:ui", Ok(82)),
            ("services/web:80", Ok(82)),
            ("services/web:81", Err(503)),
            ("services/far", Err(503)),
            ("services/kubernetes", Err(503)),
            ("nodes/node1", Ok(KUBELET_PORT)),
            ("nodes/node1:81", Ok(81)),
            ("nodes/node1:22", Err(503)),
        ] {
            let (plural, address) = object.split_once('/').unwrap();
            let namespace = if plural == "nodes" { "" } else { "namespaces/default/" };
            let target = target(&format!("/api/v1/{namespace}{object}/proxy"));
            let port = match destination(cluster.view(), &target, &ProxyAddress::parse(address).unwrap(), 7) {
                Ok(Destination::Kubelet(_)) => Ok(KUBELET_PORT),
                Ok(Destination::Pod(pod)) => Ok(pod.address.port()),
                Err(status) => Err(status.code()),
            };
            assert_eq!(port, expected, "{object}");
        }
    }
}
