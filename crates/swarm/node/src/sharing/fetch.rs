//! Fetches an image from the members that have it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use futures_util::future::join_all;
use serde_bytes::ByteBuf;
use skep_boxed::boxed;
use skep_cluster::message::Question;
use skep_image::{Attempt, Digest, ImageError, ImageId, Peers};
use skep_model::containers::reference::Reference;
use skep_model::{NodeId, Timestamp};
use skep_os::clock::now;
use skep_os::locked;
use tokio::sync::watch;

use super::Sharing;
use super::meaning::LOOKUP_DEADLINE;
use super::peer::{ANSWER_DEADLINE, DOWNLOAD_DEADLINE, NoAnswer, Peer, Source};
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

/// The time of this host's first try for each image that it has lately tried to get.
///
/// A host waits only for hosts of a lower rank. If a fetch that starts again took a new rank, it could wait for a host
/// that already waits for it.
#[derive(Default)]
pub(super) struct Ranks(Mutex<BTreeMap<Digest, Tries>>);

struct Tries {
    first: Timestamp,
    last: Timestamp,
}

impl Ranks {
    /// Records a try, and returns its rank.
    fn of(&self, digest: &Digest, now: Timestamp) -> Timestamp {
        let mut all = locked(&self.0);
        // By then, nobody who has seen the old rank waits any more.
        all.retain(|_, tries| now.since(tries.last) < 2 * DOWNLOAD_DEADLINE);
        let tries = all.entry(digest.clone()).or_insert(Tries { first: now, last: now });
        tries.last = now;
        tries.first
    }
}

fn too_busy(node: &NodeId) -> ImageError {
    ImageError::Unavailable(format!("the node {node} may have the image, but has not sent it in time"))
}

impl Sharing {
    /// Waits for another fetch of the image on this host, and begins this one.
    async fn begin(&self, digest: &Digest) -> Fetching {
        loop {
            self.fetched(digest).await;
            let mut begun = None;
            let mut begin = || *begun.insert(self.ranks.of(digest, now()));
            self.fetching.send_modify(|all| _ = all.entry(digest.clone()).or_insert_with(&mut begin));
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
        let slow = ranks.iter().zip(&peers).find(|(rank, _)| **rank == Err(NoAnswer::Slow));
        let mut delay = slow.map(|(_, peer)| too_busy(&peer.id));
        let ranked = ranks.into_iter().zip(&peers).filter_map(|(rank, peer)| Some((rank.ok()??, peer.id.clone())));
        let question = Question::Documents(digest.to_string());
        let mut sources = skep_control::sharing::sources(&own, ranked.collect());
        sources.sort_by_cached_key(|id| self.shunned.contains(id));
        let mut wrong_content = None;
        for id in sources {
            let Some(peer) = peers.iter().find(|peer| peer.id == id) else { continue };
            let documents = match peer.ask::<Vec<ByteBuf>>(&question, DOWNLOAD_DEADLINE).await {
                Ok(documents) => documents.into_iter().map(ByteBuf::into_vec).collect(),
                Err(NoAnswer::Slow) => {
                    delay = Some(too_busy(&id));
                    continue;
                }
                Err(NoAnswer::Absent) => continue,
            };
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
            } else {
                delay = Some(ImageError::Unavailable(format!(
                    "the transfer from the node {id} broke: {}",
                    error.sentence()
                )));
            }
        }
        wrong_content.or(delay)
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
        let mut outcome = Ok(None);
        for manager in Peer::all(&member, |id| member.knows_manager(id) && !member.has_lost(id)) {
            let question =
                Question::TaskImage { image: image.to_string(), may_pull: may_pull && manager.id != member.node_id() };
            match manager.ask(&question, DOWNLOAD_DEADLINE).await {
                Ok(Some(id)) => {
                    return match self.fetch(&id).await.and_then(|attempt| attempt.failure) {
                        Some(error) => Err(error),
                        None => Ok(self.images.offers_copy(&id).map(|_| id)),
                    };
                }
                Err(NoAnswer::Slow) => outcome = Err(too_busy(&manager.id)),
                Ok(None) | Err(NoAnswer::Absent) => {}
            }
        }
        outcome
    }

    async fn proof(&self, image: &Reference, id: &ImageId) -> Option<Vec<Vec<u8>>> {
        let member = self.member()?;
        let own = member.node_id();
        super::private::find_copy(&member, |node| *node != own, image, Some(id)).await.map(|(_, documents)| documents)
    }

    async fn find_by_name(&self, name: &Reference) -> Option<Digest> {
        let member = self.member().filter(|member| member.addresses().len() > 1)?;
        let mut managers = Peer::all(&member, |id| member.knows_manager(id) && !member.has_lost(id));
        managers.sort_by_key(|manager| manager.id != member.node_id());
        for manager in managers {
            if let Ok(answer) = manager.ask(&Question::RunImage(name.to_string()), LOOKUP_DEADLINE).await {
                return answer;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_that_starts_again_keeps_its_rank_while_others_may_wait_for_it() {
        let (ranks, digest) = (Ranks::default(), Digest::of(b"image"));
        let ranks = [1, 2, 1000, 2000, 4000].map(|second| ranks.of(&digest, Timestamp::from_secs(second)));
        assert_eq!(ranks, [1, 1, 1, 1, 4000].map(Timestamp::from_secs));
    }
}
