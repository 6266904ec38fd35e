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
    /// `None` for the first version, unless it holds shipped files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<BlobVersion>,
}

/// The content of a blob never changes. New content under the same name is another blob, such as `shop_db.v3`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobVersion {
    /// The plain name, which all versions share.
    pub of: String,
    /// Counted from 1.
    pub number: u64,
    pub origin: VersionOrigin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionOrigin {
    /// A user set it after this index of the log. The plain name means it at once.
    Direct { after_index: u64 },
    /// It was made for a revision of a stack. The plain name means it while a service has it or is about to get it.
    Revision,
    /// The same for a config that holds a stack's shipped files, which may be as confidential as a secret.
    Shipped,
}

impl<Id> Blob<Id> {
    /// The name without a version.
    pub fn plain_name(&self) -> &str {
        self.version.as_ref().map_or(&self.name, |version| &version.of)
    }

    pub fn number(&self) -> u64 {
        self.version.as_ref().map_or(1, |version| version.number)
    }

    /// The name that means this version for good, such as `shop_db.v1`.
    pub fn numbered_name(&self) -> String {
        numbered_name(self.plain_name(), self.number())
    }

    /// Whether a spec may give this name together with the blob's id.
    pub fn answers_to(&self, name: &str) -> bool {
        self.name == name || self.plain_name() == name
    }

    pub fn is_shipped(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version.origin == VersionOrigin::Shipped)
    }
}

pub fn numbered_name(plain_name: &str, number: u64) -> String {
    format!("{plain_name}.v{number}")
}

/// The only template driver.
pub const TEMPLATING_GOLANG: &str = "golang";

/// A secret must be smaller than this, in bytes (swarmkit `MaxSecretSize`).
pub const MAX_SECRET_BYTES: usize = 500 * 1024;
/// A config must be smaller than this, in bytes (swarmkit `MaxConfigSize`).
pub const MAX_CONFIG_BYTES: usize = 1000 * 1024;
