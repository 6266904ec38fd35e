//! Configuration of container networking on this host.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use ipnet::Ipv4Net;
use skep_model::networking::dns::{Answer, Question, Zone};
use skep_model::nodes::kernel::DisabledFeatures;
use skep_os::companion::Launcher;

/// Begins the name of the link between a host and its Kubernetes pods.
pub(crate) const POD_LINK_PREFIX: &str = "pod-";

/// Pure answer function of the resolver (`agent::dns::answer`). Takes the zones in the order of the container's
/// networks.
pub type AnswerFn = fn(&[&Zone], &Question) -> Answer;

/// Pool of subnets with prefix length `size`, taken from `base` (dockerd `--default-address-pool base=…,size=…`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressPool {
    pub base: Ipv4Net,
    pub size: u8,
}

#[derive(Clone, Debug)]
pub struct NetConfig {
    /// Networks of this host are stored in `<data_root>/network/local.json`.
    pub data_root: PathBuf,
    /// Namespaces are mounted at `<exec_root>/netns/<container id>`; records of sandboxes are in `<exec_root>/net/`.
    pub exec_root: PathBuf,
    /// Four hex digits that tell this daemon's names in the kernel from another's.
    pub tag: String,
    /// Pools for networks without a subnet of their own. Empty means Docker's defaults.
    pub default_address_pools: Vec<AddressPool>,
    /// Address and subnet of `docker0` (dockerd `--bip`).
    pub bip: Option<Ipv4Net>,
    /// False with `--bridge none`: containers that name no network have only loopback.
    pub default_bridge: bool,
    /// Subnet for addresses of containers on `docker0`, a part of the bridge's (dockerd `--fixed-cidr`).
    pub fixed_cidr: Option<Ipv4Net>,
    /// MTU of `docker0` (dockerd `--mtu`).
    pub mtu: Option<u32>,
    /// Containers on `docker0` may talk to each other (dockerd `--icc`).
    pub icc: bool,
    /// Masquerade packets that leave `docker0` (dockerd `--ip-masq`).
    pub ip_masq: bool,
    /// Host address for published ports on `docker0` that name none (dockerd `--ip`).
    pub publish_address: Ipv4Addr,
    /// Driver -> default options of its networks (dockerd `--default-network-opt`).
    pub default_network_options: BTreeMap<String, BTreeMap<String, String>>,
    /// Name servers, search domains and options of containers that set none, instead of the host's (dockerd `--dns`,
    /// `--dns-search`, `--dns-opt`).
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// Addresses behind `host-gateway` in `--add-host`. Empty means the address of `docker0` (dockerd
    /// `--host-gateway-ip`).
    pub host_gateways: Vec<IpAddr>,
    pub answer: AnswerFn,
    /// Kernel features to leave unused even if the kernel has them.
    pub kernel_without: DisabledFeatures,
    /// The host's resolver configuration, `/etc/resolv.conf`.
    pub resolv_conf: PathBuf,
    /// Upstream servers of systemd-resolved, read if `resolv_conf` names only its stub.
    pub resolved_conf: PathBuf,
    /// The host's `/etc/hosts`, for containers that share the host's namespace.
    pub hosts: PathBuf,
    /// D-Bus system socket, over which skep talks to firewalld.
    pub system_bus: PathBuf,
    /// Starts the processes that outlive the daemon. Without it, the tunnel, the relay and the resolvers' sockets end
    /// with this process, and there is no proxy.
    pub companions: Option<Launcher>,
}

impl NetConfig {
    pub fn new(
        data_root: impl Into<PathBuf>,
        exec_root: impl Into<PathBuf>,
        tag: impl Into<String>,
        answer: AnswerFn,
    ) -> Self {
        Self {
            data_root: data_root.into(),
            exec_root: exec_root.into(),
            tag: tag.into(),
            default_address_pools: Vec::new(),
            bip: None,
            default_bridge: true,
            fixed_cidr: None,
            mtu: None,
            icc: true,
            ip_masq: true,
            publish_address: Ipv4Addr::UNSPECIFIED,
            default_network_options: BTreeMap::new(),
            dns: Vec::new(),
            dns_search: Vec::new(),
            dns_options: Vec::new(),
            host_gateways: Vec::new(),
            answer,
            kernel_without: DisabledFeatures::default(),
            resolv_conf: "/etc/resolv.conf".into(),
            resolved_conf: "/run/systemd/resolve/resolv.conf".into(),
            hosts: "/etc/hosts".into(),
            system_bus: "/run/dbus/system_bus_socket".into(),
            companions: None,
        }
    }
}
