//! Creates the values that a manager needs for itself: its Raft id, its listening socket, and keys for encrypted
//! networks.

use std::net::SocketAddr;

use skep_cluster::{NodeError, Result};
use skep_model::containers::secret::SecretBytes;
use skep_model::networking::network::NETWORK_KEY_BYTES;
use tokio::net::TcpListener;

/// Returns a new id each time a host becomes a manager: consensus must never see one twice.
pub(crate) fn new_raft_id() -> u64 {
    rand::random::<u64>() >> 1 | 2
}

pub(crate) async fn listen(at: SocketAddr) -> Result<TcpListener> {
    TcpListener::bind(at).await.map_err(|error| {
        NodeError::Internal(format!("failed to listen on remote API address: listen tcp {at}: {error}"))
    })
}

/// Returns a new key for the frames of an encrypted network.
pub(crate) fn new_network_key() -> SecretBytes {
    let secret: [u8; NETWORK_KEY_BYTES] = rand::random();
    SecretBytes(secret.to_vec())
}
