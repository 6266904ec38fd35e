//! Serves the Kubernetes API on a TLS port of every manager (ADR 0041). The crate `kube` has the API's logic; this
//! module adds the network I/O, timeouts and limits on requests.
//!
//! ```text
//!   port --> connection --> dispatch (client) --+--> reads, watches, writes
//!                                               +--> containers, proxy --> host_line --> on_host, on the pod's host
//!                                               +--> proxy --> kubelet
//! ```
//!
//! Each name in the diagram is a module:
//!
//! - `port` opens the port, and `connection` serves HTTP on each connection.
//! - `dispatch` authorizes a request and picks its handler. `client` identifies the user who sent the request.
//! - `reads`, `watches` and `writes` handle the requests for objects.
//! - `containers` handles logs, exec, attach and port-forward, and `proxy` forwards HTTP requests to a pod. Both use
//!   `host_line` to call the pod's host, where `on_host` answers.
//! - `kubelet` answers in place of a node's kubelet, which skep does not run. Requests on the kubelet's own port go
//!   there straight from `connection`.
//!
//! Read first: `dispatch`, then `face`, which has the state that all requests share.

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
