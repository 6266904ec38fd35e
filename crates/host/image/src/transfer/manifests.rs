//! Fetches image manifests from a registry. Registries count each such GET against their rate limits, so a manifest
//! that is already stored is used again.

use skep_model::containers::reference::Reference;

use crate::id::Digest;
use crate::registry::manifest::Manifest;
use crate::registry::search::{Search, config_fits};
use crate::registry::session::{Fetched, Session};
use crate::types::Platform;
use crate::{ImageError, ImageStore, RegistryAuth, Result};

impl ImageStore {
    fn stored_manifest(&self, digest: &Digest) -> Option<Vec<u8>> {
        std::fs::read(self.manifest_path(digest)).ok().filter(|bytes| Digest::of(bytes) == *digest)
    }

    /// Connects to the registry, and returns the document that a tag or digest names there.
    pub(super) async fn find_manifest(
        &self,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
        tag_or_digest: &str,
    ) -> Result<(Session, Fetched)> {
        let known = |digest: &Digest| self.stored_manifest(digest);
        Session::find(&self.inner.registries.settings(), reference, auth, tag_or_digest, Some(&known)).await
    }

    /// Returns the manifest for the wanted platform, and the documents from `top` down to it.
    pub(super) async fn choose(
        &self,
        session: &Session,
        reference: &Reference,
        top: &Fetched,
        wanted: &Platform,
    ) -> Result<(Manifest, Vec<Vec<u8>>)> {
        let mut search = Search::new(wanted);
        let mut bytes = top.bytes.clone();
        loop {
            if let Some(manifest) = search.visit(bytes)?
                && (!search.needs_config() || config_fits(&session.small_blob(&manifest.config.digest).await?, wanted))
            {
                return Ok((manifest, search.trail));
            }
            let digest = search.next_digest().ok_or_else(|| no_match(wanted))?;
            bytes = match self.stored_manifest(&digest) {
                Some(stored) => stored,
                None => session.manifest(reference, digest.as_str()).await?.bytes,
            };
        }
    }
}

fn no_match(Platform { os, architecture, variant, .. }: &Platform) -> ImageError {
    let variant = if variant.is_empty() { String::new() } else { format!("/{variant}") };
    ImageError::NotFound(format!("no matching manifest for {os}/{architecture}{variant} in the manifest list entries"))
}
