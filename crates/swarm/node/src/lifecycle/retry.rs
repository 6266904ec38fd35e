//! Keeps trying to rejoin this host's swarm if that failed when the daemon started, for example because the disk was
//! full or the listen address did not exist yet.

use std::sync::Weak;
use std::time::Duration;

use super::{Inner, Membership};

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// Ends when the host has resumed or left the swarm.
pub(super) async fn keep_trying(inner: Weak<Inner>) {
    let mut pause = FIRST_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
        let Some(inner) = inner.upgrade() else { return };
        let _guard = inner.transition.lock().await;
        if !matches!(inner.get(), Membership::Broken(_)) {
            return;
        }
        inner.take_up().await;
    }
}
