//! Cluster RPC, the calls between a swarm's hosts: gRPC over mutual TLS. This module opens the sockets and sets up TLS
//! itself, with the node's certificate.
//!
//! Messages are thin protobuf envelopes around MessagePack values (see `proto/cluster.proto`). With plain protobuf,
//! every type of the model would need a second definition, and the two would drift apart.
//!
//! This module identifies the caller by a verified certificate. `manager/access.rs` in the crate `node` decides what
//! the caller may do.

mod client;
mod hosts_network;
mod link;
mod own_ports;
mod server;
pub mod splice;
mod tls;

pub use client::{Connection, fetch_root};
pub use hosts_network::HostsNetwork;
pub use link::{PING_DEADLINE, PING_PERIOD};
pub use own_ports::OwnPorts;
pub use server::{Diversion, peer_of, serve, serve_diverting};
pub use tls::{LiveTls, TlsMaterial};

#[allow(clippy::all, clippy::pedantic, unreachable_pub, missing_docs)]
pub mod proto {
    tonic::include_proto!("skep.cluster.v1");
}

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use proto::Envelope;

/// Size limit of received messages. A batch of changes has at most 1.5 MiB, the assignment set of a large node somewhat
/// more.
pub const MAX_MESSAGE_BYTES: usize = 32 * 1024 * 1024;

pub fn pack<T: Serialize>(value: &T) -> Envelope {
    // Writing to memory cannot fail, and the parts of all message types are maps with string keys or arrays.
    let body = skep_store::messagepack::encode(value).expect("a message of ours can be encoded");
    Envelope { body: Bytes::from(body) }
}

pub fn unpack<T: DeserializeOwned>(envelope: &Envelope) -> Result<T, Status> {
    skep_store::messagepack::decode(&envelope.body)
        .map_err(|error| Status::invalid_argument(format!("malformed message: {error}")))
}
