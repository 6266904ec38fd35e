//! The Docker Engine API over unix sockets and TCP.
//!
//! Decides how a request reaches the engine, the network or the swarm, and how the result looks on the wire: routes
//! (one file per resource), streams, hijacked connections, and the HTTP status of every error. Must not decide anything
//! about containers or services, and keeps no state of its own.
//!
//! ```text
//!   listen (accept, TLS) -> serve (version prefix, common headers) -> router -> routes/*  -> node, engine
//!                                                                            \-> stream/* (stdcopy, hijack, JSON lines)
//! ```
//!
//! Read first: [`Server`], then `router`, then any file of `routes`.

mod convert;
mod error;
mod extract;
mod listen;
mod metrics;
mod remote;
mod router;
mod routes;
mod serve;
mod state;
mod stream;
mod sys;
mod tls;

// Every public async function returns a boxed future. A plain one would be compiled again in each crate that awaits it.
use async_recursion::async_recursion as boxed;

pub use listen::{ListenError, Listener, PassedSockets, exposure};
pub use metrics::serve_metrics;
pub use serve::Server;
pub use state::{About, ServerState};
pub use tls::{TlsError, TlsFiles};
