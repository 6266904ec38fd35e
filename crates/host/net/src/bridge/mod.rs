//! Networks that exist on this host only, their subnets, and the Linux bridges that carry them.
//!
//! [`Networks`] holds the networks as plain data: their names, address pools, addresses and endpoints. [`driver`]
//! creates the networks in the kernel. [`rules`] and [`rules6`] are the firewall rules for IPv4 and IPv6. This module
//! must not know about overlays or containers' files.

pub(crate) mod default;
pub(crate) mod driver;
pub(crate) mod macvlan;
mod networks;
mod options;
mod parent;
pub(crate) mod plugin;
mod pool;
pub(crate) mod rules;
pub(crate) mod rules6;

pub(crate) use networks::{Networks, Stored, gwbridge_spec, is_predefined};
pub(crate) use pool::{ReachableSubnet, Via};

/// Names and options that Docker defines.
pub(crate) const DEFAULT_NETWORK: &str = "bridge";
pub(crate) const DEFAULT_BRIDGE: &str = "docker0";
pub(crate) mod option {
    pub(crate) const LINK_NAME: &str = "com.docker.network.bridge.name";
    pub(crate) const ICC: &str = "com.docker.network.bridge.enable_icc";
    pub(crate) const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";
    pub(crate) const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
    pub(crate) const PARENT: &str = "parent";
    pub(crate) const IPVLAN_MODE: &str = "ipvlan_mode";
    pub(crate) const IPVLAN_FLAG: &str = "ipvlan_flag";
    /// Source address of connections to the outside.
    pub(crate) const HOST_IPV4: &str = "com.docker.network.host_ipv4";
    pub(crate) const MACVLAN_MODE: &str = "macvlan_mode";
    pub(crate) const MTU: &str = "com.docker.network.driver.mtu";
    pub(crate) const DEFAULT_BRIDGE: &str = "com.docker.network.bridge.default_bridge";
    pub(crate) const INHIBIT_IPV4: &str = "com.docker.network.bridge.inhibit_ipv4";
    pub(crate) const INTERFACE_PREFIX: &str = "com.docker.network.container_iface_prefix";
    pub(crate) const GATEWAY_MODES: [&str; 2] =
        ["com.docker.network.bridge.gateway_mode_ipv4", "com.docker.network.bridge.gateway_mode_ipv6"];
}

/// Prefix of interface names in containers, unless the network has another one.
pub(crate) const INTERFACE_PREFIX: &str = "eth";

/// Whether a network's driver is a plugin. The driver is empty in the records of the first release.
fn is_plugin(driver: &str) -> bool {
    !matches!(driver, "" | "bridge" | "macvlan" | "ipvlan" | "overlay" | "host" | "null")
}
