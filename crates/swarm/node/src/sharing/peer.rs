//! Calls to other members. A connection lasts for one fetch or one build.

use std::io;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use skep_boxed::boxed;
use skep_cluster::message::Question;
use skep_cluster::transport::{Connection, pack, unpack};
use skep_image::{ByteStream, DiffId, LayerSource};
use skep_model::NodeId;
use skep_model::cluster::GOSSIP_PORT;
use tokio::time::timeout;

use crate::member::Member;

/// Time limit for a question that is answered from memory, including the connection.
pub(super) const ANSWER_DEADLINE: Duration = Duration::from_secs(2);
/// Time limit for a question whose answer waits for a download. Pings find a dead host long before.
pub(super) const DOWNLOAD_DEADLINE: Duration = Duration::from_secs(600);
/// A layer of which nothing arrives for this long counts as broken.
const READ_DEADLINE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    connection: Connection,
}

impl Peer {
    /// Returns the wanted members, of which this host may be one.
    pub(super) fn all(member: &Member, is_wanted: impl Fn(&NodeId) -> bool) -> Vec<Self> {
        let peers = member.addresses().into_iter().filter(|(id, _)| is_wanted(id)).filter_map(|(id, address)| {
            Some(Self {
                connection: Connection::to_node(&id, &format!("{address}:{GOSSIP_PORT}"), member.tls()).ok()?,
                id,
            })
        });
        peers.collect()
    }

    /// Returns `None` if there is no answer in time.
    pub(super) async fn ask<T: DeserializeOwned>(&self, question: &Question, deadline: Duration) -> Option<T> {
        let reply = timeout(deadline, self.connection.sharing().ask(pack(question)).boxed()).await.ok()?;
        let answer = reply.and_then(|reply| unpack(reply.get_ref()));
        answer.inspect_err(|status| tracing::debug!(node.id = %self.id, %status, "a peer did not answer")).ok()
    }
}

/// Asks all managers, and returns the first answer.
pub(super) async fn ask_managers<T: DeserializeOwned>(
    member: &Member,
    question: &Question,
    deadline: Duration,
) -> Option<T> {
    let managers = Peer::all(member, |id| member.knows_manager(id));
    let answers: FuturesUnordered<_> = managers.iter().map(|manager| manager.ask(question, deadline)).collect();
    answers.filter_map(std::future::ready).next().await
}

/// A peer as the sender of layers.
pub(super) struct Source<'a> {
    pub(super) peer: &'a Peer,
    pub(super) is_shunned: bool,
}

#[boxed]
impl LayerSource for Source<'_> {
    fn is_shunned(&self) -> bool {
        self.is_shunned
    }

    async fn layer(&self, id: &DiffId) -> io::Result<ByteStream> {
        let mut sharing = self.peer.connection.sharing();
        let reply = timeout(READ_DEADLINE, sharing.layer(pack(id))).await?.map_err(io::Error::other)?;
        let pieces = tokio_stream::StreamExt::timeout(reply.into_inner(), READ_DEADLINE);
        Ok(pieces.map(|piece| Ok(piece?.map_err(io::Error::other)?.body)).boxed())
    }
}
