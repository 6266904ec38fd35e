//! Keeps this host's disk from filling up, and reports when it is nearly full all the same.
//!
//! `model::disk` has the marks, and the image store chooses the images. This module measures, and removes: first the
//! build cache (`clean`), then images that nothing needs (`demand`).

mod clean;
mod demand;
mod pace;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use async_trait::async_trait;
use skep_builder::Builder;
use skep_engine::Engine;
use skep_image::Cleaner;
use skep_model::Labels;
use skep_model::disk::NEARLY_FULL_LABEL;
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use crate::sandboxes::CurrentMember;

pub(crate) struct DiskKeeper {
    engine: Engine,
    builder: Builder,
    /// `--keep-images` of the daemon.
    keeps_images: bool,
    node: OnceLock<Weak<dyn CurrentMember>>,
    /// Held during a clean-up, so that two do not free the same amount twice.
    cleaning: Mutex<()>,
    is_nearly_full: AtomicBool,
    /// Notified when `is_nearly_full` changes.
    changed: Notify,
}

impl DiskKeeper {
    pub(crate) fn new(engine: Engine, builder: Builder, keeps_images: bool) -> Arc<Self> {
        let keeper = Self {
            engine,
            builder,
            keeps_images,
            node: OnceLock::new(),
            cleaning: Mutex::default(),
            is_nearly_full: AtomicBool::new(false),
            changed: Notify::new(),
        };
        keeper.report();
        Arc::new(keeper)
    }

    /// Call this once the node has resumed its membership. Before that, it would seem to have no services.
    pub(crate) fn start(self: &Arc<Self>, node: &Arc<dyn CurrentMember>) {
        let _ = self.node.set(Arc::downgrade(node));
        self.engine.images().use_cleaner(self.clone());
        tokio::spawn(self.clone().watch());
    }

    /// Returns the engine labels that tell the leader about this disk.
    pub(crate) fn labels(&self) -> Labels {
        let (name, value) = NEARLY_FULL_LABEL;
        self.is_nearly_full.load(Ordering::Relaxed).then(|| (name.to_owned(), value.to_owned())).into_iter().collect()
    }

    /// Returns when [`Self::labels`] have changed. There is one waiter, the session.
    pub(crate) async fn labels_changed(&self) {
        self.changed.notified().await;
    }

    async fn watch(self: Arc<Self>) {
        let images = self.engine.images();
        let mut rests_until = Instant::now();
        loop {
            let space = images.space();
            // A node does not close while a clean-up could still help.
            let is_closing = space.is_nearly_full(false) && !self.is_nearly_full.load(Ordering::Relaxed);
            if space.to_free(0) > 0 && (is_closing || Instant::now() >= rests_until) {
                self.clean(0).await;
                if images.space().to_free(0) > 0 {
                    rests_until = Instant::now() + pace::REST_AFTER_FAILURE;
                }
            }
            self.report();
            tokio::time::sleep(pace::until_next_look(images.space())).await;
        }
    }

    /// Measures the disk, and updates the labels.
    fn report(&self) {
        let space = self.engine.images().space();
        let was_nearly_full = self.is_nearly_full.load(Ordering::Relaxed);
        if space.is_nearly_full(was_nearly_full) == was_nearly_full {
            return;
        }
        self.is_nearly_full.store(!was_nearly_full, Ordering::Relaxed);
        self.changed.notify_one();
        let path = self.engine.config().data_root.display();
        if was_nearly_full {
            tracing::info!(%path, %space, "the disk has room again");
        } else {
            tracing::warn!(%path, %space, "the disk is nearly full: this host gets no new tasks until space is freed");
        }
    }
}

#[async_trait]
impl Cleaner for DiskKeeper {
    async fn make_room(&self, incoming: u64) {
        self.clean(incoming).await;
    }
}

impl std::fmt::Debug for DiskKeeper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DiskKeeper").finish_non_exhaustive()
    }
}
