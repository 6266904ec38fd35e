//! The flag that says whether this host's disk is nearly full. The module `disk` sets the flag, and the node's session
//! with the leader reports it.

use std::sync::atomic::{AtomicBool, Ordering};

use skep_model::Labels;
use skep_model::nodes::disk::NEARLY_FULL_LABEL;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct DiskReport {
    is_nearly_full: AtomicBool,
    changed: Notify,
}

impl DiskReport {
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.is_nearly_full.load(Ordering::Relaxed)
    }

    pub(crate) fn set_nearly_full(&self, is_nearly_full: bool) {
        self.is_nearly_full.store(is_nearly_full, Ordering::Relaxed);
        self.changed.notify_one();
    }

    /// Returns the engine labels for this node's description.
    pub(crate) fn labels(&self) -> Labels {
        let (name, value) = NEARLY_FULL_LABEL;
        Labels::from_iter(self.is_nearly_full().then(|| (name.to_owned(), value.to_owned())))
    }

    /// Returns once the report has changed. Only one caller may wait at a time.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}
