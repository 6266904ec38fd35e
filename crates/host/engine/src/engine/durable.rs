//! Decides which changes of a container are synced to disk, so that they survive a power failure.
//!
//! When a request creates a container, or changes its name, its settings or whether it should run, the container's
//! record is synced before the response. Changes without a request, such as an exit or the result of a health check,
//! are not synced.
//!
//! Swarm tasks and `--rm` containers are never synced, because they do not outlive a reboot. The containers of a
//! Kubernetes pod are not synced either, although a pod does outlive a reboot. If the power fails before the pod's
//! records have reached the disk, the pod is replaced.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use skep_os::blocking;
use skep_os::file::{Durability::Whole, put_in_place};

use crate::container::ContainerRecord;
use crate::handle::{Container, RECORD, RECORD_COPY, keep};
use crate::rootfs::overlay::Durability;

fn is_durable(record: &ContainerRecord) -> bool {
    super::durability(record) == Durability::Kept
}

/// Makes the stored record the copy that a lost one falls back to, and syncs both. Blocks.
pub(super) fn keep_synced(dir: &Path, record: &ContainerRecord) -> io::Result<()> {
    if !is_durable(record) {
        keep(dir);
        return Ok(());
    }
    // The old copy goes only when the new one is on disk.
    let draft = dir.join(format!("{RECORD_COPY}.tmp"));
    let _ = std::fs::remove_file(&draft);
    std::fs::hard_link(dir.join(RECORD), &draft)?;
    put_in_place(&std::fs::File::open(&draft)?, &draft, &dir.join(RECORD_COPY), Whole)?;
    // A rename does nothing if the copy is the same file already.
    let _ = std::fs::remove_file(&draft);
    skep_os::sync::all(&dir.ancestors().take(2).map(Path::to_owned).collect::<Vec<_>>())
}

/// Renews the copy at a start of the daemon, if the record has changed and was the one that could be read. Blocks.
pub(super) fn keep_at_start(dir: &Path, record: &ContainerRecord) {
    let [present, copy] = [RECORD, RECORD_COPY].map(|name| std::fs::metadata(dir.join(name)).ok());
    let has_changed = present.as_ref().map(|file| file.ino()) != copy.map(|file| file.ino());
    if has_changed && present.is_some_and(|file| file.len() > 0) {
        warn_on_error(record, keep_synced(dir, record));
    }
}

/// Syncs the removal of a container's directory, so that it does not run again after a power failure. Blocks.
pub(super) fn sync_removal(dir: &Path, record: &ContainerRecord) {
    if let Some(containers) = dir.parent().filter(|_| is_durable(record)) {
        warn_on_error(record, skep_os::file::sync_directory(containers));
    }
}

/// Returns false for the directory of a container that never ran, or whose files were not meant to last.
pub(super) fn may_have_data(dir: &Path) -> bool {
    dir.join("upper").exists() && !dir.join("work/work/incompat/volatile").exists()
}

/// The change is in force already, so the request does not fail.
fn warn_on_error(record: &ContainerRecord, synced: io::Result<()>) {
    if let Err(error) = synced {
        tracing::warn!(container.id = %record.id, %error, "could not sync the record of a container to disk");
    }
}

impl Container {
    /// Waits until the present record is on disk. The caller holds the operation lock.
    pub(super) async fn sync_record(&self) {
        let dir = self.dir.clone();
        let record = self.record();
        if is_durable(&record) && !self.run_state.borrow().removed {
            blocking(move || warn_on_error(&record, keep_synced(&dir, &record))).await;
        }
    }
}
