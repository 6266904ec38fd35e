//! The wire protocol of the Kubernetes API, without any I/O: parses request URLs, and produces the bytes of lists,
//! watches and streams.
//!
//! Read first: `target`, then `listing` and `watch`.

pub mod channels;
pub mod containers;
pub mod filter;
pub mod kubelet;
pub mod links;
pub mod listing;
pub mod metrics;
pub mod proxy;
pub mod query;
pub mod scrapes;
pub mod shape;
pub mod spdy;
pub mod target;
pub mod upload;
mod values;
pub mod watch;

#[cfg(test)]
mod tests;
