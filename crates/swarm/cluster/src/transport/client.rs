//! Client side of cluster RPC: one HTTP/2 connection to one member.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use skep_model::NodeId;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Status};

use super::link::{PING_DEADLINE, PING_PERIOD, tune};
use super::proto::ca_client::CaClient;
use super::proto::control_client::ControlClient;
use super::proto::datagrams_client::DatagramsClient;
use super::proto::dispatcher_client::DispatcherClient;
use super::proto::raft_client::RaftClient;
use super::proto::sharing_client::SharingClient;
use super::proto::volumes_client::VolumesClient;
use super::tls::{joiner_config, stranger_config};
use super::{HostsNetwork, LiveTls, MAX_MESSAGE_BYTES, pack, unpack};
use crate::error::{NodeError, Result};
use crate::{boxed, message};

/// Connect deadline. After it, the caller tries another manager.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
/// Every manager's certificate is valid for this name.
const MANAGER_NAME: &str = "swarm-manager";

/// Largest HTTP/2 frame of a bulk connection. The default of 16 KiB wakes the reader far more often.
const BULK_FRAME_BYTES: u32 = 256 << 10;

/// The purpose of a connection, which decides how much it buffers.
#[derive(Clone, Copy)]
enum Load {
    /// Several calls share the connection, and none may fill it.
    Calls,
    /// A single call receives as fast as it can.
    Bulk,
}

#[derive(Clone)]
pub struct Connection {
    channel: Channel,
    address: Arc<str>,
    network: HostsNetwork,
}

impl Connection {
    /// Returns a connection for a member. It connects on first use.
    pub fn lazy(address: &str, tls: &LiveTls) -> Result<Self> {
        Self::of_member(address, MANAGER_NAME, Load::Calls, tls)
    }

    /// Returns a connection to any member, whose certificate must be that node's. It connects on first use.
    pub fn to_node(node_id: &NodeId, address: &str, tls: &LiveTls) -> Result<Self> {
        Self::of_member(address, node_id.as_str(), Load::Calls, tls)
    }

    /// Same as [`Self::to_node`], for one call that receives much data.
    pub fn for_bulk(node_id: &NodeId, address: &str, tls: &LiveTls) -> Result<Self> {
        Self::of_member(address, node_id.as_str(), Load::Bulk, tls)
    }

    fn of_member(address: &str, name: &str, load: Load, tls: &LiveTls) -> Result<Self> {
        let local = tls.own_ports.local(address).map(|local| local.to_string());
        let tls = tls.clone();
        Self::build(local.as_deref().unwrap_or(address), name, load, tls.hosts_network.clone(), move || {
            tls.current().client.clone()
        })
    }

    /// Returns a connection for a host that knows the swarm's root and has no certificate.
    pub fn joining(address: &str, root_pem: &str) -> Result<Self> {
        let config = joiner_config(root_pem)?;
        Self::build(address, MANAGER_NAME, Load::Calls, HostsNetwork::default(), move || config.clone())
    }

    fn build(
        address: &str,
        name: &str,
        load: Load,
        network: HostsNetwork,
        config: impl Fn() -> Arc<ClientConfig> + Send + Sync + 'static,
    ) -> Result<Self> {
        let address: Arc<str> = address.into();
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|e| NodeError::BadRequest(format!("invalid manager address {address}: {e}")))?
            .connect_timeout(CONNECT_DEADLINE)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(PING_PERIOD)
            .keep_alive_timeout(PING_DEADLINE)
            .initial_connection_window_size(4 << 20);
        let endpoint = match load {
            Load::Calls => endpoint.initial_stream_window_size(1 << 20),
            Load::Bulk => endpoint.initial_stream_window_size(4 << 20).max_frame_size(BULK_FRAME_BYTES),
        };
        let config = Arc::new(config);
        let name = ServerName::try_from(name.to_owned()).map_err(|error| NodeError::Certificate(error.to_string()))?;
        let (own_address, own_network) = (address.clone(), network.clone());
        let connector = tower::service_fn(move |_: Uri| {
            let (address, name, config) = (address.clone(), name.clone(), config());
            let network = network.clone();
            async move {
                let connect = async {
                    let stream = network.connect(&address).await?;
                    tune(&stream);

                    TlsConnector::from(config).connect(name, stream).await
                };
                let stream = tokio::time::timeout(CONNECT_DEADLINE, connect).await.map_err(|_| {
                    io::Error::new(io::ErrorKind::TimedOut, format!("dial tcp {address}: i/o timeout"))
                })??;
                Ok::<_, io::Error>(TokioIo::new(stream))
            }
        });
        Ok(Self {
            channel: endpoint.connect_with_connector_lazy(connector),
            address: own_address,
            network: own_network,
        })
    }

    /// Whether the port takes a connection in time. The kernel of a busy host does so at once, while a dead host and a
    /// firewall do not.
    #[boxed]
    pub async fn is_port_open(&self, limit: Duration) -> bool {
        matches!(within_running_time(limit, self.network.connect(&self.address)).await, Some(Ok(_)))
    }

    pub fn ca(&self) -> CaClient<Channel> {
        CaClient::new(self.channel.clone())
    }

    pub fn sharing(&self) -> SharingClient<Channel> {
        SharingClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn volumes(&self) -> VolumesClient<Channel> {
        VolumesClient::new(self.channel.clone())
    }

    pub fn datagrams(&self) -> DatagramsClient<Channel> {
        DatagramsClient::new(self.channel.clone())
    }

    pub fn raft(&self) -> RaftClient<Channel> {
        RaftClient::new(self.channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn control(&self) -> ControlClient<Channel> {
        ControlClient::new(self.channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn dispatcher(&self) -> DispatcherClient<Channel> {
        DispatcherClient::new(self.channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }
}

/// Fetches the root certificate from a manager. Must not be trusted until compared with a token's digest.
#[boxed]
pub async fn fetch_root(address: &str) -> Result<String> {
    let config = stranger_config()?;
    let connection =
        Connection::build(address, MANAGER_NAME, Load::Calls, HostsNetwork::default(), move || config.clone())?;
    let call = async { connection.ca().get_root(pack(&())).await };
    let reply = tokio::time::timeout(CONNECT_DEADLINE + Duration::from_secs(1), call)
        .await
        .map_err(|_| NodeError::Unreachable(unreachable_text(address, "i/o timeout")))?
        .map_err(|status| match status.code() {
            Code::Unavailable | Code::Unknown => {
                NodeError::Unreachable(unreachable_text(address, &root_cause(&status)))
            }
            _ => NodeError::Internal(status.message().to_owned()),
        })?;
    let root: message::Root =
        unpack(reply.get_ref()).map_err(|status| NodeError::Internal(status.message().to_owned()))?;
    Ok(root.cert_pem)
}

fn root_cause(status: &Status) -> String {
    let mut error: &dyn std::error::Error = status;
    while let Some(source) = error.source() {
        error = source;
    }
    let Some(io) = error.downcast_ref::<io::Error>() else { return error.to_string() };
    // Go's error texts.
    match io.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".into(),
        io::ErrorKind::HostUnreachable => "connect: no route to host".into(),
        io::ErrorKind::NetworkUnreachable => "connect: network is unreachable".into(),
        io::ErrorKind::TimedOut => "i/o timeout".into(),
        _ => io.to_string(),
    }
}

/// Error text of Go's gRPC for a manager that cannot be dialled; tools match it.
fn unreachable_text(address: &str, cause: &str) -> String {
    format!("connection error: desc = \"transport: Error while dialing: dial tcp {address}: {cause}\"")
}

/// Like a time-out, but a stall of this process uses up only a part of the limit, and so is not blamed on the peer.
async fn within_running_time<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    const PARTS: u32 = 20;
    let mut work = std::pin::pin!(work);
    for _ in 0..PARTS {
        if let Ok(result) = tokio::time::timeout(limit / PARTS, &mut work).await {
            return Some(result);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stall_of_this_process_is_no_time_out() {
        let limit = Duration::from_millis(20);
        let stalled = async {
            tokio::task::yield_now().await;
            std::thread::sleep(2 * limit);
            for _ in 0..3 {
                tokio::task::yield_now().await;
            }
        };
        assert_eq!(within_running_time(limit, stalled).await, Some(()));
        assert_eq!(within_running_time(limit, std::future::pending::<()>()).await, None);
    }
}
