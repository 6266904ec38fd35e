//! The secure communication between a swarm's hosts: the certificate authority, RPC over mutual TLS, and gossip.
//!
//! The caller of an RPC is identified by a verified certificate. This crate must not know what a host does with a
//! message: `skep-node` decides that.
//!
//! Start with [`message`], then read [`transport`] (gRPC over mutual TLS), [`ca`] and [`gossip`].

// Public async functions return boxed futures: a plain future is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub mod ca;
mod error;
pub mod gossip;
pub mod message;
pub mod transport;

pub use error::{NodeError, Result};
