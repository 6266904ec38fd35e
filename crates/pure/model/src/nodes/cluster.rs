//! The cluster object: the swarm's settings, root CA, keys and join tokens.

use std::time::Duration;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::containers::secret::SecretBytes;
use crate::nodes::node::Role;
use crate::{ClusterId, JoinTokenId, Labels, Meta, Timestamp};

/// UDP port of VXLAN traffic without `--data-path-port`.
pub const DEFAULT_DATA_PATH_PORT: u16 = 4789;
/// TCP and UDP port of the gossip about which members are alive.
pub const GOSSIP_PORT: u16 = 7946;
/// Address pool of overlay subnets without `--default-addr-pool`.
pub const DEFAULT_POOL: &str = "10.0.0.0/8";
/// Prefix length of overlay subnets without `--default-addr-pool-mask-length`.
pub const DEFAULT_SUBNET_SIZE: u8 = 24;

/// Returns the pools of overlay subnets, and the default prefix length of such a subnet.
pub fn address_pools(cluster: Option<&Cluster>) -> (Vec<Ipv4Net>, u8) {
    match cluster {
        Some(cluster) if !cluster.default_address_pools.is_empty() => {
            (cluster.default_address_pools.clone(), cluster.subnet_size)
        }
        Some(_) | None => (DEFAULT_POOL.parse().into_iter().collect(), DEFAULT_SUBNET_SIZE),
    }
}

/// The replicated cluster object. An initialised swarm has exactly one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    pub meta: Meta,
    pub spec: ClusterSpec,
    pub root_ca: RootCa,
    /// Full `SWMTKN-1-…` strings, which include the CA digest.
    pub join_tokens: JoinTokens,
    /// Key that encrypts the managers' keys on disk; present exactly while `spec.auto_lock_managers` is set.
    #[serde(default)]
    pub unlock_key: Option<UnlockKey>,
    /// Pools that overlay subnets are cut from, `DefaultAddrPool`.
    pub default_address_pools: Vec<Ipv4Net>,
    /// Prefix length of the subnets cut from the pools, `SubnetSize`.
    pub subnet_size: u8,
    /// UDP port of VXLAN traffic, `DataPathPort`.
    pub data_path_port: u16,
    /// Time of the last root rotation.
    pub root_rotated_at: Timestamp,
    /// Key that encrypts gossip. A removed node still knows it, so the store drops the key on removal and the leader
    /// makes another.
    #[serde(default)]
    pub gossip_key: Option<GossipKey>,
}

impl Cluster {
    /// A cluster with Docker's defaults, and without root, tokens, keys and pools.
    pub fn new(id: ClusterId) -> Self {
        Self {
            id,
            meta: Meta::default(),
            spec: ClusterSpec::default(),
            root_ca: RootCa::default(),
            join_tokens: JoinTokens::default(),
            unlock_key: None,
            default_address_pools: Vec::new(),
            subnet_size: DEFAULT_SUBNET_SIZE,
            data_path_port: DEFAULT_DATA_PATH_PORT,
            root_rotated_at: Timestamp::ZERO,
            gossip_key: None,
        }
    }
}

/// Gossip key, shared by all members; secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipKey {
    /// Random number that tells two keys apart while one replaces the other.
    pub number: u32,
    /// 32 bytes.
    pub secret: SecretBytes,
}

/// Settings that `docker swarm update` can change. The defaults are Docker's (`defaultSwarmSpec` in moby).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSpec {
    pub name: String,
    pub labels: Labels,
    pub task_history_limit: i64,
    pub heartbeat_period: Duration,
    pub node_cert_expiry: Duration,
    pub snapshot_interval: u64,
    pub keep_old_snapshots: u64,
    pub log_entries_for_slow_followers: u64,
    pub election_tick: u32,
    pub heartbeat_tick: u32,
    pub auto_lock_managers: bool,
    pub external_cas: Vec<ExternalCa>,
    /// Incremented to request a new root, `docker swarm ca --rotate`.
    pub force_rotate: u64,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            name: "default".into(),
            labels: Labels::new(),
            task_history_limit: 5,
            heartbeat_period: Duration::from_secs(5),
            node_cert_expiry: Duration::from_secs(90 * 24 * 3600),
            snapshot_interval: 10_000,
            keep_old_snapshots: 0,
            log_entries_for_slow_followers: 500,
            election_tick: 10,
            heartbeat_tick: 1,
            auto_lock_managers: false,
            external_cas: Vec::new(),
            force_rotate: 0,
        }
    }
}

/// Root CA, which signs every node's certificate.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RootCa {
    /// PEM of the self-signed root certificate, which every node trusts.
    pub cert_pem: String,
    /// PEM of its private key; secret. Empty if only an external CA has the key.
    pub key_pem: String,
    /// `sha256:<hex>` of the certificate, which joining nodes pin.
    pub digest: String,
    /// PEM of this root signed by the previous one. It is sent with every certificate, for nodes that don't trust this
    /// root yet.
    pub cross_signed_pem: String,
    /// The next root, during a rotation.
    pub rotation: Option<RootRotation>,
    /// Value of `ClusterSpec::force_rotate` when the last rotation began.
    pub last_forced_rotation: u64,
}

impl RootCa {
    /// PEM of the certificate and key that sign new certificates: the next root's from the moment a rotation begins.
    pub fn signing(&self) -> (&str, &str) {
        match &self.rotation {
            Some(next) => (&next.cert_pem, &next.key_pem),
            None => (&self.cert_pem, &self.key_pem),
        }
    }

    /// PEM of the cross-signed root. It is sent with every certificate, so that nodes that trust only an older root
    /// accept it.
    pub fn intermediates(&self) -> &str {
        self.rotation.as_ref().map_or(&self.cross_signed_pem, |next| &next.cross_signed_pem)
    }
}

/// The next root during a rotation. It signs already, and is trusted through the old root until every node has a
/// certificate from it.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RootRotation {
    pub cert_pem: String,
    /// Secret; empty if only an external CA has it.
    pub key_pem: String,
    /// PEM of the new root signed by the old one.
    pub cross_signed_pem: String,
}

impl std::fmt::Debug for RootRotation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RootRotation(..)")
    }
}

/// An external CA that signs for a root, `--external-ca`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalCa {
    /// URL of a CFSSL `sign` endpoint, https.
    pub url: String,
    pub options: Labels,
    /// PEM of the root that it signs for; empty means the swarm's current root.
    pub ca_cert_pem: String,
}

impl std::fmt::Debug for RootCa {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RootCa").field("digest", &self.digest).finish_non_exhaustive()
    }
}

/// A join token that expires or has limited uses. The swarm stores only its digest, so it is shown once.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitedToken {
    pub id: JoinTokenId,
    pub role: Role,
    /// SHA-256 of the token's last part, in hex.
    pub secret_digest: String,
    pub created_at: Timestamp,
    /// `None`: valid until it is removed or used up, or the root is rotated.
    pub expires_at: Option<Timestamp>,
    /// Number of hosts that may join with it; `None` is unlimited.
    pub uses: Option<u32>,
    pub used: u32,
}

impl LimitedToken {
    /// Returns why the token is not valid at this time, and what to do; `None` if it is valid.
    pub fn refusal(&self, at: Timestamp) -> Option<String> {
        let role = match self.role {
            Role::Manager => "manager",
            Role::Worker => "worker",
        };
        let instead = format!("make another one on a manager with \"skep swarm join-token create --role {role}\"");
        if self.expires_at.is_some_and(|end| at >= end) {
            let end = self.expires_at.unwrap_or_default();
            return Some(format!("the join token expired at {end}: {instead}"));
        }
        match self.uses {
            Some(uses) if self.used >= uses => {
                Some(format!("the join token has reached its limit of {uses} uses: {instead}"))
            }
            Some(_) | None => None,
        }
    }
}

impl std::fmt::Debug for LimitedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LimitedToken").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Both join tokens in full; secret, so `Debug` omits the contents.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct JoinTokens {
    pub worker: String,
    pub manager: String,
}

impl std::fmt::Debug for JoinTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JoinTokens(..)")
    }
}

/// `SWMKEY-1-…` in full; secret, so `Debug` omits the contents.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnlockKey(pub String);

impl std::fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UnlockKey(..)")
    }
}
