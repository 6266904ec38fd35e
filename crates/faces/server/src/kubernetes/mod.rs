//! The Kubernetes API on a TLS port of every manager (ADR 0041). The crate `kube` decides; this module has the
//! sockets, the waiting and the limits.
//!
//! ```text
//!   port --> connection --> dispatch (client) --+--> reads, watches, writes
//!                                               +--> containers --> on_host, on the container's host
//! ```
//!
//! Read first: `dispatch`, then `face`.

mod answer;
mod certificate;
mod client;
mod connection;
mod containers;
mod dispatch;
mod face;
mod feeds;
pub(crate) mod on_host;
mod port;
mod reads;
mod sweeper;
mod watches;
mod writes;

pub(crate) use port::run;
