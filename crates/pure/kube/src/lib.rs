//! The Kubernetes compatibility layer: compiles Kubernetes objects to swarm services, and shows the swarm's state as
//! Kubernetes objects (ADR 0041).
//!
//! With it, kubectl and Helm work against a swarm. The crate must not know HTTP types, or how tasks are created and
//! placed. "The door" in the diagram is the admission control of the crate `access`.
//!
//! ```text
//!   View, Request --verbs::decide--> Intent { documents, services, typed resources } --> the door
//!   View ---------------get, list--> stored objects with their status, and derived ones
//! ```
//!
//! Read first: `kind`, which every kind of object implements, `registry`, which lists them, and [`verbs`].

#![forbid(unsafe_code)]

mod custom;
mod documents;
mod fields;
pub mod json;
mod kind;
pub mod meta;
pub mod names;
mod selectable;
pub mod selectors;
mod write;
mod written_status;

mod accounts;
mod budgets;
mod custom_kinds;
mod data;
mod events;
mod namespaces;
mod network;
mod nodes;
mod placement;
mod pod;
mod pod_templates;
mod quotas;
mod rbac;
mod routes;
mod shared_tls;
mod storage;
mod workloads;

pub mod changes;
mod read;
mod registry;
mod scale;
pub mod serving;
pub mod verbs;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use custom::discover;
pub use kind::Scope;
pub use read::{get, list};
pub use scale::scale_of;
