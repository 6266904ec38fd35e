//! Allocates addresses, ports and ids that must be unique in the swarm. The store refuses to apply a change that would
//! create a duplicate.
//!
//! The allocator keeps no state of its own. Even the position at which the search for a free address starts comes from
//! the store. A freed address is not reused at once, so that stale caches elsewhere do not lead to the wrong container.

mod address;
mod container;
mod fixed;
mod mesh;
mod network;
mod port;
mod ranges;
mod service;
mod task;

pub use container::{AttachmentRequest, Unattachable, attach, detach};
pub(crate) use mesh::published_pods;
pub(crate) use network::networks_and_nodes;
pub(crate) use service::services;
pub(crate) use task::tasks;

#[cfg(test)]
mod tests;
