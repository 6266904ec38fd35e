//! Images as the swarm sees them.

use async_recursion::async_recursion as boxed;
use skep_image::{Distribution, ImageError, ImageId, RegistryAuth};
use skep_model::reference::Reference;
use skep_model::secret::SecretBytes;

use super::Node;

/// Reads a service's registry credentials. Unreadable ones are ignored, as in moby.
pub fn registry_auth(credentials: Option<&SecretBytes>) -> Option<RegistryAuth> {
    let header = String::from_utf8_lossy(&credentials?.0);
    RegistryAuth::from_header(&header).ok().flatten().filter(|auth| !auth.is_empty())
}

impl Node {
    /// Returns the digest to pin a service to: the registry's or, on a manager, the id of an image that a node has.
    #[boxed]
    pub async fn resolve_image(
        &self,
        name: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Distribution, ImageError> {
        self.inner.host().sharing.resolve(name, auth).await
    }

    /// Returns the images that a prune must keep, because services could get them nowhere else.
    #[boxed]
    pub async fn images_of_services(&self) -> Result<Vec<ImageId>, ImageError> {
        self.inner.host().sharing.images_of_services().await
    }
}
