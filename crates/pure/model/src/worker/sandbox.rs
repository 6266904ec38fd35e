//! The messages that request a container's sandbox, which is its network namespace, and that describe the result.
//!
//! The container engine knows nothing about networks, and the crate `net` knows nothing about containers. So the daemon
//! passes these messages between the two.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::networking::network::{Ipv6Pool, NetworkSpec};
use crate::services::service::Protocol;
use crate::{ContainerId, EndpointId, Labels, NetworkId, Timestamp};

/// Source of a container's network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkMode {
    /// Its own namespace with nothing but loopback.
    None,
    /// The host's namespace.
    Host,
    /// Another container's namespace.
    Container(ContainerId),
    /// Its own namespace with these endpoints.
    Private,
}

/// Request for a sandbox. It is complete, so that the sandbox can be made again after a restart of the daemon.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SandboxRequest {
    pub container_id: ContainerId,
    /// Without the leading slash.
    pub container_name: String,
    pub hostname: String,
    pub domainname: String,
    pub mode: NetworkMode,
    /// The container belongs to a task: the allocator chose its addresses.
    #[serde(default = "of_old")]
    pub is_task: bool,
    /// The task is a Kubernetes pod, which has one address, and the files that a kubelet writes.
    #[serde(default)]
    pub is_pod: bool,
    /// The container answers connections, but opens none beyond its networks.
    #[serde(default)]
    pub is_sealed: bool,
    pub endpoints: Vec<EndpointRequest>,
    /// Host ports to publish on bridge networks (`docker run -p`, and host-mode ports of services).
    pub publish: Vec<PublishRequest>,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// `name:address` pairs; `host-gateway` as address is the bridge's gateway.
    pub extra_hosts: Vec<String>,
}

/// Requests on disk may be older than the field. Only tasks were on the swarm's networks then.
fn of_old() -> bool {
    true
}

impl SandboxRequest {
    /// DNS names of the container on a network, its own name first.
    pub fn dns_names(&self, endpoint: &EndpointRequest) -> Vec<String> {
        let mut names = vec![self.container_name.clone()];
        let own = [self.container_id.short(), self.hostname.as_str()];
        for name in endpoint.aliases.iter().map(String::as_str).chain(own) {
            if !name.is_empty() && !names.iter().any(|known| known == name) {
                names.push(name.to_owned());
            }
        }
        names
    }
}

/// Request for an endpoint on one network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EndpointRequest {
    /// Name or id of a bridge network of this host, or the id of an overlay network.
    pub network: String,
    /// DNS names of the container on that network, besides its own.
    pub aliases: Vec<String>,
    /// Other containers on the network, by names that only this one uses (see [`parse_link`]).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<String>,
    /// A fixed address. On an overlay it is always present, from the allocator.
    pub address: Option<Ipv4Addr>,
    /// A fixed IPv6 address; on an overlay the one derived from `address`.
    #[serde(default)]
    pub address6: Option<Ipv6Addr>,
    pub mac: Option<[u8; 6]>,
    pub driver_options: BTreeMap<String, String>,
    /// The endpoint with the highest priority has the default route.
    #[serde(default)]
    pub gateway_priority: i64,
    /// Further addresses of the interface, which no pool manages.
    #[serde(default)]
    pub link_local: Vec<IpAddr>,
    /// Spec from which to make `network` if it does not exist: a node-local network of the swarm, named by its id.
    #[serde(default)]
    pub made_from: Option<Box<LocalNetworkSpec>>,
}

impl EndpointRequest {
    /// Name of the interface in the container, if the user chose one.
    pub fn interface_name(&self) -> Result<Option<&str>, String> {
        match self.driver_options.get("com.docker.network.endpoint.ifname").filter(|name| !name.is_empty()) {
            Some(name) if name.len() > 15 || name.starts_with('.') || name.contains(['/', ' ', ':', '%', '\0']) => {
                Err(format!("invalid interface name {name:?}"))
            }
            name => Ok(name.map(String::as_str)),
        }
    }

    /// Sysctls of the interface: paths below `/proc/sys/net`, with values.
    pub fn sysctls(&self, interface: &str) -> Result<Vec<(String, String)>, String> {
        let parse = |setting: &str| {
            let (key, value) = setting.split_once('=').filter(|(key, _)| !key.contains('/'))?;
            match key.split('.').collect::<Vec<_>>()[..] {
                ["net", family @ ("ipv4" | "ipv6" | "mpls"), group, "IFNAME" | "ifname", name] => {
                    Some((format!("{family}/{group}/{interface}/{name}"), value.to_owned()))
                }
                _ => None,
            }
        };
        let form = "represent 'net.X.Y.ethN.Z=V' as 'net.X.Y.IFNAME.Z=V', 'X' must be 'ipv4', 'ipv6' or 'mpls'";
        let settings =
            self.driver_options.get("com.docker.network.endpoint.sysctls").into_iter().flat_map(|all| all.split(','));
        settings
            .map(|text| parse(text).ok_or_else(|| format!("unrecognised network interface sysctl '{text}'; {form}")))
            .collect()
    }
}

/// Splits `container:alias`, or only `container`, into container and alias. Also takes an inspection's form,
/// `/container:/owner/alias`.
pub fn parse_link(link: &str) -> Result<(&str, &str), String> {
    let (container, alias) = link.split_once(':').unwrap_or((link, link));
    if link.is_empty() {
        return Err("empty string specified for links".to_owned());
    }
    if alias.contains(':') {
        return Err(format!("bad format for links: {link}"));
    }
    match container.strip_prefix('/') {
        Some(container) => Ok((container, alias.rsplit('/').next().unwrap_or_default())),
        None => Ok((container, alias)),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishRequest {
    pub container_port: u16,
    pub protocol: Protocol,
    pub host_ip: Option<IpAddr>,
    /// First and last acceptable port; `(0, 0)` is any free one.
    pub host_ports: (u16, u16),
}

/// A sandbox that was made.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sandbox {
    /// Path of the namespace, a bind mount; `None` in host mode.
    pub netns: Option<PathBuf>,
    pub endpoints: Vec<EndpointInfo>,
    pub published: Vec<PublishedPort>,
    /// Whole contents of the container's `/etc/hosts` and `/etc/resolv.conf`.
    pub hosts_file: String,
    pub resolv_conf: String,
}

/// An endpoint, as `NetworkSettings.Networks` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointInfo {
    pub network_id: NetworkIdOrLocal,
    pub network_name: String,
    #[serde(default)]
    pub driver: String,
    pub endpoint_id: EndpointId,
    /// `None` on a network without IPv4.
    pub address: Option<Ipv4Net>,
    pub gateway: Option<Ipv4Addr>,
    #[serde(default)]
    pub address6: Option<Ipv6Net>,
    #[serde(default)]
    pub gateway6: Option<Ipv6Addr>,
    pub mac: [u8; 6],
    pub aliases: Vec<String>,
    /// Names that resolve to it: container name, short id, aliases.
    pub dns_names: Vec<String>,
}

impl EndpointInfo {
    pub fn ipv4(&self) -> Option<Ipv4Addr> {
        self.address.map(|address| address.addr())
    }

    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.ipv4().map(IpAddr::V4).into_iter().chain(self.address6.map(|address| address.addr().into()))
    }
}

/// A swarm network's id, or the 64-digit id of a bridge network of this host.
pub type NetworkIdOrLocal = NetworkId;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedPort {
    pub container_port: u16,
    pub protocol: Protocol,
    pub host_ip: IpAddr,
    pub host_port: u16,
}

/// A network of this host: bridge, macvlan, host or none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LocalNetwork {
    /// 64 hex digits, or for a swarm's network its id in the swarm.
    pub id: NetworkId,
    pub created_at: Timestamp,
    pub spec: LocalNetworkSpec,
    /// Chosen at creation; `None` for host and none.
    pub subnet: Option<Ipv4Net>,
    pub gateway: Option<Ipv4Addr>,
    /// The gateway with the subnet's prefix length; `None` for a network without IPv6.
    #[serde(default)]
    pub gateway6: Option<Ipv6Net>,
    /// Containers that are connected now.
    pub endpoints: BTreeMap<ContainerId, EndpointInfo>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalNetworkSpec {
    pub name: String,
    /// `bridge`, `macvlan`, `ipvlan`, `host`, `null`, or the name of a plugin.
    pub driver: String,
    pub labels: Labels,
    pub options: BTreeMap<String, String>,
    pub internal: bool,
    pub attachable: bool,
    pub subnet: Option<Ipv4Net>,
    pub gateway: Option<Ipv4Addr>,
    pub ip_range: Option<Ipv4Net>,
    /// Addresses that are in use outside Docker, by a name for their user. No container gets one.
    pub auxiliary: BTreeMap<String, Ipv4Addr>,
    pub ipv6: bool,
    pub without_ipv4: bool,
    /// Stored and shown. The built-in address manager has no options, as in Docker.
    pub ipam_options: BTreeMap<String, String>,
    /// The user's IPv6 subnet. With `ipv6`, `None` means that one is chosen.
    pub pool6: Option<Ipv6Pool>,
    /// The object is a configuration for other networks, and no network itself.
    pub config_only: bool,
    /// Name of the configuration network that labels, options and addresses come from; empty for none.
    pub config_from: String,
    /// This host's part of a node-local swarm network. It exists while a container is connected to it.
    pub of_swarm: bool,
}

impl NetworkSpec {
    /// Spec of a node-local network for the hosts that make it.
    pub fn on_host(&self) -> LocalNetworkSpec {
        LocalNetworkSpec {
            name: self.name.clone(),
            driver: self.driver.clone(),
            labels: self.labels.clone(),
            internal: self.internal,
            attachable: self.attachable,
            ipv6: self.ipv6,
            config_from: self.config_from.clone(),
            of_swarm: true,
            ..LocalNetworkSpec::default()
        }
    }
}
