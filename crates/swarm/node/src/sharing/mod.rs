//! Peer-to-peer sharing of images and build caches between the nodes of a swarm (ADR 0019). `control::sharing` decides
//! which nodes to ask.
//!
//! Nothing is stored about who has what: a host asks the others when it needs something, so a swarm at rest pays
//! nothing.

mod cache;
mod fetch;
mod lookup;
mod meaning;
mod names;
mod peer;
mod private;
mod serve;
mod shun;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use skep_builder::Builder;
use skep_image::{Digest, ImageStore};
use skep_model::Timestamp;
use tokio::sync::watch;

pub(crate) use self::names::{only_on_nodes, used_by_services};
pub use self::private::registry_auth;
pub(crate) use self::serve::router;
use self::shun::Shunned;
use crate::member::Member;
use crate::sandboxes::CurrentMember;

pub(crate) struct Sharing {
    images: ImageStore,
    builder: Builder,
    node: OnceLock<Weak<dyn CurrentMember>>,
    /// Images that this host is getting, with the time at which it began.
    fetching: watch::Sender<BTreeMap<Digest, Timestamp>>,
    ranks: fetch::Ranks,
    shunned: Arc<Shunned>,
    recent_pins: meaning::RecentPins,
}

impl Sharing {
    pub(crate) fn new(images: ImageStore, builder: Builder) -> Arc<Self> {
        let sharing = Arc::new(Self {
            images,
            builder,
            node: OnceLock::new(),
            fetching: watch::Sender::default(),
            ranks: fetch::Ranks::default(),
            shunned: Arc::default(),
            recent_pins: meaning::RecentPins::default(),
        });
        sharing.images.use_peers(sharing.clone());
        sharing.builder.use_peers(sharing.clone());
        sharing
    }

    pub(crate) fn serve(&self, node: &Arc<dyn CurrentMember>) {
        let _ = self.node.set(Arc::downgrade(node));
    }

    fn member(&self) -> Option<Arc<Member>> {
        self.node.get()?.upgrade()?.current_member()
    }

    /// Waits while this host is getting the image.
    async fn fetched(&self, digest: &Digest) {
        let _ = self.fetching.subscribe().wait_for(|all| !all.contains_key(digest)).await;
    }
}

impl std::fmt::Debug for Sharing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sharing").finish_non_exhaustive()
    }
}
