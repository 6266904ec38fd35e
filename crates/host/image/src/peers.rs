//! The interface to the other hosts of a swarm, from which pulls get images before they ask a registry.

use std::io;

use async_trait::async_trait;
use skep_model::reference::Reference;

use super::id::{DiffId, Digest, ImageId};
use super::types::ByteStream;

/// While this exists, other hosts that need the image wait for this host instead of asking the registry.
pub type Turn = Box<dyn Send + Sync>;

#[async_trait]
pub trait Peers: Send + Sync + std::fmt::Debug {
    /// Brings the image here if a host has it or is getting it. Returns `None` outside a swarm.
    async fn fetch(&self, digest: &Digest) -> Option<Turn>;

    /// Has a manager find the image of one of this host's tasks, and brings it here. With `may_pull`, the manager asks
    /// the registry, too.
    async fn fetch_for_task(&self, image: &Reference, may_pull: bool) -> Option<ImageId>;
}

/// A host that sends layers. Nothing that it sends is trusted.
#[async_trait]
pub trait LayerSource: Send + Sync {
    /// Returns the layer's tar, which may be compressed.
    async fn layer(&self, id: &DiffId) -> io::Result<ByteStream>;
}
