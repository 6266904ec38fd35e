//! The list of request bodies that the server decodes.

use crate::ConvertError;
use crate::go_json::decode;

/// A request body. Its decoder is compiled in this crate, because every crate that calls [`decode`] compiles the
/// decoder again.
pub trait Body: Sized {
    fn decode(body: &[u8]) -> Result<Self, ConvertError>;
}

macro_rules! bodies {
    ($($body:path),* $(,)?) => {$(
        impl Body for $body {
            fn decode(body: &[u8]) -> Result<Self, ConvertError> {
                decode(body)
            }
        }
    )*};
}

bodies! {
    crate::container::ExecCreate,
    crate::container::ExecStart,
    crate::join_token::CreateRequest,
    crate::network::ConnectRequest,
    crate::network::CreateRequest,
    crate::network::DisconnectRequest,
    crate::node::NodeSpec,
    crate::secret::BlobSpec,
    crate::service::ServiceSpec,
    crate::swarm::InitRequest,
    crate::swarm::JoinRequest,
    crate::swarm::SwarmSpec,
    crate::swarm::UnlockKey,
    crate::volume::CreateRequest,
}
