//! Networks and connections: the swarm's networks, published ports, DNS, encryption, and the tunnel between hosts.

pub mod anywhere;
pub(crate) mod connectivity;
pub mod dns;
pub mod doctor;
pub mod encryption;
pub mod network;
pub mod traffic;
