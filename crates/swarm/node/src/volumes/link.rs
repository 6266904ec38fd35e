//! Opens connections to the node that holds a volume, for a move or a standby update, and classifies their failures.

use std::time::Duration;

use futures_util::StreamExt;
use skep_agent::volumes::round::{Failure, Round};
use skep_cluster::message::{CopyRequest, VolumeDescription};
use skep_cluster::transport::{Connection, pack, unpack};
use skep_engine::volume::VolumeError;
use skep_mirror::RoundKind;
use skep_model::NodeId;
use skep_model::error::sentence;
use skep_model::nodes::cluster::GOSSIP_PORT;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::pipe::{IN_FLIGHT, Pipe};
use crate::failed_call::cause;
use crate::member::Member;

/// Time limit for the home's first answer. It may wait five seconds for its grant.
const OPEN_DEADLINE: Duration = Duration::from_secs(10);

pub(super) fn kind_of(round: Round) -> RoundKind {
    match round {
        Round::Live => RoundKind::Live,
        Round::Last => RoundKind::Last,
    }
}

pub(super) fn lost_thread() -> Failure {
    Failure::Final("the thread of the copy ended; see the daemon's log on the target".to_owned())
}

pub(super) fn call_failed(status: Status) -> Failure {
    match status.code() {
        Code::FailedPrecondition => Failure::Final(status.message().to_owned()),
        Code::Unimplemented => Failure::Final("the volume's home runs an older release; upgrade it".to_owned()),
        _ => Failure::Broken(cause(&status)),
    }
}

pub(super) fn copy_failed(error: skep_mirror::Error) -> Failure {
    match error {
        skep_mirror::Error::Connection(cause) => Failure::Broken(cause.to_string()),
        skep_mirror::Error::NoRoom { .. } | skep_mirror::Error::NoInodes { .. } => {
            Failure::Final(format!("{error}; free some space there, or choose another node"))
        }
        _ => Failure::Final(error.to_string()),
    }
}

pub(super) fn store_failed(error: VolumeError) -> Failure {
    Failure::Final(sentence(&error))
}

/// Returns a connection for one call at a time. It connects on first use.
pub(super) fn connection(member: &Member, home: &NodeId) -> Result<Connection, Failure> {
    let address = member.addresses().get(home).map(|address| format!("{address}:{GOSSIP_PORT}"));
    let address = address.ok_or_else(|| Failure::Broken("its address is not known".to_owned()))?;
    Connection::for_bulk(home, &address, member.tls()).map_err(|error| Failure::Final(sentence(&error)))
}

/// Waits for the beginning of a call, with a time limit.
pub(super) async fn opened<T>(
    cancel: &CancellationToken,
    open: impl Future<Output = Result<T, Status>>,
) -> Result<T, Failure> {
    let opened = cancel.run_until_cancelled(timeout(OPEN_DEADLINE, open)).await.and_then(Result::ok);
    opened.ok_or_else(|| Failure::Broken("it does not answer".to_owned()))?.map_err(call_failed)
}

/// Opens the byte stream for the rounds of a volume. `cancel` ends it.
pub(super) async fn open(
    member: &Member,
    home: &NodeId,
    request: &CopyRequest,
    cancel: &CancellationToken,
) -> Result<(VolumeDescription, Pipe), Failure> {
    let connection = connection(member, home)?;
    let (outgoing, requests) = mpsc::channel(IN_FLIGHT);
    let requests = futures_util::stream::iter([pack(request)]).chain(ReceiverStream::new(requests));
    let open = async {
        let mut incoming = connection.volumes().mirror(requests).await?.into_inner();
        let first = incoming.next().await.ok_or_else(|| Status::unavailable("it closed the connection"))??;
        Ok((unpack::<VolumeDescription>(&first)?, incoming))
    };
    let (description, incoming) = opened(cancel, Box::pin(open)).await?;
    Ok((description, Pipe::new(incoming.boxed(), outgoing, cancel.clone())))
}
