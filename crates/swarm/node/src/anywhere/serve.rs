//! Accepts, on a manager, the TLS connections that replace UDP for the tunnel between hosts behind NAT
//! (`network.anywhere`).
//!
//! A node has at most one such connection to this manager, and only while the node is a member of the swarm.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use skep_cluster::transport::proto::Envelope;
use skep_cluster::transport::proto::datagrams_server::{Datagrams, DatagramsServer};
use skep_model::NodeId;
use skep_net::TlsEnd;
use skep_os::locked;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::line::{IN_FLIGHT, Line, carry};
use crate::agent_loop::Assignments;
use crate::sharing::Sharing;

/// Bytes that an envelope may add to its batch.
const ENVELOPE: usize = 16;

pub(crate) struct Lines {
    sharing: Arc<Sharing>,
    /// Dropping a sender ends its line.
    open: Mutex<BTreeMap<NodeId, oneshot::Sender<()>>>,
}

pub(crate) fn service(sharing: Arc<Sharing>) -> DatagramsServer<Lines> {
    let lines = Lines { sharing, open: Mutex::default() };
    DatagramsServer::new(lines).max_decoding_message_size(TlsEnd::MAX_BATCH + ENVELOPE)
}

#[skep_boxed::boxed]
impl Datagrams for Lines {
    type CarryStream = BoxStream<'static, Result<Envelope, Status>>;

    async fn carry(&self, request: Request<Streaming<Envelope>>) -> Result<Response<Self::CarryStream>, Status> {
        let (member, caller) = self.sharing.admit(&request)?;
        let own = member.node_id();
        let peer = caller.node_id.clone();
        let wanted = move |current: &Option<Assignments>| Line::between(current.as_ref()?, &peer, &own);
        let mut assignments = member.assignments();
        let refusal = || Status::failed_precondition("only a manager carries datagrams, with network.anywhere=true");
        let line = wanted(&assignments.borrow()).ok_or_else(refusal)?;
        let end = line.listeners_end()?;

        let (handle, replaced) = oneshot::channel();
        let mut open = locked(&self.open);
        open.retain(|_, handle| !handle.is_closed());
        open.insert(caller.node_id, handle);
        let (outgoing, batches) = mpsc::channel(IN_FLIGHT);
        member.spawn(async move {
            tokio::select! {
                () = carry(&end, request.into_inner(), outgoing) => {}
                _ = replaced => {}
                _ = assignments.wait_for(|current| wanted(current).as_ref() != Some(&line)) => {}
            }
        });
        Ok(Response::new(ReceiverStream::new(batches).map(Ok).boxed()))
    }
}
