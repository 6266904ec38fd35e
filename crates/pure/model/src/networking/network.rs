//! Swarm-scoped networks, such as overlays. The bridge networks of a single host are described in
//! [`crate::worker::sandbox`] instead, and are managed by the crate `net`.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::containers::secret::SecretBytes;
use crate::{ContainerId, Labels, Meta, NetworkId, NodeId, Timestamp};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Network {
    pub id: NetworkId,
    pub meta: Meta,
    pub spec: NetworkSpec,
    /// Subnet and VXLAN id; `None` until the allocator has chosen them.
    pub allocation: Option<NetworkAllocation>,
    /// Keys that encrypt frames between hosts; present exactly if `spec` asks for encryption.
    #[serde(default)]
    pub keys: Option<NetworkKeys>,
    /// Containers on the network that are no tasks: `docker run --network` on any host.
    #[serde(default)]
    pub attachments: BTreeMap<ContainerId, Attachment>,
}

impl Network {
    /// A network as requested: without subnet, keys and containers.
    pub fn new(id: NetworkId, spec: NetworkSpec) -> Self {
        Self { id, meta: Meta::default(), spec, allocation: None, keys: None, attachments: BTreeMap::new() }
    }
}

/// Endpoint of a container that is no task, on an attachable network (swarmkit makes a task of a special kind for it).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub node_id: NodeId,
    /// Chosen by the allocator. On a node-local network the host chooses it, and reports it once the container runs.
    pub address: Option<Ipv4Addr>,
    /// DNS names on the network, the container's own name first.
    pub names: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkSpec {
    pub name: String,
    pub labels: Labels,
    /// `overlay`, or one of [`NODE_LOCAL_DRIVERS`]; anything else is refused at creation.
    pub driver: String,
    pub driver_options: BTreeMap<String, String>,
    pub attachable: bool,
    pub internal: bool,
    pub ingress: bool,
    pub ipv6: bool,
    /// The user's choice; `None` lets the allocator choose. See [`SubnetChoice`].
    pub subnet: Option<Ipv4Net>,
    pub gateway: Option<Ipv4Addr>,
    pub ip_range: Option<Ipv4Net>,
    /// Addresses that are in use outside Docker, by a name for their user. No container gets one.
    pub auxiliary: BTreeMap<String, Ipv4Addr>,
    /// The user's IPv6 subnet. With `ipv6`, `None` means that one is chosen.
    pub pool6: Option<Ipv6Pool>,
    /// For a node-local network: name of the configuration network on each host that options and addresses come from;
    /// empty for none.
    pub config_from: String,
    /// `--ipam-opt`. They are stored and shown; the swarm's allocator reads none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ipam_options: BTreeMap<String, String>,
}

/// The meaning of the subnet in a spec. One that begins with `0.0.0.0` or `::` gives only a size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubnetChoice<Net> {
    /// Any free subnet of the default size.
    Any,
    /// Any free subnet with this prefix length.
    OfSize(u8),
    Exactly(Net),
}

impl<Net: Copy + PartialEq + Into<IpNet>> SubnetChoice<Net> {
    pub fn of(asked: Option<Net>) -> Self {
        let Some(asked) = asked else { return Self::Any };
        let subnet: IpNet = asked.into();
        match subnet.prefix_len() {
            _ if !subnet.addr().is_unspecified() => Self::Exactly(asked),
            0 => Self::Any,
            size => Self::OfSize(size),
        }
    }

    /// Whether a network with this subnet in its spec is what was asked for.
    pub fn accepts(self, subnet: Option<Net>) -> bool {
        match self {
            Self::Any => true,
            Self::OfSize(size) => subnet.is_some_and(|subnet| subnet.into().prefix_len() == size),
            Self::Exactly(asked) => subnet == Some(asked),
        }
    }
}

/// The IPv6 subnet a user chose for a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Pool {
    pub subnet: Ipv6Net,
    pub gateway: Option<Ipv6Addr>,
    pub ip_range: Option<Ipv6Net>,
    /// Addresses that are in use outside Docker, by a name for their user. No container gets one.
    pub auxiliary: BTreeMap<String, Ipv6Addr>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAllocation {
    pub vni: u32,
    pub subnet: Ipv4Net,
    pub gateway: Ipv4Addr,
    /// The IPv6 gateway with its subnet's prefix length, on a network that has IPv6.
    #[serde(default)]
    pub gateway6: Option<Ipv6Net>,
}

impl NetworkAllocation {
    /// Rule that derives IPv6 addresses from IPv4 ones, if the network has IPv6.
    pub fn dual_stack(&self) -> Option<DualStack> {
        self.gateway6.map(|gateway| DualStack { subnet: self.subnet, subnet6: gateway.trunc() })
    }
}

impl Network {
    /// Whether a task or service may get this address: it is in the subnet, and neither it nor the IPv6 address derived
    /// from it is reserved or the gateway's.
    pub fn gives(&self, address: Ipv4Addr) -> bool {
        let Some(allocation) = &self.allocation else { return false };
        let set_aside = self.spec.auxiliary.values().any(|other| *other == address);
        if set_aside || allocation.gateway == address || !allocation.subnet.contains(&address) {
            return false;
        }
        let Some(ipv6) = allocation.dual_stack().map(|dual| dual.ipv6(address)) else { return true };
        let mut set_aside = self.spec.pool6.iter().flat_map(|pool| pool.auxiliary.values());
        allocation.gateway6.is_none_or(|gateway| gateway.addr() != ipv6) && !set_aside.any(|other| *other == ipv6)
    }
}

/// The two subnets of a network with IPv6. An endpoint has the same host part in both: 10.0.5.7 in 10.0.5.0/24 goes
/// with fd00::7 in fd00::/64. So the IPv6 address follows from the IPv4 address, as the MAC does, and only the subnet
/// is allocated, stored and sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DualStack {
    pub subnet: Ipv4Net,
    /// At most [`DualStack::LONGEST_PREFIX`] bits long.
    pub subnet6: Ipv6Net,
}

impl DualStack {
    /// Longest IPv6 prefix that leaves room for the host part of every IPv4 subnet.
    pub const LONGEST_PREFIX: u8 = 96;

    pub fn ipv6(self, address: Ipv4Addr) -> Ipv6Addr {
        let place = u32::from(address) & u32::from(self.subnet.hostmask());
        Ipv6Addr::from(u128::from(self.subnet6.network()) | u128::from(place))
    }

    /// Returns the IPv4 address that belongs to this IPv6 address, if it is in the subnet.
    pub fn ipv4(self, ipv6: Ipv6Addr) -> Option<Ipv4Addr> {
        let place = u32::try_from(u128::from(ipv6) ^ u128::from(self.subnet6.network())).ok()?;
        let address = Ipv4Addr::from(u32::from(self.subnet.network()) | place);
        (self.ipv6(address) == ipv6).then_some(address)
    }

    /// Returns the IPv6 address with its subnet's prefix length.
    pub fn with_prefix(self, address: Ipv4Addr) -> Ipv6Net {
        Ipv6Net::new_assert(self.ipv6(address), self.subnet6.prefix_len())
    }
}

impl NetworkSpec {
    /// Encapsulation overhead per packet between hosts, in bytes.
    pub fn overhead(&self) -> u32 {
        if self.is_encrypted() {
            OVERLAY_UNDERLAY_MTU - ENCRYPTED_OVERLAY_MTU
        } else {
            OVERLAY_UNDERLAY_MTU - OVERLAY_MTU
        }
    }

    /// MTU of the network's containers: the requested one, else what the narrowest host link carries. Links are assumed
    /// to carry no more than the usual 1500 bytes, because the path between the hosts is unknown.
    pub fn mtu(&self, narrowest_link: Option<u32>) -> u32 {
        let asked = self.driver_options.get(MTU_OPTION).and_then(|text| text.parse().ok()).filter(|mtu| *mtu > 0);
        let link = narrowest_link.unwrap_or(OVERLAY_UNDERLAY_MTU).clamp(SMALLEST_LINK_MTU, OVERLAY_UNDERLAY_MTU);
        // Linux removes IPv6 from an interface with a smaller MTU. Frames that are too large for the link are
        // fragmented instead.
        let least = if self.ipv6 { IPV6_MTU } else { 0 };
        asked.unwrap_or((link - self.overhead()).max(least))
    }

    /// Returns the VXLAN id that the user asked for.
    ///
    /// # Errors
    ///
    /// The option is not a list of VXLAN ids.
    pub fn vxlan_id(&self) -> Result<Option<u32>, String> {
        let Some(list) = self.driver_options.get(VXLAN_ID_OPTION) else { return Ok(None) };
        let mut first = None;
        for word in list.split(',') {
            let id = word.parse().map_err(|_| format!("invalid vxlan id value {word:?} passed"))?;
            if id > VNI_LAST {
                return Err(format!("vxlan id {id} is not in the range from 0 to {VNI_LAST}"));
            }
            first = first.or(Some(id));
        }
        Ok(first)
    }

    /// Whether every host makes the network for itself, with its own addresses. The swarm has no subnet or VIP for it.
    pub fn is_node_local(&self) -> bool {
        NODE_LOCAL_DRIVERS.contains(&self.driver.as_str())
    }

    /// Whether frames between its hosts are encrypted. The option counts if it is present, whatever its value, as in
    /// Docker.
    pub fn is_encrypted(&self) -> bool {
        !self.is_node_local() && self.driver_options.contains_key(ENCRYPTED_OPTION)
    }
}

/// A key that encrypts frames of one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkKey {
    /// Ascending number, sent with every datagram.
    pub generation: u32,
    /// [`NETWORK_KEY_BYTES`] bytes.
    pub secret: SecretBytes,
}

/// Keys of an encrypted network: the previous, the current and the next one. A host accepts all three and sends with
/// the current one, so hosts that learn of a rotation at different times still understand each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkKeys {
    /// Ascending by generation.
    pub keys: Vec<NetworkKey>,
    /// Generation of the current key.
    pub current: u32,
    pub rotated_at: Timestamp,
    /// Number of rotations that must follow soon, because a removed node knows keys that are still accepted.
    pub hurried: u8,
}

impl NetworkKeys {
    /// Keys of a new network: the current and the next one.
    pub fn new(current: SecretBytes, next: SecretBytes, now: Timestamp) -> Self {
        let key = |generation, secret| NetworkKey { generation, secret };
        Self { keys: vec![key(1, current), key(2, next)], current: 1, rotated_at: now, hurried: 0 }
    }

    /// Makes the next key current, keeps the previous one, and adds `secret` as the next one.
    pub fn rotate(&mut self, secret: SecretBytes, now: Timestamp) {
        let before = self.current;
        self.current = before.saturating_add(1);
        self.keys.retain(|key| key.generation >= before);
        self.keys.push(NetworkKey { generation: self.current.saturating_add(1), secret });
        self.rotated_at = now;
        self.hurried = self.hurried.saturating_sub(1);
    }

    /// Requests as many rotations as it takes until no key of today is accepted.
    pub fn hurry(&mut self) {
        self.hurried = 3;
    }
}

/// Size of an AES-256 key.
pub const NETWORK_KEY_BYTES: usize = 32;
/// Driver option of an overlay that encrypts frames between hosts.
pub const ENCRYPTED_OPTION: &str = "encrypted";
/// First VXLAN id that the allocator chooses (swarmkit `vxlanIDStart`), and the last.
pub const VNI_START: u32 = 4096;
pub const VNI_LAST: u32 = (1 << 24) - 1;
/// Driver option of an overlay with the VXLAN ids to use, a list of one per subnet.
pub const VXLAN_ID_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";
/// Name of the overlay network that carries the mesh.
pub const INGRESS_NETWORK_NAME: &str = "ingress";
/// Bridge that connects tasks to the outside. Tools expect this name.
pub const GWBRIDGE_NETWORK_NAME: &str = "docker_gwbridge";
/// Predefined networks of every host that services can join (swarmkit `PredefinedNetworks`).
pub const HOST_NETWORKS: [&str; 2] = [HOST, BRIDGE];
/// Network that stands for the host's own namespace.
pub const HOST: &str = "host";
/// Network of a container that names none.
pub const BRIDGE: &str = "bridge";
/// Drivers of swarm networks that every host makes for itself.
pub const NODE_LOCAL_DRIVERS: [&str; 2] = ["bridge", "macvlan"];
/// Driver option of an overlay that sets its MTU.
pub const MTU_OPTION: &str = "com.docker.network.driver.mtu";
/// Assumed MTU of a host's link that reports no smaller one.
pub const OVERLAY_UNDERLAY_MTU: u32 = 1500;
/// Lower bound for the MTU of a host's link; IPv4 barely works below it.
const SMALLEST_LINK_MTU: u32 = 576;
/// MTU of an overlay over a 1500-byte underlay: VXLAN takes 50 bytes.
pub const OVERLAY_MTU: u32 = 1450;
/// MTU of an encrypted overlay over the same underlay: encryption takes 110 bytes.
pub const ENCRYPTED_OVERLAY_MTU: u32 = 1390;

/// Smallest MTU of a link that carries IPv6 (RFC 8200).
pub const IPV6_MTU: u32 = 1280;

/// The MAC of an endpoint, derived from its address as Docker does (`02:42:` + IPv4), so that a moved address keeps its
/// MAC and remote neighbour entries stay valid.
pub fn mac_of(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    [0x02, 0x42, a, b, c, d]
}

/// Returns an IPv6 subnet for a network whose user chose none: a /64 of the unique local addresses (RFC 4193). Its 40
/// random bits are a hash of the network's id, so every host and every leader finds the same one, and no two networks
/// share one.
pub fn unique_local_subnet(id: &NetworkId) -> Ipv6Net {
    let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = id.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, fnv);
    let [.., a, b, c, d, e] = hash.to_be_bytes();
    let group = |high, low| u16::from_be_bytes([high, low]);
    let address = Ipv6Addr::new(group(0xfd, a), group(b, c), group(d, e), 0, 0, 0, 0, 0);
    Ipv6Net::new_assert(address, 64)
}

/// Returns the IPv6 subnet of a network: the one that its user chose, or its [`unique_local_subnet`] in the chosen
/// size.
///
/// # Errors
///
/// The size leaves no room for the random bits.
pub fn subnet6(id: &NetworkId, pool: Option<&Ipv6Pool>) -> Result<Ipv6Net, String> {
    const SHORTEST_PREFIX: u8 = 48;
    match SubnetChoice::of(pool.map(|pool| pool.subnet)) {
        SubnetChoice::Any => Ok(unique_local_subnet(id)),
        SubnetChoice::OfSize(size @ SHORTEST_PREFIX..) => Ok(Ipv6Net::new_assert(unique_local_subnet(id).addr(), size)),
        SubnetChoice::OfSize(size) => Err(no_pool_for(size)),
        SubnetChoice::Exactly(subnet) => Ok(subnet.trunc()),
    }
}

/// The error for a subnet by size that is larger than every pool.
pub fn no_pool_for(size: u8) -> String {
    format!("invalid address pool: no default pool is as large as a /{size}; ask for a smaller subnet, or name one")
}

/// Default IPv6 gateway: the first address after the subnet's own.
pub fn first_host6(subnet: Ipv6Net) -> Ipv6Addr {
    let first = u128::from(subnet.network()).saturating_add(1);
    Ipv6Addr::from(first.min(u128::from(subnet.broadcast())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network() -> Network {
        let pool6 = Ipv6Pool {
            subnet: "fd00:a::/64".parse().unwrap(),
            gateway: None,
            ip_range: None,
            auxiliary: [("nas".to_owned(), "fd00:a::9".parse().unwrap())].into(),
        };
        let allocation = NetworkAllocation {
            vni: 4097,
            subnet: "10.0.4.0/23".parse().unwrap(),
            gateway: "10.0.4.1".parse().unwrap(),
            gateway6: Some("fd00:a::1fe/64".parse().unwrap()),
        };
        let spec = NetworkSpec { ipv6: true, pool6: Some(pool6), ..NetworkSpec::default() };
        Network { allocation: Some(allocation), ..Network::new("n".parse().unwrap(), spec) }
    }

    #[test]
    fn a_network_with_ipv6_has_at_least_its_smallest_mtu() {
        let spec = |ipv6| NetworkSpec { ipv6, ..NetworkSpec::default() };
        assert_eq!((spec(false).mtu(Some(1300)), spec(true).mtu(Some(1300))), (1250, 1280));
        assert_eq!(spec(true).mtu(None), 1450);
    }

    #[test]
    fn an_endpoint_has_the_same_host_part_in_both_subnets() {
        let dual = network().allocation.unwrap().dual_stack().unwrap();
        for (ipv4, ipv6) in [("10.0.4.0", "fd00:a::"), ("10.0.4.7", "fd00:a::7"), ("10.0.5.7", "fd00:a::107")] {
            assert_eq!(dual.ipv6(ipv4.parse().unwrap()).to_string(), ipv6);
            assert_eq!(dual.ipv4(ipv6.parse().unwrap()), ipv4.parse().ok());
        }
        for stranger in ["fd00:a::207", "fd00:a::1:0:0:7", "fd00:b::7", "fe80::7"] {
            assert_eq!(dual.ipv4(stranger.parse().unwrap()), None, "{stranger}");
        }
    }

    #[test]
    fn reserved_addresses_of_either_subnet_are_not_given_out() {
        let network = network();
        let given = |text: &str| network.gives(text.parse().unwrap());
        assert!(given("10.0.4.2") && given("10.0.5.9"));
        for (address, why) in [("10.0.4.1", "gateway"), ("10.0.5.254", "IPv6 gateway"), ("10.0.4.9", "IPv6 auxiliary")]
        {
            assert!(!given(address), "{why}");
        }
        assert!(!given("10.0.6.2"), "another subnet");
    }

    #[test]
    fn a_chosen_ipv6_subnet_is_unique_local_and_follows_from_the_id() {
        let of = |id: &str| unique_local_subnet(&id.parse().unwrap());
        assert_eq!(of("abc"), of("abc"));
        assert_ne!(of("abc"), of("abd"));
        assert!("fd00::/8".parse::<Ipv6Net>().unwrap().contains(&of("abc")) && of("abc").prefix_len() == 64);
        assert_eq!(first_host6("fd00::/64".parse().unwrap()).to_string(), "fd00::1");
    }

    #[test]
    fn an_unspecified_subnet_gives_only_a_size() {
        let net = |text: &str| text.parse::<Ipv4Net>().ok();
        assert_eq!(SubnetChoice::of(net("0.0.0.0/0")), SubnetChoice::Any);
        let by_size = SubnetChoice::of(net("0.0.0.0/26"));
        assert!(by_size.accepts(net("0.0.0.0/26")) && by_size.accepts(net("10.0.1.64/26")));
        assert!(!by_size.accepts(net("10.0.1.0/24")) && !by_size.accepts(None));

        let id = "n".parse().unwrap();
        let six = |text: &str| {
            let pool = Ipv6Pool { subnet: text.parse().unwrap(), ..network().spec.pool6.unwrap() };
            subnet6(&id, Some(&pool)).map(|subnet| subnet.to_string())
        };
        assert_eq!(six("::/96"), Ok(format!("{}/96", unique_local_subnet(&id).addr())));
        assert_eq!(six("::/40"), Err(no_pool_for(40)));
    }
}
