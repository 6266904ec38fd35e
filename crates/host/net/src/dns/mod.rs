//! The embedded DNS server of containers, at 127.0.0.11 as in Docker. The daemon serves it in every container that is
//! on a network other than the default bridge.
//!
//! ```text
//! container: query to 127.0.0.11:53 --dnat--> socket bound inside the namespace, served here
//!     answer(zones, question) -> ours: reply | not ours: forward from the host's namespace, reply as it came
//! ```
//!
//! This module handles the sockets, the wire format and forwarding. It must not know which names exist: [`Names`]
//! provides them. The sockets do not use port 53, because a DNS server in the container may need that port. The sockets
//! keep the container's network namespace alive, so [`Resolver::stop`] must be called before the namespace is removed.

mod forward;
mod lookups;
mod rules;
mod server;
#[cfg(test)]
mod tests;
mod wire;

use std::net::IpAddr;

use skep_model::networking::dns::{Answer, Question};

pub(crate) use forward::Forwarder;
pub(crate) use rules::{Redirect, host_table};
pub(crate) use server::{Resolver, Sockets};

/// Address of the resolver, as containers see it.
pub(crate) const RESOLVER_ADDRESS: std::net::Ipv4Addr = std::net::Ipv4Addr::new(127, 0, 0, 11);
/// The same for pods on the host's network. A host that is itself a container needs the other address.
pub(crate) const HOST_RESOLVER_ADDRESS: std::net::Ipv4Addr = std::net::Ipv4Addr::new(127, 0, 0, 12);
/// Seconds that a client may cache our answers. With Swarm's 600, clients go on contacting tasks that are long gone.
pub(crate) const TTL_SECONDS: u32 = 3;

/// Source of one container's names.
pub(crate) trait Names: Send + Sync + 'static {
    fn answer(&self, question: &Question) -> Answer;
    /// Servers to ask about all other names.
    fn upstreams(&self) -> Vec<IpAddr>;
}
