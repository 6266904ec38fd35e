//! Resources: the objects that skep adds to Swarm's replicated state, such as stacks and volumes. The store keeps all
//! kinds of resources in one table (ADR 0024).
//!
//! A resource has a name, a *spec* (what was asked for), a *status* (what its reconciler has achieved), and may have an
//! owner. [`Body`] lists all kinds. How to add a kind: `docs/contributing/adding-a-kind.md`.

pub mod kinds;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::kinds::{Body, KIND_FORMATS, Kind};
use crate::{Meta, NodeId, ServiceId};

/// Name of the only resource of a kind that has one per swarm, such as the settings.
pub const ONLY: &str = "";

/// A resource of any kind, as it is stored.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Resource {
    /// Unique among the resources of its kind.
    pub name: String,
    pub meta: Meta,
    /// The resource is removed together with its owner.
    pub owner: Option<Owner>,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResourceKey {
    /// See [`Kind::KIND`].
    pub kind: String,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    Node(NodeId),
    Service(ServiceId),
    Resource(ResourceKey),
}

/// A stored resource of the kind `K`.
pub struct Stored<'a, K: Kind> {
    pub name: &'a str,
    pub meta: Meta,
    pub owner: Option<&'a Owner>,
    pub spec: &'a K,
    pub status: &'a K::Status,
}

impl Resource {
    /// Makes a resource with an empty status and no owner.
    pub fn new<K: Kind>(name: &str, spec: K) -> Self {
        Self::with_status(name, spec, K::Status::default())
    }

    pub fn with_status<K: Kind>(name: &str, spec: K, status: K::Status) -> Self {
        Self { name: name.to_owned(), meta: Meta::default(), owner: None, body: spec.into_body(status) }
    }

    #[must_use]
    pub fn owned_by(self, owner: Option<Owner>) -> Self {
        Self { owner, ..self }
    }

    pub fn key(&self) -> ResourceKey {
        ResourceKey { kind: self.body.kind().to_owned(), name: self.name.clone() }
    }

    /// Returns `None` if the resource is of another kind.
    pub fn of_kind<K: Kind>(&self) -> Option<Stored<'_, K>> {
        let (spec, status) = K::from_body(&self.body)?;
        Some(Stored { name: &self.name, meta: self.meta, owner: self.owner.as_ref(), spec, status })
    }
}

impl<K: Kind> Stored<'_, K> {
    /// Returns a copy of the resource with another status.
    pub fn with_status(&self, status: K::Status) -> Resource {
        Resource::with_status(self.name, self.spec.clone(), status).owned_by(self.owner.cloned())
    }
}

/// Leaves out the body, which can hold keys and passwords.
impl fmt::Debug for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Resource({}, version {})", self.key(), self.meta.version)
    }
}

impl ResourceKey {
    pub fn of<K: Kind>(name: &str) -> Self {
        Self { kind: K::KIND.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for ResourceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name == ONLY { f.write_str(&self.kind) } else { write!(f, "{} {}", self.kind, self.name) }
    }
}
