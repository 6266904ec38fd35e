//! Kubernetes objects in their stored form, which is called a *document* (ADR 0041).
//!
//! Only the crate `kube` reads a document's JSON. That crate compiles each document to Swarm services and to records
//! whose types are in this module's submodules. The document owns these services and records. The leader and the nodes'
//! agents read only the services and records, and never the document.

mod address_range;
pub mod calls;
pub mod data_set;
pub(crate) mod object_name;
pub mod pod_identity;
pub mod pod_setup;
pub mod policies;
pub mod rbac;
pub mod route_set;
pub mod scheduling;
pub mod selector;
pub mod services;
pub mod workload;

use serde::{Deserialize, Serialize};

use crate::Labels;
use crate::containers::secret::SecretBytes;
pub use crate::kubernetes::data_set as data;
pub use crate::kubernetes::object_name::ObjectName;

pub use self::services::POD_NETWORK;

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

/// The number of writes through the Kubernetes API. Each raises it, so none takes effect unless it has seen all earlier
/// ones: of two objects that name each other, the second always finds the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCount(pub u64);
