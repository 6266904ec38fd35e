//! Image operations that involve the whole swarm, such as resolving a tag to a digest and listing the images that a
//! prune must keep.

use skep_boxed::boxed;
use skep_image::{Distribution, ImageError, ImageId, LookedUp, RegistryAuth};
use skep_model::containers::reference::Reference;

use super::Node;
pub use crate::sharing::registry_auth;

impl Node {
    /// Returns the digest to pin a service to: the registry's or, on a manager, the id of an image that a node has.
    #[boxed]
    pub async fn resolve_image(
        &self,
        name: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Distribution, ImageError> {
        let sharing = &self.inner.host().sharing;
        if name.digest.is_some() {
            sharing.note_users_pin(name);
        }
        sharing.resolve(name, auth).await
    }

    /// Looks an image up for a deploy. With `only_nodes`, no registry is asked.
    #[boxed]
    pub async fn look_up_image(
        &self,
        name: &Reference,
        auth: Option<RegistryAuth>,
        only_nodes: bool,
    ) -> Result<LookedUp, ImageError> {
        let sharing = &self.inner.host().sharing;
        if only_nodes { sharing.look_up_on_nodes(name).await } else { sharing.look_up(name, auth).await }
    }

    /// Stores an archive of shipped files that is too large for a config as an image of this host, and returns its id.
    /// Equal archives have equal ids.
    #[boxed]
    pub async fn ship_archive(&self, archive: Vec<u8>) -> Result<String, ImageError> {
        self.inner.host().engine.images().add_archive(archive).await.map(|id| id.to_string())
    }

    /// Returns the images that a prune must keep: those of kept revisions, and those that services could get nowhere
    /// else.
    #[boxed]
    pub async fn images_of_services(&self) -> Result<Vec<ImageId>, ImageError> {
        self.inner.host().sharing.images_of_services().await
    }
}
