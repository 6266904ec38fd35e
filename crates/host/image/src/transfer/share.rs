//! Sends images to other hosts, and receives them. The receiver checks everything against the digest that it asked for.

use std::fs::{self, File};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt};
use skep_boxed::boxed;
use skep_model::containers::reference::Reference;
use skep_os::clock::now;
use skep_os::try_blocking;
use tokio_util::io::ReaderStream;

use crate::Result;
use crate::error::ImageError;
use crate::id::{DiffId, Digest, ImageId};
use crate::layer::Source;
use crate::peers::{LayerSource, Peers};
use crate::registry::manifest::{Descriptor, Document, Index};
use crate::registry::platforms::newest_platform;
use crate::registry::search::{candidates, config_fits};
use crate::state::{Image, Kept};
use crate::store::{ImageStore, parse_config};
use crate::types::{ByteStream, Platform, Unpublished};

const CHUNK_BYTES: usize = 256 * 1024;
const LAYERS_AT_ONCE: usize = 3;

impl ImageStore {
    /// Only the first call counts.
    pub fn use_peers(&self, peers: Arc<dyn Peers>) {
        let _ = self.inner.peers.set(peers);
    }

    /// Finds an image by its id, or by its digest in a registry that asked for no credentials.
    pub(super) fn offered(&self, digest: &Digest) -> Option<Image> {
        self.state().images().find(|image| image.id == *digest || image.kept.public.as_ref() == Some(digest)).cloned()
    }

    /// Returns `None` unless other hosts can have this image; otherwise whether it came from one of them.
    pub fn offers_copy(&self, digest: &Digest) -> Option<bool> {
        self.offered(digest).map(|image| image.kept.received)
    }

    /// Finds an image that was built, loaded or tagged here, and that the name's registry is not known to have.
    pub fn unpublished(&self, name: &Reference) -> Option<Unpublished> {
        let image = self.image(&name.to_string()).ok().filter(|_| !self.is_builtin(name))?;
        let is_own = |digest: &String| digest == image.id.as_str();
        let is_registrys = |other: &Reference| other.name() == name.name() && !other.digest.iter().all(is_own);
        let is_elsewhere = self.state().names_of(&image.id).any(is_registrys);
        let is_elsewhere = is_elsewhere || image.kept.received || self.borrowed_tag(&name.to_string()).is_some();
        (!is_elsewhere || name.digest.iter().any(is_own)).then(|| Unpublished {
            platform: Platform::of(&image.file),
            tagged: image.kept.last_tagged.unwrap_or_default(),
            is_built: image.kept.built,
            volumes: image.file.volumes(),
            database_variables: image.file.database_variables(),
            id: image.id,
        })
    }

    /// Whether this host seems to have no access to Docker Hub at all: it has no image from there, and has had no
    /// answer from there since the daemon started or reloaded its configuration.
    pub fn is_without_hub(&self) -> bool {
        let state = self.state();
        let mut pulled = state.images().filter(|image| image.kept.public.is_some() && !image.kept.received);
        let has_pulled = pulled.any(|image| state.names_of(&image.id).any(|name| name.domain == "docker.io"));
        !has_pulled && !self.has_reached("docker.io")
    }

    /// Whether the registry has answered since the daemon started or reloaded its configuration.
    pub fn has_reached(&self, domain: &str) -> bool {
        skep_os::locked(&self.inner.registries.settings().reached).contains(domain)
    }

    /// Returns the documents from `digest` down to the config: indexes, a manifest, the config, or the last of them.
    pub fn documents(&self, digest: &Digest) -> Result<Vec<Vec<u8>>> {
        let image = self.offered(digest).ok_or_else(|| ImageError::NoSuchImage(digest.to_string()))?;
        let mut manifests: Vec<_> = image
            .kept
            .public
            .iter()
            .chain(&image.kept.indexes)
            .chain(&image.kept.manifest)
            .filter(|_| image.id != *digest)
            .collect();
        manifests.dedup();
        self.read_documents(manifests, &image.id)
    }

    pub(super) fn read_documents(&self, manifests: Vec<&Digest>, id: &ImageId) -> Result<Vec<Vec<u8>>> {
        let read =
            |digest| fs::read(self.manifest_path(digest)).map_err(ImageError::io("read", self.manifest_path(digest)));
        manifests.into_iter().map(read).chain([self.raw_config(id)]).collect()
    }

    #[boxed]
    pub async fn send_layer(&self, id: DiffId) -> Result<ByteStream> {
        let store = self.clone();
        let file = try_blocking(move || {
            let layers = &store.inner.layers;
            let path = store.inner.layers.blob_path(&id);
            if let Source::SingleFile { .. } = layers.need(&id)?.source {
                layers.blob(&id)?;
            }
            File::open(&path).map_err(ImageError::io("open", path))
        });
        Ok(ReaderStream::with_capacity(tokio::fs::File::from_std(file.await?), CHUNK_BYTES).boxed())
    }

    /// Adds an image without a name, from another host's [`Self::documents`] and the layers that are missing here.
    #[boxed]
    pub async fn receive(
        &self,
        digest: &Digest,
        mut documents: Vec<Vec<u8>>,
        from: &dyn LayerSource,
    ) -> Result<ImageId> {
        let config = documents.pop().unwrap_or_default();
        let blobs = check_chain(digest, &documents, &config)?;
        let layers = parse_config(&config)?.rootfs.diff_ids;
        // A clean-up for one layer must not take those that are here already, or that have just arrived.
        let lease = self.lease(&layers);
        let blob = |position: usize| blobs.get(position).map(|blob| blob.digest.clone());
        let transfers: Vec<_> =
            layers.iter().enumerate().map(|(at, id)| self.receive_layer(id, blob(at), from)).collect();
        let received: Result<Vec<_>> =
            futures_util::stream::iter(transfers).buffer_unordered(LAYERS_AT_ONCE).try_collect().await;
        // After other errors the complete layers stay, so that the next host need not send them.
        if received.as_ref().is_err_and(ImageError::is_disk_full) {
            drop(lease);
            self.collect_garbage().await?;
        }
        let _leases = received?;
        let public = documents.first().map(|_| digest.clone());
        let kept = Kept { received: true, public, obtained: Some(now()), ..Kept::default() };
        self.add_image(config, kept, documents).await
    }
}

/// Checks that each document has the digest that the one before it names. Returns the manifest's layers.
pub(super) fn check_chain(digest: &Digest, manifests: &[Vec<u8>], config: &[u8]) -> Result<Vec<Descriptor>> {
    let check = |expected: &Digest, bytes: &[u8]| match Digest::of(bytes) {
        actual if actual == *expected => Ok(()),
        actual => Err(ImageError::DigestMismatch { expected: expected.to_string(), actual: actual.to_string() }),
    };
    let mut next = digest.clone();
    let mut layers = Vec::new();
    let mut is_unlabelled = false;
    for (position, bytes) in manifests.iter().enumerate() {
        check(&next, bytes)?;
        match Document::parse(bytes)? {
            Document::Manifest(manifest) => (next, layers) = (manifest.config.digest, manifest.layers),
            Document::Index(index) => {
                let sent = manifests.get(position + 1).map(|below| Digest::of(below));
                let entry = entry_of(&index, sent.as_ref())?;
                is_unlabelled = entry.platform.is_none() && (is_unlabelled || index.manifests.len() > 1);
                next = entry.digest.clone();
            }
        }
    }
    // A manifest in place of the config would pass for an image without layers.
    if parse_config(config)?.rootfs.kind != "layers" {
        return Err(ImageError::Invalid("the last document is not an image config".into()));
    }
    check(&next, config)?;
    if is_unlabelled && !config_fits(config, &newest_platform()) {
        return Err(other_platform());
    }
    Ok(layers)
}

fn other_platform() -> ImageError {
    ImageError::NotFound("the image is not for this platform".into())
}

/// Returns the entry for the next document that a peer has sent. The peer's CPU may have chosen another variant of the
/// architecture. Another architecture is refused, but is no wrong content.
fn entry_of<'a>(index: &'a Index, sent: Option<&Digest>) -> Result<&'a Descriptor> {
    let fitting = candidates(index, &newest_platform());
    let best = *fitting.first().ok_or_else(other_platform)?;
    let architecture = |entry: &Descriptor| entry.platform.as_ref().map(|platform| platform.architecture.clone());
    let is_sent = |entry: &Descriptor| Some(&entry.digest) == sent;
    match fitting.into_iter().find(|entry| is_sent(entry) && architecture(entry) == architecture(best)) {
        Some(entry) => Ok(entry),
        None if index.manifests.iter().any(is_sent) => Err(other_platform()),
        None => Ok(best),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::manifest::compose;

    #[test]
    fn a_peer_cannot_swap_or_leave_out_a_document() {
        let [config, other] =
            ["a", "b"].map(|os| format!(r#"{{"os": "{os}", "rootfs": {{"type": "layers"}}}}"#).into_bytes());
        let [manifest, forged] =
            [&config, &other].map(|c| [serde_json::to_vec(&compose((Digest::of(c), 1), &[], true)).unwrap()]);
        let digest = Digest::of(&manifest[0]);
        assert!(
            check_chain(&digest, &manifest, &config).is_ok() && check_chain(&Digest::of(&config), &[], &config).is_ok()
        );
        assert!(check_chain(&digest, &manifest, &other).is_err());
        assert!(check_chain(&digest, &forged, &other).is_err());
        assert!(check_chain(&digest, &[], &manifest[0]).is_err());
    }
}
