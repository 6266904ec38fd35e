//! The generic rules of a Kubernetes API server: the kinds and their schemas, decoding, defaults, validation and
//! patches.
//!
//! Objects are JSON values, described by one generated table ([`schema`]). Nothing here knows skep's model: the crate
//! `kube` gives the objects their meaning in a swarm.

pub mod catalog;
pub mod convert;
pub mod custom;
pub mod decode;
pub mod defaults;
pub mod discovery;
pub mod managed;
pub mod patch;
pub mod quantity;
pub mod schema;
mod status;
#[cfg(test)]
mod tests;
pub mod validate;

pub use crate::catalog::Resource;
pub use crate::status::{Cause, Status};
