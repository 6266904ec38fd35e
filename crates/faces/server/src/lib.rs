//! The Docker Engine API over unix sockets and TCP.
//!
//! Decides how a request reaches the engine, the network or the swarm, and how the result looks on the wire: routes
//! (one file per resource), streams, hijacked connections, and the HTTP status of every error. Must not decide anything
//! about containers or services. Its only state is what `monitor` observes.
//!
//! ```text
//!   listen, serve (sockets) --+--> app --> gate (auth, roles) --> remote, or router --> routes/* --> node, engine
//!   web (dashboard's port) ---+                                                     \-> stream/*
//! ```
//!
//! Read first: [`Server`], then `app` and `router`, then any file of `routes`.

mod app;
mod auth;
mod convert;
mod error;
mod extract;
mod gate;
mod host;
mod listen;
mod metrics;
mod monitor;
mod observed;
mod remote;
mod router;
mod routes;
mod serve;
mod state;
mod stream;
mod sys;
mod tls;
mod web;

// Every public async function returns a boxed future. A plain one would be compiled again in each crate that awaits it.
use async_recursion::async_recursion as boxed;

pub use listen::{ListenError, Listener, PassedSockets, exposure};
pub use serve::{Server, serve_metrics};
pub use state::{About, ServerState};
pub use tls::{TlsError, TlsFiles};
