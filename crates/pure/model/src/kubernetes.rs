//! Kubernetes objects in their stored form, which is called a *document* (ADR 0041).
//!
//! Only the crate `kube` reads a document's JSON. The leader and the agents read what it was compiled to: services, and
//! the typed resources of the modules below, which the document owns.

mod address_range;
pub mod calls;
pub mod policies;
pub mod rbac;
pub mod services;

use serde::{Deserialize, Serialize};

use crate::Labels;
pub use crate::data_set as data;
pub use crate::object_name::ObjectName;
use crate::secret::SecretBytes;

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
