//! The name of an object of the Kubernetes API.

use std::fmt;

use serde::{Deserialize, Serialize};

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
