//! Container networking on one host: network namespaces, bridge networks, published ports, the containers' DNS
//! resolver, and the swarm's overlay networks and routing mesh.
//!
//! ```text
//!            Net::setup_sandbox                               Dataplane::apply(plan)
//!   request ----------------> namespace, eth0, eth1, ...     <---------------------- agent
//!                  |      \                \
//!               bridge   publish         dns (127.0.0.11)
//!                  \________|________________|___________ link (rtnetlink), nft (nf_tables)
//! ```
//!
//! A *sandbox* is a container's network namespace with its interfaces. On the left, a request sets up a sandbox with
//! the modules `bridge`, `publish` and `dns`. On the right, the host's swarm agent applies a *plan*, which is the
//! wanted state of swarm networking. The modules `link` and `nft` talk to the kernel.
//!
//! This crate decides how networks look in this host's kernel. It must not know what runs in a container, what a
//! service is, or how the plan was computed. It runs no program: no `ip`, `iptables` or `nft`.
//!
//! Read first: [`Net`], then `sandbox`, `bridge` and [`dataplane`].

mod config;
mod error;
mod firewall;
mod guard;
mod host;
mod local_address;
mod net;
mod pod_firewall;
mod pod_gateway;
mod preflight;
mod sock_diag;
mod sys;

mod bridge;
mod dns;
mod probe;
mod proxy_sockets;
mod publish;
mod reach;
mod relay;
mod removal;
mod sandbox;
mod sorted;

pub mod balance;
pub mod conntrack;
pub mod dataplane;
pub mod ingress;
pub mod overlay;
mod tunnel;

pub mod link;
pub mod nft;

// Every public async function returns its future in a box: a plain one is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use config::{AddressPool, AnswerFn, NetConfig};
pub use error::{NetError, Result};
pub use firewall::input::Inbound;
pub use net::Net;
pub use preflight::{closed_ports, firewall_obstacles, has_free_subnet};
pub use probe::missing_features;
pub use proxy_sockets::ProxySockets;
pub use relay::RelayService;
pub use removal::remove_from_host;
pub use sock_diag::{Accepted, Listeners};
pub use tunnel::{TlsEnd, TunnelService};
