//! The client that asks other nodes for images and cached build steps. A connection lasts for one fetch or one build.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use skep_boxed::boxed;
use skep_cluster::message::Question;
use skep_cluster::transport::proto::Envelope;
use skep_cluster::transport::{Connection, pack, unpack};
use skep_image::{ByteStream, DiffId, LayerSource};
use skep_model::NodeId;
use skep_model::nodes::cluster::GOSSIP_PORT;
use tokio::time::{Instant, sleep, timeout};

use crate::member::Member;

/// Time limit for a question that is answered from memory, however busy the host is.
pub(super) const ANSWER_DEADLINE: Duration = Duration::from_secs(15);
/// Silence after which a peer's port is probed, and the time limit of that. So a dead host costs twice as long.
const PROBE_TIME: Duration = Duration::from_secs(1);
/// Time limit for a question whose answer waits for a download. Pings find a dead host long before.
pub(super) const DOWNLOAD_DEADLINE: Duration = Duration::from_secs(600);
/// A layer of which nothing arrives for this long counts as broken.
const READ_DEADLINE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoAnswer {
    /// Its port is open, but it has not answered in time. It may well have what was asked for.
    Slow,
    /// It is dead, behind a firewall or of an older release, or it has refused.
    Absent,
}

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

    /// Waits for the answer while the peer's port is open, and asks again if the call times out.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        question: &Question,
        deadline: Duration,
    ) -> Result<T, NoAnswer> {
        let reply = timeout(deadline, self.call(question).boxed()).await.unwrap_or(Err(NoAnswer::Slow))?;
        unpack(&reply).map_err(|_| NoAnswer::Absent)
    }

    async fn call(&self, question: &Question) -> Result<Envelope, NoAnswer> {
        let calls = async {
            loop {
                let began = Instant::now();
                let status = match self.connection.sharing().ask(pack(question)).await {
                    Ok(reply) => return Ok(reply.into_inner()),
                    Err(status) => status,
                };
                tracing::debug!(node.id = %self.id, %status, "a peer did not answer");
                // Only a failure of the transport has a source. A quick one comes from another node or program at the
                // peer's address.
                let is_timeout = status.source().is_some() && began.elapsed() >= PROBE_TIME;
                if !is_timeout || !self.connection.is_port_open(PROBE_TIME).await {
                    return Err(NoAnswer::Absent);
                }
            }
        };
        let port_closes = async {
            sleep(PROBE_TIME).await;
            // One probe is enough: the connection's pings notice a later death.
            if self.connection.is_port_open(PROBE_TIME).await {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            outcome = calls => outcome,
            () = port_closes => Err(NoAnswer::Absent),
        }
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
    answers.filter_map(|answer| std::future::ready(answer.ok())).next().await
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
