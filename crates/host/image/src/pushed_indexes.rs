//! Remembers the image indexes (multi-platform manifests) that builds have just pushed.
//!
//! After `build --push`, buildx 0.13 also sends a plain push of the same tag. The image store has only one platform's
//! image, so that second push would otherwise replace the index in the registry.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use skep_model::containers::reference::Reference;
use skep_os::locked;

use crate::id::Digest;
use crate::registry::manifest::{Descriptor, Manifest};

const KEPT_FOR: Duration = Duration::from_mins(2);

#[derive(Debug)]
struct Pushed {
    at: Instant,
    tag: String,
    images: Vec<Digest>,
    bytes: Vec<u8>,
    media_type: String,
}

#[derive(Debug, Default)]
pub(crate) struct PushedIndexes(Mutex<Vec<Pushed>>);

impl PushedIndexes {
    /// The last of several `manifests` is their index.
    pub(crate) fn record(&self, tag: &Reference, manifests: &[(Descriptor, Vec<u8>)], images: &[Manifest]) {
        let (mut all, tag) = (locked(&self.0), tag.familiar());
        all.retain(|pushed| pushed.tag != tag && pushed.at.elapsed() < KEPT_FOR);
        if let [_, .., (index, bytes)] = manifests {
            let images = images.iter().map(|image| image.config.digest.clone()).collect();
            let (bytes, media_type) = (bytes.clone(), index.media_type.clone());
            all.push(Pushed { at: Instant::now(), tag, images, bytes, media_type });
        }
    }

    /// Returns the index and its media type, if one with this image has just been pushed to the tag.
    pub(crate) fn find(&self, tag: &Reference, image: &Digest) -> Option<(Vec<u8>, String)> {
        let (all, tag) = (locked(&self.0), tag.familiar());
        let pushed = all.iter().find(|pushed| pushed.tag == tag && pushed.at.elapsed() < KEPT_FOR)?;
        pushed.images.contains(image).then(|| (pushed.bytes.clone(), pushed.media_type.clone()))
    }
}
