//! Fetches an image from the members that have it.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use serde_bytes::ByteBuf;
use skep_boxed::boxed;
use skep_cluster::message::Question;
use skep_image::{Attempt, Digest, ImageError, ImageId, Peers};
use skep_model::Timestamp;
use skep_model::reference::Reference;
use skep_os::clock::now;
use tokio::sync::watch;

use super::Sharing;
use super::meaning::LOOKUP_DEADLINE;
use super::peer::{ANSWER_DEADLINE, DOWNLOAD_DEADLINE, Peer, Source};
use crate::member::Member;

/// An entry of [`Sharing::fetching`], removed when this is dropped.
struct Fetching {
    all: watch::Sender<BTreeMap<Digest, Timestamp>>,
    digest: Digest,
    since: Timestamp,
}

impl Drop for Fetching {
    fn drop(&mut self) {
        self.all.send_modify(|all| _ = all.remove(&self.digest));
    }
}

impl Sharing {
    /// Waits for another fetch of the image on this host, and begins this one.
    async fn begin(&self, digest: &Digest) -> Fetching {
        loop {
            self.fetched(digest).await;
            let mut begun = None;
            self.fetching.send_modify(|all| _ = all.entry(digest.clone()).or_insert_with(|| *begun.insert(now())));
            if let Some(since) = begun {
                return Fetching { all: self.fetching.clone(), digest: digest.clone(), since };
            }
        }
    }

    /// Returns this host's rank as a source: the origin first, then copies, then fetches by their beginning.
    pub(super) fn rank(&self, digest: &Digest) -> Option<Timestamp> {
        // In this order, because a fetch adds the image before it ends.
        let since = self.fetching.borrow().get(digest).copied();
        self.images.offers_copy(digest).map(|is_copy| Timestamp(is_copy.into())).or(since)
    }

    /// Returns the [`Attempt::failure`].
    async fn try_sources(&self, member: &Member, Fetching { digest, since, .. }: &Fetching) -> Option<ImageError> {
        let (own, question) = ((*since, member.node_id()), Question::Rank(digest.to_string()));
        let peers = Peer::all(member, |id| *id != own.1 && !member.has_lost(id));
        let ranks = join_all(peers.iter().map(|peer| peer.ask::<Option<_>>(&question, ANSWER_DEADLINE))).await;
        let ranked = ranks.into_iter().zip(&peers).filter_map(|(rank, peer)| Some((rank??, peer.id.clone())));
        let question = Question::Documents(digest.to_string());
        let mut sources = skep_control::sharing::sources(&own, ranked.collect());
        sources.sort_by_cached_key(|id| self.shunned.contains(id));
        let mut wrong_content = None;
        for id in sources {
            let Some(peer) = peers.iter().find(|peer| peer.id == id) else { continue };
            let Some(documents) = peer.ask::<Vec<ByteBuf>>(&question, DOWNLOAD_DEADLINE).await else { continue };
            let documents = documents.into_iter().map(ByteBuf::into_vec).collect();
            let source = Source { peer, is_shunned: self.shunned.contains(&id) };
            let Err(error) = self.images.receive(digest, documents, &source).await else {
                tracing::info!(%digest, node.id = %id, "received an image from another node");
                return None;
            };
            tracing::warn!(%digest, node.id = %id, error = error.sentence(), "could not receive an image");
            self.shunned.note(&id, &error);
            if error.is_wrong_content() {
                wrong_content = Some(error);
            } else if error.is_disk_full() {
                // The next host's copy is as large.
                return Some(error);
            }
        }
        wrong_content
    }
}

#[boxed]
impl Peers for Sharing {
    async fn fetch(&self, digest: &Digest) -> Option<Attempt> {
        let member = self.member()?;
        let fetching = self.begin(digest).await;
        let failure = match self.images.offers_copy(digest) {
            Some(_) => None,
            None => self.try_sources(&member, &fetching).await,
        };
        Some(Attempt { turn: Box::new(fetching), failure })
    }

    async fn fetch_for_task(&self, image: &Reference, may_pull: bool) -> Result<Option<ImageId>, ImageError> {
        let Some(member) = self.member() else { return Ok(None) };
        for manager in Peer::all(&member, |id| member.knows_manager(id) && !member.has_lost(id)) {
            let question =
                Question::TaskImage { image: image.to_string(), may_pull: may_pull && manager.id != member.node_id() };
            if let Some(Some(id)) = manager.ask(&question, DOWNLOAD_DEADLINE).await {
                return match self.fetch(&id).await.and_then(|attempt| attempt.failure) {
                    Some(error) => Err(error),
                    None => Ok(self.images.offers_copy(&id).map(|_| id)),
                };
            }
        }
        Ok(None)
    }

    async fn find_by_name(&self, name: &Reference) -> Option<Digest> {
        let member = self.member().filter(|member| member.addresses().len() > 1)?;
        let mut managers = Peer::all(&member, |id| member.knows_manager(id) && !member.has_lost(id));
        managers.sort_by_key(|manager| manager.id != member.node_id());
        for manager in managers {
            if let Some(answer) = manager.ask(&Question::RunImage(name.to_string()), LOOKUP_DEADLINE).await {
                return answer;
            }
        }
        None
    }
}
