//! The rules of the Kubernetes API: its kinds, encodings, defaults, checks and patches.
//!
//! Objects are JSON values, described by one generated table ([`schema`]). Nothing here knows skep's model.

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
