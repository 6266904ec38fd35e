//! The setting `network.encryption`, which encrypts all overlays of a swarm (ADR 0047).

use std::net::Ipv4Addr;

use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use crate::NetworkId;
use crate::containers::secret::SecretBytes;
use crate::networking::network::{NetworkKey, NetworkKeys};

pub const OFF: &str = "off";
pub const PUBLIC: &str = "public";
pub const ALWAYS: &str = "always";

/// The resource exists unless the setting is off. Only managers have these keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayEncryption {
    pub keys: NetworkKeys,
    /// False if it applies only while a host has a public address.
    pub is_always: bool,
}

impl OverlayEncryption {
    /// Derives the keys of one network, so that a host can read only the networks that it is on.
    pub fn keys_of(&self, network: &NetworkId) -> NetworkKeys {
        let keys = self.keys.keys.iter().filter_map(|key| {
            let derived = Hmac::<Sha256>::new_from_slice(&key.secret.0).ok()?.chain_update(network.as_str()).finalize();
            Some(NetworkKey { generation: key.generation, secret: SecretBytes(derived.into_bytes().to_vec()) })
        });
        NetworkKeys { keys: keys.collect(), ..self.keys }
    }
}

/// Whether packets to this address may cross the internet.
pub fn is_public(address: Ipv4Addr) -> bool {
    // 100.64.0.0/10 is of providers and VPNs such as Tailscale, and 198.18.0.0/15 of test networks.
    let is_reserved = matches!(address.octets(), [100, 64..128, ..] | [198, 18 | 19, ..]);
    !(address.is_private() || address.is_loopback() || address.is_link_local() || is_reserved)
}
