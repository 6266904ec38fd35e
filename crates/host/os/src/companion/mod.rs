//! Companions: processes that carry traffic for the daemon and outlive it (ADR 0035).
//!
//! A companion runs the daemon's own program, and listens on a socket in `<exec root>/companions/`, which only root can
//! reach. The daemon sends the companion its whole configuration whenever that changes. A daemon of another build does
//! not configure the old companion: it starts a new process and passes it the old process's sockets. So the
//! configuration needs no stable format.
//!
//! Read first: [`Companion`] (the daemon's side), then [`Service`] (the process).

mod client;
mod keeper;
mod service;
mod wire;

pub use client::{Companion, Launcher};
pub use keeper::{Keeper, KeptSockets};
pub use service::{Service, serve};
pub use wire::Sockets;

/// Name of the companion that carries encrypted overlays.
pub const TUNNEL: &str = "tunnel";
/// Name of the companion that is the HTTP and TLS proxy.
pub const PROXY: &str = "proxy";
/// Name of the companion that serves published ports where no rule of the kernel can.
pub const RELAY: &str = "relay";
/// Name of the companion that keeps the daemon's own sockets open.
pub const KEEPER: &str = "sockets";
