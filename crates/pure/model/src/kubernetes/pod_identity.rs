//! The Kubernetes identity of a task that runs as a pod: its namespace, name, labels, service account and named ports.
//! Services and network policies find the pod by these values.

use serde::{Deserialize, Serialize};

use crate::Labels;
use crate::networking::connectivity::Protocol;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodIdentity {
    pub namespace: String,
    pub naming: PodNaming,
    /// Those of the template. A single pod can have others: see `View::pod_labels`.
    pub labels: Labels,
    /// Name of its service account.
    pub account: String,
    /// Empty for the pod's name.
    pub hostname: String,
    /// The headless Service under which its hostname resolves, if any.
    pub subdomain: String,
    pub ports: Vec<NamedPort>,
    /// The pod template as JSON, from which the API shows the pod. Hosts do not read it.
    pub template: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodNaming {
    /// The name of a pod that a user made.
    Fixed(String),
    /// `PREFIX-` and the beginning of the task's id.
    Random { prefix: String },
    /// `PREFIX-0` and so on. The first slot has the ordinal `first`.
    Ordinal { prefix: String, first: u64 },
}

impl Default for PodNaming {
    fn default() -> Self {
        Self::Fixed(String::new())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPort {
    pub name: String,
    pub protocol: Protocol,
    pub port: u16,
}
