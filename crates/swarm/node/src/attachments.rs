//! Attaches standalone containers (`docker run --network`) to swarm networks, on any node.
//!
//! Before such a container starts or is connected, the node asks the leader for an IP address ([`Member::attach`]). The
//! leader then sends the network's definition to the node, as it does for a task. When the container is gone, the
//! module `sandboxes::reconcile` asks the leader to detach it.

use std::time::Duration;

use skep_cluster::message::{AttachCall, AttachedAt, DetachCall};
use skep_cluster::transport::proto::Envelope;
use skep_cluster::transport::{Connection, pack, unpack};
use skep_cluster::{NodeError, Result};
use skep_model::error::RpcCode;
use skep_model::{ContainerId, ErrorKind, NetworkId};
use tonic::Code;

use crate::agent_loop::LEADER_HEADER;
use crate::failed_call::cause;
use crate::member::Member;

/// Time to wait for an answer of the swarm (moby's `swarmRequestTimeout`).
pub(crate) const ATTACH_DEADLINE: Duration = Duration::from_secs(20);
/// Time to wait for one manager, so that a dead one does not use up the whole [`ATTACH_DEADLINE`].
pub(crate) const CALL_DEADLINE: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
enum Call {
    Attach,
    Detach,
}

impl Member {
    pub(crate) async fn attach(&self, call: &AttachCall) -> Result<AttachedAt> {
        let reply = self.ask_leader(Call::Attach, &pack(call)).await?;
        unpack(&reply).map_err(|status| NodeError::Internal(cause(&status)))
    }

    pub(crate) async fn detach(&self, network_id: NetworkId, container_id: ContainerId) -> Result<()> {
        self.ask_leader(Call::Detach, &pack(&DetachCall { network_id, container_id })).await.map(drop)
    }

    /// Finds the leader by asking the managers that this node knows, until one answers or time is up.
    async fn ask_leader(&self, call: Call, message: &Envelope) -> Result<Envelope> {
        let mut last = NodeError::NoLeader(String::new());
        let asked = async {
            let mut queue = self.manager_addresses();
            loop {
                let Some(address) = queue.pop() else {
                    tokio::time::sleep(LOOK_AGAIN).await;
                    queue = self.manager_addresses();
                    continue;
                };
                let connection = Connection::lazy(&address, self.tls())?;
                let mut request = tonic::Request::new(message.clone());
                request.set_timeout(CALL_DEADLINE);
                let mut dispatcher = connection.dispatcher();
                let reply = match call {
                    Call::Attach => dispatcher.attach(request).await,
                    Call::Detach => dispatcher.detach(request).await,
                };
                let status = match reply {
                    Ok(reply) => return Ok(reply.into_inner()),
                    Err(status) => status,
                };
                let refused = |code, kind| Err(NodeError::Refused { code, text: status.message().to_owned(), kind });
                match status.code() {
                    Code::NotFound => return refused(RpcCode::NotFound, ErrorKind::NotFound),
                    Code::PermissionDenied => return refused(RpcCode::PermissionDenied, ErrorKind::Forbidden),
                    Code::InvalidArgument => return refused(RpcCode::InvalidArgument, ErrorKind::Invalid),
                    Code::ResourceExhausted => return refused(RpcCode::ResourceExhausted, ErrorKind::Conflict),
                    _ => {}
                }
                if let Some(leader) = status.metadata().get(LEADER_HEADER) {
                    queue.extend(leader.to_str().ok().map(str::to_owned));
                }
                last = NodeError::Unreachable(status.message().to_owned());
            }
        };
        match tokio::time::timeout(ATTACH_DEADLINE, asked).await {
            Ok(answer) => answer,
            Err(_) => Err(last),
        }
    }
}
