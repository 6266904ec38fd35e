//! The trait through which the image store reaches the other hosts of a swarm. A pull asks those hosts for the image
//! before it asks a registry.

use std::io;

use skep_boxed::boxed;
use skep_model::containers::reference::Reference;

use super::ImageError;
use super::id::{DiffId, Digest, ImageId};
use super::types::ByteStream;

/// While this exists, other hosts that need the image wait for this host instead of asking the registry.
pub type Turn = Box<dyn Send + Sync>;

/// Result of asking the other hosts for an image.
pub struct Attempt {
    pub turn: Turn,
    /// The reason, if a host offered the image and it did not arrive: a full disk, wrong content, or a host that is
    /// too slow.
    pub failure: Option<ImageError>,
}

#[boxed]
pub trait Peers: Send + Sync + std::fmt::Debug {
    /// Brings the image here if a host has it or is getting it. Returns `None` outside a swarm.
    async fn fetch(&self, digest: &Digest) -> Option<Attempt>;

    /// Has a manager find the image of one of this host's tasks, and brings it here. With `may_pull`, the manager asks
    /// the registry, too. The error is an [`Attempt::failure`], or names a manager that is too slow.
    async fn fetch_for_task(&self, image: &Reference, may_pull: bool) -> Result<Option<ImageId>, ImageError>;

    /// Returns the [`crate::ImageStore::proof`] of a host that has the image with this id as `image`.
    async fn proof(&self, image: &Reference, id: &ImageId) -> Option<Vec<Vec<u8>>>;

    /// Asks a manager which image of the swarm's nodes this host may have by that name.
    async fn find_by_name(&self, name: &Reference) -> Option<Digest>;
}

/// A host that sends layers. Nothing that it sends is trusted.
#[boxed]
pub trait LayerSource: Send + Sync {
    /// Returns the layer's tar, which may be compressed.
    async fn layer(&self, id: &DiffId) -> io::Result<ByteStream>;

    /// True if it has sent wrong content before. Nothing that it sends is then written before it has been checked.
    fn is_shunned(&self) -> bool;
}
