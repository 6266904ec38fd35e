//! A registry login that the swarm stores, so that deploys need not send it.

use serde::{Deserialize, Serialize};

use crate::containers::secret::SecretBytes;

/// The resource is named by [`RegistryLogin::key`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryLogin {
    /// Empty if it is for the whole swarm.
    pub stack: String,
    /// The registry's host, such as `docker.io`.
    pub registry: String,
    pub username: String,
    /// A value of `X-Registry-Auth`.
    pub auth: SecretBytes,
}

impl RegistryLogin {
    pub fn key(stack: &str, registry: &str) -> String {
        if stack.is_empty() { registry.to_owned() } else { format!("{stack}@{registry}") }
    }
}
