//! Searches an image index, which may contain further indexes, for the manifest of a platform. The caller fetches the
//! documents that the search asks for.

use super::manifest::{Descriptor, Document, Index, Manifest};
use super::platforms::fit;
use crate::id::Digest;
use crate::types::Platform;
use crate::{ImageError, Result};

/// Limit of documents in one search, which also limits the nesting.
const MAX_DOCUMENTS: usize = 32;

/// Returns the entries that may lead to an image for the platform, the best first. Those that name no platform come
/// last. The sort is stable, so the first of several equal ones wins, as in containerd.
pub(crate) fn candidates<'a>(index: &'a Index, wanted: &Platform) -> Vec<&'a Descriptor> {
    let rate = |entry: &Descriptor| entry.platform.as_ref().map(|actual| fit(wanted, actual));
    let mut fitting = Vec::from_iter(index.manifests.iter().filter(|entry| rate(entry) != Some(0)));
    fitting.sort_by_key(|entry| std::cmp::Reverse(rate(entry)));
    fitting
}

#[derive(Default)]
struct Step {
    depth: usize,
    is_unlabelled: bool,
}

pub(crate) struct Search<'a> {
    wanted: &'a Platform,
    /// Entries that are still to be read, the next one last.
    open: Vec<(Digest, Step)>,
    current: Step,
    visits: usize,
    /// The documents from the top down to the one that was visited last.
    pub(crate) trail: Vec<Vec<u8>>,
}

impl<'a> Search<'a> {
    pub(crate) fn new(wanted: &'a Platform) -> Self {
        Self { wanted, open: Vec::new(), current: Step::default(), visits: 0, trail: Vec::new() }
    }

    /// Takes the top document, or the one that [`Self::next_digest`] has named. Returns it if it is a manifest.
    pub(crate) fn visit(&mut self, bytes: Vec<u8>) -> Result<Option<Manifest>> {
        self.visits += 1;
        if self.visits > MAX_DOCUMENTS {
            return Err(ImageError::Registry(format!("no image was found in the first {MAX_DOCUMENTS} manifests")));
        }
        let document = Document::parse(&bytes)?;
        self.trail.truncate(self.current.depth);
        self.trail.push(bytes);
        let index = match document {
            Document::Manifest(manifest) => return Ok(Some(*manifest)),
            Document::Index(index) => index,
        };
        for entry in candidates(&index, self.wanted).into_iter().take(MAX_DOCUMENTS).rev() {
            let is_unlabelled = entry.platform.is_none() && (self.current.is_unlabelled || index.manifests.len() > 1);
            self.open.push((entry.digest.clone(), Step { depth: self.trail.len(), is_unlabelled }));
        }
        Ok(None)
    }

    /// Whether the last manifest was one of several without a platform, so that only its config can tell.
    pub(crate) fn needs_config(&self) -> bool {
        self.current.is_unlabelled
    }

    pub(crate) fn next_digest(&mut self) -> Option<Digest> {
        let (digest, step) = self.open.pop()?;
        self.current = step;
        Some(digest)
    }
}

/// Searches documents on this host, of which some may be absent. Returns the manifest, parsed and as bytes.
pub(crate) fn find_stored(
    top: &Digest,
    wanted: &Platform,
    read: &dyn Fn(&Digest) -> Result<Option<Vec<u8>>>,
) -> Result<Option<(Manifest, Vec<u8>)>> {
    let mut search = Search::new(wanted);
    let mut next = Some(top.clone());
    while let Some(digest) = next {
        if let Some(bytes) = read(&digest)?
            && let Some(manifest) = search.visit(bytes)?
        {
            let config = if search.needs_config() { read(&manifest.config.digest)? } else { None };
            if !search.needs_config() || config.is_some_and(|config| config_fits(&config, wanted)) {
                return Ok(search.trail.pop().map(|bytes| (manifest, bytes)));
            }
        }
        next = search.next_digest();
    }
    Ok(None)
}

/// A config has its platform in the same members as an index's entry.
pub(crate) fn config_fits(config: &[u8], wanted: &Platform) -> bool {
    serde_json::from_slice(config).is_ok_and(|actual| fit(wanted, &actual) > 0)
}

/// Returns the digests of the config and the layers of the image for this host, in a store of blobs such as
/// containerd's.
pub fn blobs_of_image(
    top: &Digest,
    read: &dyn Fn(&Digest) -> Option<Vec<u8>>,
) -> Result<Option<(Digest, Vec<Digest>)>> {
    let wanted = super::platforms::newest_platform();
    let found = find_stored(top, &wanted, &|digest| Ok(read(digest)))?;
    Ok(found
        .map(|(manifest, _)| (manifest.config.digest, manifest.layers.into_iter().map(|blob| blob.digest).collect())))
}
