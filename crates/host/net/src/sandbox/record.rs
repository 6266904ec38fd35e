//! The record on disk of a container's network sandbox. A restarted daemon adopts the sandbox from this record.

use std::cmp::Reverse;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skep_model::kubernetes::services::{POD_NETWORK, pod_gateway};
use skep_model::networking::network::{GWBRIDGE_NETWORK_NAME, INGRESS_NETWORK_NAME};
use skep_model::worker::sandbox::{EndpointInfo, EndpointRequest, PublishedPort, SandboxRequest};
use skep_model::{ContainerId, NetworkId};
use skep_os::file::Durability;

use crate::bridge::DEFAULT_NETWORK;
use crate::bridge::driver::Port;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) request: SandboxRequest,
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) published: Vec<PublishedPort>,
    /// Network of the default route and the published ports.
    pub(crate) gateway: Option<NetworkId>,
    /// Network of the IPv6 default route.
    #[serde(default)]
    pub(crate) gateway6: Option<NetworkId>,
    /// Always 0. Earlier releases cannot read a record without it.
    next_interface: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    pub(crate) info: EndpointInfo,
    /// `eth0`, `eth1`, …
    pub(crate) name: String,
    pub(crate) kind: EndpointKind,
    #[serde(default)]
    pub(crate) gateway_priority: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EndpointKind {
    /// On a bridge of this host; `host_end` is the interface on the host.
    Bridge { host_end: String, internal: bool },
    /// On a macvlan or ipvlan network, or that of a plugin. skep has no interface for it on the host.
    Macvlan { internal: bool },
    /// On `docker_gwbridge`, for a container whose own networks do not lead out. Not shown to users.
    WayOut { host_end: String },
    /// On an overlay of the plan. The data plane manages its interface.
    Overlay { internal: bool },
}

impl Endpoint {
    pub(crate) fn port(&self) -> Port<'_> {
        Port {
            host_end: self.host_end().unwrap_or_default(),
            name: &self.name,
            address: self.info.address,
            address6: self.info.address6,
            mac: self.info.mac,
        }
    }

    pub(crate) fn host_end(&self) -> Option<&str> {
        match &self.kind {
            EndpointKind::Bridge { host_end, .. } | EndpointKind::WayOut { host_end } => Some(host_end),
            EndpointKind::Overlay { .. } | EndpointKind::Macvlan { .. } => None,
        }
    }

    pub(crate) fn is_overlay(&self) -> bool {
        matches!(self.kind, EndpointKind::Overlay { .. })
    }

    /// Returns whether the endpoint leads out of the host.
    pub(crate) fn is_way_out(&self) -> bool {
        match self.kind {
            EndpointKind::Bridge { internal, .. } | EndpointKind::Macvlan { internal } => !internal,
            EndpointKind::WayOut { .. } => true,
            EndpointKind::Overlay { .. } => self.info.gateway.is_some(),
        }
    }

    /// Returns whether published ports lead to the endpoint. On a macvlan network, a container has all ports of its own
    /// address.
    pub(crate) fn takes_ports(&self) -> bool {
        !matches!(self.kind, EndpointKind::Macvlan { .. })
    }

    fn is_visible(&self) -> bool {
        !matches!(self.kind, EndpointKind::WayOut { .. })
    }
}

impl Record {
    pub(crate) fn new(request: SandboxRequest) -> Self {
        Self { request, endpoints: Vec::new(), published: Vec::new(), gateway: None, gateway6: None, next_interface: 0 }
    }

    pub(crate) fn container(&self) -> &ContainerId {
        &self.request.container_id
    }

    /// Returns the name that the request asks for, or else the first free one.
    pub(crate) fn next_interface_name(&self, prefix: &str, request: &EndpointRequest) -> String {
        let is_chosen = |name: &str| self.request.endpoints.iter().any(|e| e.interface_name() == Ok(Some(name)));
        let is_free = |name: &String| !is_chosen(name) && self.endpoints.iter().all(|endpoint| endpoint.name != *name);
        if let Ok(Some(name)) = request.interface_name() {
            return name.to_owned();
        }
        (0..).map(|number: u32| format!("{prefix}{number}")).find(is_free).unwrap_or_default()
    }

    /// Endpoints that users see.
    pub(crate) fn visible_endpoints(&self) -> Vec<EndpointInfo> {
        let hides_gwbridge = self.request.is_task && self.endpoints.len() > 1;
        let is_shown =
            |e: &&Endpoint| e.is_visible() && !(hides_gwbridge && e.info.network_name == GWBRIDGE_NETWORK_NAME);
        self.endpoints.iter().filter(is_shown).map(|endpoint| endpoint.info.clone()).collect()
    }

    /// Endpoint for the default route: the one with the highest priority, and among equals the present one, else the
    /// first. An endpoint without IPv4 is the last choice.
    pub(crate) fn choose_gateway(&self) -> Option<&Endpoint> {
        let rank = |e: &&Endpoint| {
            (e.info.address.is_some(), e.gateway_priority, Some(&e.info.network_id) == self.gateway.as_ref())
        };
        self.endpoints.iter().rev().filter(|endpoint| endpoint.is_way_out()).max_by_key(rank)
    }

    /// Endpoint for the IPv6 default route: among those of the highest priority, the one with the IPv4 route.
    pub(crate) fn choose_gateway6(&self) -> Option<&Endpoint> {
        let first = self.choose_gateway();
        let leading_out = self.endpoints.iter().rev().filter(|e| e.info.address6.is_some() && e.is_way_out());
        leading_out.max_by_key(|endpoint| (endpoint.gateway_priority, Some(*endpoint) == first))
    }

    /// Returns whether the container needs `docker_gwbridge`: its networks lead out, but only over overlays.
    pub(crate) fn needs_way_out(&self) -> bool {
        self.is_on_open_overlay() && !self.endpoints.iter().any(Endpoint::is_way_out)
    }

    /// Returns whether any overlay of the container is not internal. If all are, `docker_gwbridge` must not lead it
    /// out.
    pub(crate) fn is_on_open_overlay(&self) -> bool {
        self.endpoints.iter().any(|endpoint| matches!(endpoint.kind, EndpointKind::Overlay { internal: false }))
    }

    /// Returns whether the container needs a resolver. On the default bridge, or without a network, it has no names to
    /// resolve.
    pub(crate) fn needs_resolver(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.is_visible() && endpoint.info.network_name != DEFAULT_NETWORK)
    }

    /// The address of the Service `kube-dns`, if the container is on the pods' network.
    pub(crate) fn kube_dns(&self) -> Option<Ipv4Addr> {
        let is_of_pods = |endpoint: &&Endpoint| endpoint.is_overlay() && endpoint.info.network_name == POD_NETWORK;
        self.endpoints.iter().find(is_of_pods)?.info.address.map(pod_gateway)
    }

    /// Networks whose names are looked up, in order.
    pub(crate) fn name_networks(&self) -> Vec<NetworkId> {
        let mut endpoints: Vec<&Endpoint> = self.endpoints.iter().filter(|endpoint| endpoint.is_visible()).collect();
        endpoints.sort_by_key(|endpoint| lookup_order(&self.request.container_name, &endpoint.info.network_name));
        endpoints.into_iter().map(|endpoint| endpoint.info.network_id.clone()).collect()
    }

    pub(crate) fn save(&self, directory: &Path) -> io::Result<()> {
        std::fs::create_dir_all(directory)?;
        skep_os::file::write(&path(directory, self.container()), &serde_json::to_vec(self)?, Durability::Renamed)
    }

    pub(crate) fn delete(directory: &Path, container: &ContainerId) -> io::Result<()> {
        match std::fs::remove_file(path(directory, container)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads all records of a directory. A record that cannot be read is removed.
    pub(crate) fn load_all(directory: &Path) -> Vec<Self> {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| {
                let path = entry.path();
                let record = std::fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
                if record.is_none() {
                    tracing::warn!(path = %path.display(), "removed an unreadable record of a sandbox");
                    let _ = std::fs::remove_file(&path);
                }
                record
            })
            .collect()
    }
}

fn path(directory: &Path, container: &ContainerId) -> PathBuf {
    directory.join(format!("{container}.json"))
}

/// Returns a key that sorts the networks of the container's own stack first, and the ingress network last. So `db` is
/// the own stack's database, even if another stack has a `db` on a shared network. A stack's containers and networks
/// have names that begin with `STACK_`.
fn lookup_order(container: &str, network: &str) -> (bool, Reverse<usize>) {
    let words = container.split_inclusive('_').zip(network.split_inclusive('_'));
    let common_words = words.take_while(|(own, other)| own == other && own.ends_with('_')).count();
    (network == INGRESS_NETWORK_NAME, Reverse(common_words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_looked_up_on_the_networks_of_the_own_stack_first() {
        let sorted = |container: &str| {
            let mut networks = [INGRESS_NETWORK_NAME, "shared", "my_blog_default", "my_shop_default"];
            networks.sort_by_key(|network| lookup_order(container, network));
            networks
        };
        assert_eq!(sorted("my_shop_web.1.x"), ["my_shop_default", "my_blog_default", "shared", INGRESS_NETWORK_NAME]);
        assert_eq!(sorted("web"), ["shared", "my_blog_default", "my_shop_default", INGRESS_NETWORK_NAME]);
    }
}
