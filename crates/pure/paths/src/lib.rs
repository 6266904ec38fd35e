//! NAT traversal: finds a path between hosts that may be behind NAT, directly or through a manager (ADR 0039).
//!
//! This crate decides which addresses and relays a host tries for each peer, when the host pings them, which path
//! carries the traffic, and which datagrams a manager relays. The crate must not know sockets or keys. Its caller
//! passes in messages that are already authenticated, and sends the messages that the crate returns. Times are
//! durations since any fixed moment, on a clock that never jumps.
//!
//! Read first: [`Paths`], then `peer` (the choice of a path to one peer) and `candidate` (the health of one path).
#![forbid(unsafe_code)]

mod candidate;
mod message;
mod paths;
mod peer;
#[cfg(test)]
mod tests;

pub use candidate::TICK;
pub use message::Message;
pub use paths::{Hop, Outgoing, Paths};
