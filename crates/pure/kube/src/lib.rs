//! The Kubernetes compatibility layer: compiles Kubernetes objects to swarm services, and shows the swarm's state as
//! Kubernetes objects (ADR 0041).
//!
//! With this layer, kubectl and Helm work against a swarm. The crate must not know HTTP types, or how tasks are created
//! and placed.
//!
//! ```text
//!   View, Request --verbs::decide--> Intent { documents, services, typed resources } --> admission control
//!   View ---------------get, list--> stored objects with their status, and computed objects
//! ```
//!
//! A `View` is a snapshot of the swarm's state. An `Intent` is a proposed write, which the crate `access` then admits
//! or refuses. It has the objects' JSON (*documents*), and the services and other records (*typed resources*) that the
//! objects compile to.
//!
//! Read first: `kind`, which every kind of object implements, `registry`, which lists the kinds, and [`verbs`].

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
