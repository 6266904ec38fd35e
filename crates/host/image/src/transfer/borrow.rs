//! Fetches an image by its tag from another node of the swarm. Such a *borrowed* tag is looked up again at each use, so
//! that a rebuild on the other node is not missed.

use skep_model::containers::reference::Reference;

use crate::id::{Digest, ImageId};
use crate::state::tag_key;
use crate::{ImageStore, Result, boxed};

impl ImageStore {
    /// Brings the image of a new container or of a build here if another node has it, and this host has none of its own
    /// by that name. Finding none is no error: it is then pulled.
    #[boxed]
    pub async fn get_from_swarm(&self, image: &str) -> Result<()> {
        let Some(peers) = self.inner.peers.get() else { return Ok(()) };
        if self.resolve(image).is_ok() && self.borrowed_tag(image).is_none() {
            return Ok(());
        }
        let id = image.parse::<Digest>().or_else(|_| format!("sha256:{image}").parse()).ok();
        let (digest, tag) = match (id, image.parse::<Reference>()) {
            (Some(id), _) => (Some(id), None),
            (None, Ok(Reference { digest: Some(digest), .. })) => (digest.parse().ok(), None),
            (None, Ok(name)) => (peers.find_by_name(&tag_key(&name)).await, Some(tag_key(&name))),
            (None, Err(_)) => (None, None),
        };
        let Some(digest) = digest else { return Ok(()) };
        if let Some(error) = peers.fetch(&digest).await.and_then(|attempt| attempt.failure) {
            return Err(error);
        }
        // Only a registry gives a tag to a digest of its own, so this looks for an id.
        let is_here = self.state().image(&digest).is_some();
        match tag {
            Some(tag) if is_here => self.borrow_tag(tag, digest).await,
            Some(_) | None => Ok(()),
        }
    }

    /// Brings a task's borrowed tag up to date. It stays as it is if no manager knows it.
    #[boxed]
    pub async fn renew_borrowed(&self, image: &str) -> Result<()> {
        let (Some(tag), Some(peers)) = (self.borrowed_tag(image), self.inner.peers.get()) else { return Ok(()) };
        let Ok(name) = image.parse() else { return Ok(()) };
        match peers.fetch_for_task(&name, false).await? {
            Some(id) => self.borrow_tag(tag, id).await,
            None => Ok(()),
        }
    }

    /// Returns the image whose id begins with this text, unless the text is a name here. Fewer digits than
    /// `docker images` shows could as well be the name of another node's image.
    pub fn by_short_id(&self, text: &str) -> Option<ImageId> {
        let digits = Some(text.strip_prefix("sha256:").unwrap_or(text)).filter(|digits| digits.len() >= 12)?;
        self.resolve(text).ok().filter(|id| id.hex().starts_with(digits))
    }

    pub(super) async fn borrow_tag(&self, tag: Reference, id: ImageId) -> Result<()> {
        if self.state().named(&tag) == Some(&id) {
            return Ok(());
        }
        self.change(|state| state.borrow_name(tag, id)).await
    }

    /// Returns the image with this tag, if the host got the tag from another node rather than from a registry.
    pub fn borrowed(&self, image: &str) -> Option<ImageId> {
        let tag = self.borrowed_tag(image)?;
        self.state().named(&tag).cloned()
    }

    pub(super) fn borrowed_tag(&self, image: &str) -> Option<Reference> {
        let name = image.parse::<Reference>().ok().filter(|name| name.digest.is_none())?;
        Some(tag_key(&name)).filter(|tag| self.state().is_borrowed(tag))
    }
}
