//! Objects of the Kubernetes API, as the store keeps them (ADR 0041).
//!
//! Only the crate `kube` reads a document's JSON. The leader and the agents read what it was compiled to: services, and
//! the typed resources of the modules below, which the document owns.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Labels;
use crate::secret::SecretBytes;

/// Name of the overlay that all pods share. It is made when the API is switched on.
pub const POD_NETWORK: &str = "kubernetes";

/// An object as its client wrote it, with defaults and field owners. The resource is named after its [`ObjectName`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Document {
    pub json: SecretBytes,
    /// Copies of its metadata, so that a search parses no JSON.
    pub labels: Labels,
    pub uid: String,
    pub owner_uids: Vec<String>,
    /// True from its deletion until its finalizers and its users are gone.
    pub is_terminating: bool,
}

/// Identifies an object. Its text is `deployments/shop/web`, or `namespaces//shop`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectName {
    /// The plural in its URL. No two stored kinds have the same.
    pub resource: String,
    /// Empty for an object of the whole cluster.
    pub namespace: String,
    pub name: String,
}

impl ObjectName {
    pub fn new(resource: &str, namespace: &str, name: &str) -> Self {
        Self { resource: resource.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (resource, rest) = text.split_once('/')?;
        let (namespace, name) = rest.split_once('/')?;
        Some(Self::new(resource, namespace, name))
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.resource, self.namespace, self.name)
    }
}
