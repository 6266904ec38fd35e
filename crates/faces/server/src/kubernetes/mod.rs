//! Serves the Kubernetes API on a TLS port of every manager (ADR 0041). The crate `kube` has the API's logic; this
//! module adds the network I/O, timeouts and limits on requests.
//!
//! ```text
//!   port --> connection --> dispatch (client) --+--> reads, watches, writes
//!                                               +--> containers, proxy --> host_line --> on_host, on the pod's host
//!                                               +--> kubelet
//! ```
//!
//! Read first: `dispatch`, then `face`.

mod answer;
mod certificate;
mod channels;
mod client;
mod connection;
mod containers;
mod dispatch;
mod face;
mod host_line;
mod kubelet;
pub(crate) mod on_host;
mod outlet;
mod port;
mod proxy;
mod reads;
mod sweeper;
mod watches;
mod writes;

pub(crate) use port::run;
