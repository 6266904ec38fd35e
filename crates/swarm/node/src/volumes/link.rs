//! Calls to a volume's home, from the target of a move or from a standby, and the ways in which they fail.

use std::time::Duration;

use futures_util::StreamExt;
use skep_cluster::message::{CopyRequest, VolumeDescription};
use skep_cluster::transport::{Connection, pack, unpack};
use skep_engine::volume::VolumeError;
use skep_model::NodeId;
use skep_model::cluster::GOSSIP_PORT;
use skep_model::error::sentence;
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

#[derive(Debug)]
pub(super) enum Failure {
    /// The connection failed, and a new one may work.
    Broken(String),
    /// The text is for the user.
    Final(String),
}

impl Failure {
    pub(super) fn lost_thread() -> Self {
        Self::Final("the thread of the copy ended; see the daemon's log on the target".to_owned())
    }

    /// Returns the text for a user.
    pub(super) fn into_text(self) -> String {
        match self {
            Self::Broken(cause) => format!(
                "cannot copy from the volume's home: {cause}; check that its daemon runs, and that this node reaches \
                 it on port {GOSSIP_PORT}/tcp"
            ),
            Self::Final(text) => text,
        }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::FailedPrecondition => Self::Final(status.message().to_owned()),
            Code::Unimplemented => Self::Final("the volume's home runs an older release; upgrade it".to_owned()),
            _ => Self::Broken(cause(&status)),
        }
    }
}

impl From<skep_mirror::Error> for Failure {
    fn from(error: skep_mirror::Error) -> Self {
        match error {
            skep_mirror::Error::Connection(cause) => Self::Broken(cause.to_string()),
            skep_mirror::Error::NoRoom { .. } | skep_mirror::Error::NoInodes { .. } => {
                Self::Final(format!("{error}; free some space there, or choose another node"))
            }
            _ => Self::Final(error.to_string()),
        }
    }
}

impl From<VolumeError> for Failure {
    fn from(error: VolumeError) -> Self {
        Self::Final(sentence(&error))
    }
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
    Ok(opened.ok_or_else(|| Failure::Broken("it does not answer".to_owned()))??)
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
