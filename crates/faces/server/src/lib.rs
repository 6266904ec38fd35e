//! The daemon's HTTP server. It serves the Docker Engine API and skep's own routes over unix sockets and TCP.
//!
//! This crate decides how a request reaches the engine, the network or the swarm, and how the result looks on the wire.
//! It has the routes (one file per resource), the streams, the hijacked connections, and the HTTP status of every
//! error. It must not decide anything about containers or services.
//!
//! The crate keeps nothing on disk. In memory it keeps each caller's count of open requests, the failed sign-ins, the
//! earlier states from which Kubernetes watches resume, and the monitoring data of the crate `observer`.
//!
//! ```text
//!   listen, serve (sockets) --+--> app --> router --> gate (auth, roles) --> remote, or routes/* --> node, engine
//!   web (dashboard's port) ---+                                                           \-> stream/*
//! ```
//!
//! The diagram shows the modules that a request passes through. `app` is the common middleware, `router` finds the
//! route, and `gate` authorizes the request. Then either `remote` forwards the request to another node, or a handler in
//! `routes` calls the crate `node` (the swarm) or `engine` (this host's containers). `stream` writes the streaming
//! responses. The module `kubernetes` serves the Kubernetes API on a port of its own.
//!
//! Read first: [`Server`], then `route` and `app`, then any file of `routes`.

mod admission;
mod app;
mod auth;
mod convert;
mod deploys;
mod error;
mod extract;
mod gate;
mod host;
mod inbound;
#[cfg(test)]
mod json_schema;
mod kubernetes;
mod listen;
mod metrics;
mod monitor;
mod patterns;
mod quota;
#[cfg(test)]
mod reference;
mod remote;
mod route;
mod router;
mod routes;
mod serve;
mod shown;
mod stack_images;
mod state;
mod stream;
mod sys;
mod tls;
mod web;

// Every public async function returns a boxed future. A plain one would be compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use listen::{ListenError, Listener, PassedSockets, exposure};
pub use serve::{Server, serve_metrics};
pub use state::{About, ServerState};
pub use tls::{TlsError, TlsFiles};

/// Newest state format that this program reads.
pub const STATE_FORMAT: u8 = skep_store::Format::NEWEST.0;
