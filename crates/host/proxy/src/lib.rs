//! skep's built-in reverse proxy for HTTP, TLS and TCP, which runs on each host, and the code that orders and issues
//! its certificates.
//!
//! ```text
//! listener --> connection --> request --> middleware --> forward --> upstream
//!              PROXY, TLS     routing                    retries     backends and their connections
//! ```
//!
//! It serves the configuration that the crate `routes` has compiled. It must not know labels, swarm services or network
//! namespaces.
//!
//! Read first: [`Proxy`], then `request`.
#![forbid(unsafe_code)]

mod access_log;
mod body;
mod connection;
pub mod container_probe;
mod dashboard;
mod error;
mod exchange;
mod expect;
mod forward;
mod head;
mod listener;
mod metrics;
mod middleware;
mod pod_calls;
pub mod probe;
mod proxy;
mod request;
mod share;
mod table;
mod tcp;
#[cfg(test)]
mod tests;
mod tls;
mod upstream;
mod visit;
mod wire;
mod workers;

use skep_boxed::boxed;

pub use dashboard::{CLIENT_HEADER, DashboardSlot};
pub use error::Error;
pub use metrics::{BUCKETS, Counts, RouterCounts};
pub use proxy::Proxy;
pub use table::Plan;
pub use tls::{acme, authority, keys, pem, signing};
pub use upstream::Sockets;

pub use visit::{Visit, visit};
