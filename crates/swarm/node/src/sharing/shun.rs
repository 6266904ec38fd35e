//! Remembers the nodes that have sent wrong image content, so that they are avoided (shunned).
//!
//! A shunned node is asked last for images, and never for cached build steps. The node is still asked for images,
//! because it may be the only source and may have just one damaged layer. Everything that the node sends is verified
//! before it is written to disk.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use skep_image::ImageError;
use skep_model::NodeId;
use skep_os::locked;
use tokio::time::Instant;

const SHUNNED_FOR: Duration = Duration::from_secs(3600);

/// Shunned members, each with the time of its last wrong content.
#[derive(Default)]
pub(super) struct Shunned(Mutex<BTreeMap<NodeId, Instant>>);

impl Shunned {
    pub(super) fn contains(&self, node_id: &NodeId) -> bool {
        locked(&self.0).get(node_id).is_some_and(|since| since.elapsed() < SHUNNED_FOR)
    }

    /// Shuns the member if the error shows that it sent wrong content.
    pub(super) fn note(&self, node_id: &NodeId, error: &ImageError) {
        if !error.is_wrong_content() {
            return;
        }
        if !self.contains(node_id) {
            tracing::warn!(node.id = %node_id, "shunning a node for an hour: it sent wrong content");
        }
        locked(&self.0).insert(node_id.clone(), Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_wrong_content_shuns_a_member_and_only_for_an_hour() {
        let (shunned, node) = (Shunned::default(), NodeId::from_bits(1));
        shunned.note(&node, &ImageError::DiskFull("this host's own fault".into()));
        assert!(!shunned.contains(&node));
        shunned.note(&node, &ImageError::WrongLayer { layer: "1".into(), why: "another digest".into() });
        assert!(shunned.contains(&node) && !shunned.contains(&NodeId::from_bits(2)));
        tokio::time::advance(SHUNNED_FOR).await;
        assert!(!shunned.contains(&node));
    }
}
