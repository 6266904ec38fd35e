//! Implements `--mount type=image`, which mounts the files of another image read-only into a container. The mount's
//! `source` is that image's id.

use std::path::PathBuf;

use sha2::{Digest, Sha256};
use skep_os::try_blocking;

use super::Engine;
use crate::container::{ContainerRecord, GraphDirs, MountRecord};
use crate::error::{EngineError, Result};
use crate::rootfs::{self, overlay::Durability};

fn mounts(record: &ContainerRecord) -> impl Iterator<Item = &MountRecord> {
    record.mounts.iter().filter(|mount| mount.kind == "image")
}

/// Name under which a mount keeps its image from being deleted.
fn holder(record: &ContainerRecord, mount: &MountRecord) -> String {
    format!("{}{}", record.id, mount.destination)
}

impl Engine {
    fn hold_mounted_image(&self, record: &ContainerRecord, mount: &MountRecord) -> Result<Vec<PathBuf>> {
        let image = mount.source.parse().map_err(|_| EngineError::NoSuchImage(mount.name.clone()))?;
        Ok(self.inner.images.hold(&holder(record, mount), &image)?)
    }

    /// The container's start reports an image that is missing.
    pub(super) fn hold_mounted_images(&self, record: &ContainerRecord) {
        mounts(record).for_each(|mount| _ = self.hold_mounted_image(record, mount));
    }

    pub(super) fn release_mounted_images(&self, record: &ContainerRecord) {
        mounts(record).for_each(|mount| self.inner.images.release(&holder(record, mount)));
    }

    /// Mounts the image at `merged`. It gets an empty writable layer, because an overlay needs two layers.
    pub(super) async fn mount_image(
        &self,
        record: &ContainerRecord,
        mount: &MountRecord,
        merged: PathBuf,
    ) -> Result<()> {
        let scratch =
            self.find(record.id.as_str())?.dir.join("mounts").join(hex::encode(Sha256::digest(&mount.destination)));
        let graph = GraphDirs { merged, ..rootfs::graph(&scratch, self.hold_mounted_image(record, mount)?) };
        let overlay = self.inner.overlay;
        try_blocking(move || {
            overlay.mount(&graph, Durability::Discarded).map_err(EngineError::file("failed to mount", &graph.merged))
        })
        .await
    }
}
