//! The leader's side of attaching standalone containers (`docker run --network`) to swarm networks. The requesting node
//! gets its answer when the attachment is committed to the Raft log.

use std::net::Ipv4Addr;
use std::time::Duration;

use skep_cluster::NodeError;
use skep_cluster::message::{AttachCall, AttachedAt, DetachCall};
use skep_control::{AttachmentRequest, Unattachable};
use skep_model::networking::network::NetworkSpec;
use skep_model::{NetworkId, NodeId};
use skep_store::{Batch, Change, LookupError, Refused, Request, View};
use tonic::Status;

use super::Manager;
use crate::clock::now;

const LOOK_AGAIN: Duration = Duration::from_millis(20);

impl Manager {
    /// Attaches a container; for the leader. A repeated call returns the same result.
    pub(crate) async fn attach(&self, node_id: &NodeId, call: &AttachCall) -> Result<AttachedAt, Status> {
        loop {
            let term = self.consensus.leadership().borrow().term;
            let view =
                self.consensus.linearizable_view().await.map_err(|error| Status::unavailable(error.to_string()))?;
            let request = AttachmentRequest {
                network: &call.network,
                container_id: &call.container_id,
                node_id,
                names: &call.names,
                address: call.address,
                address6: call.address6,
            };
            let outcome = match skep_control::attach(&view, &request) {
                Err(error) => return Err(refusal(&error)),
                Ok((network_id, address, change)) => match self.settle(batch(&view, term, change)).await {
                    Ok(_) => Some(attached_at(&view, network_id, address)),
                    // Another container got the address meanwhile, or another manager leads.
                    Err(NodeError::Store(Refused::Stale(_) | Refused::TermMoved { .. })) => None,
                    Err(error) => return Err(Status::unavailable(error.to_string())),
                },
            };
            match outcome {
                Some(attached) => return Ok(attached),
                None => tokio::time::sleep(LOOK_AGAIN).await,
            }
        }
    }

    /// Detaches a container; for the leader. Does nothing if the attachment is not the node's own.
    pub(super) async fn detach(&self, node_id: &NodeId, call: &DetachCall) -> Result<(), Status> {
        let term = self.consensus.leadership().borrow().term;
        let view = self.consensus.linearizable_view().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let Some(change) = skep_control::detach(&view, node_id, &call.network_id, &call.container_id) else {
            return Ok(());
        };
        self.settle(batch(&view, term, change)).await.map(drop).map_err(|error| Status::unavailable(error.to_string()))
    }
}

fn attached_at(view: &View, network_id: NetworkId, address: Option<Ipv4Addr>) -> AttachedAt {
    let spec = view.network(&network_id).map(|network| &network.spec);
    let made_from = spec.filter(|spec| spec.is_node_local()).map(NetworkSpec::on_host);
    AttachedAt { network_id, address, made_from }
}

/// Builds a batch that takes effect only once, however often it is sent, and in no later term: by then the node has
/// asked another leader and may have a different answer. It is not in the audit log, because no user changed the swarm.
fn batch(view: &View, term: u64, change: Change) -> Batch {
    Batch::new(now(), vec![change]).in_term(term).named(Request { id: rand::random(), since: view.index() })
}

fn refusal(error: &Unattachable) -> Status {
    let text = error.to_string();
    match error {
        Unattachable::Unknown(LookupError::NotFound { .. }) => Status::not_found(text),
        Unattachable::Unknown(LookupError::Ambiguous { .. }) => Status::invalid_argument(text),
        Unattachable::Impossible(_) => Status::invalid_argument(text),
        Unattachable::NotAttachable(_) => Status::permission_denied(text),
        Unattachable::NoAddress(_) => Status::resource_exhausted(text),
        // The network may have an address when the node asks again.
        Unattachable::Unallocated(_) => Status::unavailable(text),
    }
}
