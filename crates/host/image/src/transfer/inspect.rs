//! Inspection of images in a registry without downloading them, and checks of credentials.

use crate::boxed;
use crate::registry::manifest::{DOCKER_LIST, DOCKER_MANIFEST, Document};
use crate::registry::session::Session;
use crate::store::{parse_config, parse_reference};
use crate::types::{Distribution, Platform};
use crate::{ImageError, ImageStore, RegistryAuth, Result};

impl ImageStore {
    /// `GET /distribution/{name}/json`. The built-in image has no digest, because no registry has it.
    #[boxed]
    pub async fn distribution_inspect(&self, reference: &str, auth: Option<RegistryAuth>) -> Result<Distribution> {
        let reference = parse_reference(reference)?;
        if self.is_builtin(&reference) {
            let (id, _) = self.remake_builtin(&reference).await?;
            let file = self.image_config(id.as_str())?;
            let platform = Platform::of(&file);
            let media_type = DOCKER_MANIFEST.to_owned();
            return Ok(Distribution { media_type, digest: None, size: 0, platforms: vec![platform] });
        }
        let by = reference.digest.clone().or_else(|| reference.tag_or_latest().map(str::to_owned)).unwrap_or_default();
        let (session, top) = Session::find(&self.inner.registries.settings(), &reference, auth.as_ref(), &by).await?;
        let (fallback_type, platforms) = match Document::parse(&top.bytes)? {
            Document::Index(index) => {
                (DOCKER_LIST, index.manifests.into_iter().filter_map(|descriptor| descriptor.platform).collect())
            }
            Document::Manifest(manifest) => {
                let file = parse_config(&session.small_blob(&manifest.config.digest).await?)?;
                let platform = Platform::of(&file);
                (DOCKER_MANIFEST, vec![platform])
            }
        };
        let media_type = if top.media_type.is_empty() { fallback_type.to_owned() } else { top.media_type };
        Ok(Distribution { media_type, digest: Some(top.digest), size: top.bytes.len() as u64, platforms })
    }

    /// `POST /auth`: checks credentials with the registry that they name. Returns Docker's status text.
    #[boxed]
    pub async fn login(&self, auth: RegistryAuth) -> Result<String> {
        let domain = crate::auth::domain_of(&auth.serveraddress);
        if auth.username.is_empty() && auth.identitytoken.is_empty() {
            return Err(ImageError::Invalid("username is empty".to_owned()));
        }
        Session::login(&self.inner.registries.settings(), domain, &auth).await?;
        Ok("Login Succeeded".to_owned())
    }
}
