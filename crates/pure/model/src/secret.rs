//! Secrets and configs: named blobs that tasks get as files.

use serde::{Deserialize, Serialize};

use crate::{ConfigId, Labels, Meta, SecretId};

/// Bytes that must not be shown: `Debug` prints only the length.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretBytes(#[serde(with = "serde_bytes")] pub Vec<u8>);

impl std::fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SecretBytes({} bytes)", self.0.len())
    }
}

pub type Secret = Blob<SecretId>;
pub type Config = Blob<ConfigId>;

/// A secret or a config. The type of the id tells which.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Blob<Id> {
    pub id: Id,
    pub meta: Meta,
    pub name: String,
    pub labels: Labels,
    pub data: SecretBytes,
    /// Template driver that fills in the payload on the node that uses it: [`TEMPLATING_GOLANG`] or none.
    #[serde(default)]
    pub templating: Option<String>,
}

/// The only template driver.
pub const TEMPLATING_GOLANG: &str = "golang";

/// A secret must be smaller than this, in bytes (swarmkit `MaxSecretSize`).
pub const MAX_SECRET_BYTES: usize = 500 * 1024;
/// A config must be smaller than this, in bytes (swarmkit `MaxConfigSize`).
pub const MAX_CONFIG_BYTES: usize = 1000 * 1024;
