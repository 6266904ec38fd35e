//! Searches the build caches of other, trusted nodes for a build step that this host's cache lacks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use skep_boxed::boxed;
use skep_builder::{CachePeers, CacheSearch, Record};
use skep_cluster::message::Question;
use skep_image::{ImageStore, Lease};
use skep_model::NodeId;
use tokio::sync::OnceCell;

use super::Sharing;
use super::peer::{Peer, Source, ask_managers};
use super::shun::Shunned;
use crate::member::Member;

/// A member that takes longer is not asked again during this build.
const DEADLINE: Duration = Duration::from_secs(1);

struct Search {
    member: Arc<Member>,
    images: ImageStore,
    shunned: Arc<Shunned>,
    /// Trusted members, each with whether it still answers. Found at the first miss of the local cache.
    builders: OnceCell<Vec<(Peer, AtomicBool)>>,
}

impl CachePeers for Sharing {
    fn search(&self) -> Option<Box<dyn CacheSearch>> {
        let member = self.member().filter(|member| member.addresses().len() > 1)?;
        let shunned = self.shunned.clone();
        Some(Box::new(Search { member, images: self.images.clone(), shunned, builders: OnceCell::new() }))
    }
}

impl Search {
    async fn find_builders(&self) -> Vec<(Peer, AtomicBool)> {
        let member = &self.member;
        let Some(trusted) = ask_managers::<Vec<NodeId>>(member, &Question::Builders, DEADLINE).await else {
            tracing::warn!("no manager answers on port 7946: this build uses only this host's cache");
            return Vec::new();
        };
        let peers = Peer::all(member, |id| trusted.contains(id) && *id != member.node_id() && !member.has_lost(id));
        peers.into_iter().map(|peer| (peer, AtomicBool::new(true))).collect()
    }
}

#[boxed]
impl CacheSearch for Search {
    async fn fetch(&self, key: &str) -> Option<(Record, Lease)> {
        let (builders, question) =
            (self.builders.get_or_init(|| self.find_builders()).await, &Question::Step(key.to_owned()));
        let answers =
            builders.iter().filter(|(_, answers)| answers.load(Ordering::Relaxed)).map(|(peer, answers)| async move {
                let answer = peer.ask::<Option<Record>>(question, DEADLINE).await.ok();
                answers.fetch_and(answer.is_some(), Ordering::Relaxed);
                Some((peer, answer??))
            });
        let mut found: Vec<_> = join_all(answers).await.into_iter().flatten().collect();
        found.sort_by_key(|(_, record)| std::cmp::Reverse(record.created));
        for (peer, record) in found.into_iter().filter(|(peer, _)| !self.shunned.contains(&peer.id)) {
            match self.images.receive_layer(&record.layer, None, &Source { peer, is_shunned: false }).await {
                Ok(layer) => return Some((record, layer)),
                Err(error) => {
                    tracing::warn!(node.id = %peer.id, error = error.sentence(), "could not receive a cached step");
                    self.shunned.note(&peer.id, &error);
                }
            }
        }
        None
    }
}
