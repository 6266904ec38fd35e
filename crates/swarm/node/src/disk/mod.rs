//! Disk space management: frees space before this host's disk fills up, and reports to the leader if the disk is nearly
//! full anyway.
//!
//! `model::nodes::disk` has the thresholds, and the image store chooses which images go. This module measures the disk
//! (`pace` says when), finds out which images are needed (`demand`), and removes the others (`clean`).

mod clean;
mod demand;
mod pace;

use std::sync::{Arc, OnceLock, Weak};

use skep_boxed::boxed;
use skep_builder::Builder;
use skep_engine::Engine;
use skep_image::Cleaner;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::disk_report::DiskReport;
use crate::disk_reserve::{Need, Reserve};
use crate::sandboxes::CurrentMember;

/// Room that a daemon needs to start, with its Raft log.
const START_BYTES: u64 = 4 << 20;

pub(crate) struct DiskKeeper {
    engine: Engine,
    builder: Builder,
    /// `--keep-images` of the daemon.
    keeps_images: bool,
    node: OnceLock<Weak<dyn CurrentMember>>,
    /// Held during a clean-up, so that two do not free the same amount twice.
    cleaning: Mutex<()>,
    pub(crate) report: Arc<DiskReport>,
}

impl DiskKeeper {
    pub(crate) fn new(engine: Engine, builder: Builder, keeps_images: bool) -> Arc<Self> {
        Reserve::of(&engine.config().data_root).release(Need::State(START_BYTES));
        let keeper = Self {
            engine,
            builder,
            keeps_images,
            node: OnceLock::new(),
            cleaning: Mutex::default(),
            report: Arc::default(),
        };
        keeper.update_report();
        Arc::new(keeper)
    }

    /// Call this once the node has resumed its membership. Before that, it would seem to have no services.
    pub(crate) fn start(self: &Arc<Self>, node: &Arc<dyn CurrentMember>) {
        let _ = self.node.set(Arc::downgrade(node));
        self.engine.images().use_cleaner(self.clone());
        tokio::spawn(self.clone().watch());
    }

    async fn watch(self: Arc<Self>) {
        let images = self.engine.images();
        let mut rests_until = Instant::now();
        let mut trims_logs_at = Instant::now();
        let mut known_builds = std::collections::BTreeSet::new();
        loop {
            let space = images.space();
            Reserve::of(&self.engine.config().data_root).fill(space);
            // A node does not close while a clean-up could still help.
            let is_closing = space.is_nearly_full(false) && !self.report.is_nearly_full();
            if is_closing || Instant::now() >= trims_logs_at {
                known_builds.clear();
                trims_logs_at = Instant::now() + std::time::Duration::from_hours(1);
                let engine = self.engine.clone();
                skep_os::blocking(move || engine.trim_task_logs()).await;
            }
            // A revision is forgotten when a newer one comes, and that brings another past build.
            let builds = images.past_builds();
            if !builds.is_subset(&known_builds) {
                self.remove_forgotten(&builds).await;
                known_builds = builds;
            }
            if space.to_free(0) > 0 && (is_closing || Instant::now() >= rests_until) {
                self.clean(0).await;
                if images.space().to_free(0) > 0 {
                    rests_until = Instant::now() + pace::REST_AFTER_FAILURE;
                }
            }
            self.update_report();
            tokio::time::sleep(pace::until_next_look(images.space())).await;
        }
    }

    fn update_report(&self) {
        let space = self.engine.images().space();
        let was_nearly_full = self.report.is_nearly_full();
        if space.is_nearly_full(was_nearly_full) == was_nearly_full {
            return;
        }
        self.report.set_nearly_full(!was_nearly_full);
        let path = self.engine.config().data_root.display();
        if was_nearly_full {
            tracing::info!(%path, %space, "the disk has room again");
        } else {
            tracing::warn!(%path, %space, "the disk is nearly full: this host gets no new tasks until space is freed");
        }
    }
}

#[boxed]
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
