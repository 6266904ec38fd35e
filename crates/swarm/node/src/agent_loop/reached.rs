//! Opens reverse connections from this node to a manager, over which the manager calls the API for this host's
//! containers. The node must open them, because a manager cannot connect to a worker.
//!
//! The request for a connection arrives on the node's session with the leader, but the connection outlives that
//! session. If this node can dial the requesting manager directly, the connection also survives a change of leader.

use std::sync::Arc;
use std::time::Duration;

use skep_cluster::transport::proto::Envelope;
use skep_cluster::transport::splice::{DIRECT_HEADER, Direct, IN_FLIGHT, splice};
use skep_cluster::transport::{Connection, LiveTls, pack};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

use super::executor::Executor;

const BUFFER: usize = 64 * 1024;
/// Time to reach the requesting manager, well below that manager's own deadline. After it, the node calls the leader.
const DIRECT_DEADLINE: Duration = Duration::from_secs(2);

/// Both directions of a call.
type Line = (Streaming<Envelope>, mpsc::Sender<Envelope>);

/// Answers requests for connections.
#[derive(Clone)]
pub(super) struct ReverseConnections {
    pub(super) executor: Arc<dyn Executor>,
    pub(super) tls: LiveTls,
    /// Closes the connections when the member stops.
    pub(super) cancel: CancellationToken,
}

impl ReverseConnections {
    /// Answers request `id` of the leader on `connection`.
    pub(super) fn answer(&self, connection: Connection, id: u64) {
        let this = self.clone();
        tokio::spawn(self.cancel.clone().run_until_cancelled_owned(async move {
            match this.call_back(&connection, id).await {
                Ok((incoming, outgoing)) => {
                    let (ours, theirs) = tokio::io::duplex(BUFFER);
                    this.executor.serve(theirs).await;
                    splice(ours, incoming.map_while(Result::ok), outgoing).await;
                }
                Err(status) => tracing::debug!(%status, "a manager asked for a connection and did not take it"),
            }
        }));
    }

    async fn call_back(&self, leader: &Connection, id: u64) -> Result<Line, Status> {
        let refused = match reached(leader, id, true).await {
            Ok(line) => return Ok(line),
            Err(status) => status,
        };
        let direct = refused.metadata().get(DIRECT_HEADER).and_then(|header| Direct::of(header.to_str().ok()?));
        let Some(Direct { address, ticket }) = direct else { return Err(refused) };
        match timeout(DIRECT_DEADLINE, self.reached_directly(&address, ticket)).await {
            Ok(Ok(line)) => return Ok(line),
            Ok(Err(status)) => tracing::debug!(manager = address, %status, "not called directly"),
            Err(_) => tracing::debug!(manager = address, "no answer to a direct call"),
        }
        reached(leader, id, false).await
    }

    async fn reached_directly(&self, address: &str, ticket: u64) -> Result<Line, Status> {
        let connection =
            Connection::lazy(address, &self.tls).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let (outgoing, pieces) = opened(ticket)?;
        let answer = connection.dispatcher().reached_directly(ReceiverStream::new(pieces)).await?;
        Ok((answer.into_inner(), outgoing))
    }
}

async fn reached(leader: &Connection, id: u64, directly: bool) -> Result<Line, Status> {
    let (outgoing, pieces) = opened(id)?;
    let mut request = Request::new(ReceiverStream::new(pieces));
    if directly {
        request.metadata_mut().insert(DIRECT_HEADER, MetadataValue::from_static("yes"));
    }
    let answer = leader.dispatcher().reached(request).await?;
    Ok((answer.into_inner(), outgoing))
}

fn opened(number: u64) -> Result<(mpsc::Sender<Envelope>, mpsc::Receiver<Envelope>), Status> {
    let (outgoing, pieces) = mpsc::channel(IN_FLIGHT);
    outgoing.try_send(pack(&number)).map_err(|_| Status::internal("an empty channel is full"))?;
    Ok((outgoing, pieces))
}
