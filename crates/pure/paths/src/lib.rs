//! NAT traversal: finds a path between hosts that may be behind NAT, directly or through a manager (ADR 0039).
//!
//! It decides which addresses and relays a host tries for each peer, when it pings them, which path carries the
//! traffic, and which datagrams a manager relays. It must not know sockets or keys: authentic messages come in as
//! values, and messages to send go out as values. Times are durations since any fixed moment, on a clock that never
//! jumps.
//!
//! Read first: [`Paths`], then `peer` (the choice) and `candidate` (the health of one path).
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
