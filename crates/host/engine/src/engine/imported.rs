//! Finds the user who must be able to write to the files of an imported volume, at the start of a task.

use std::path::Path;

use rustix::fs::OFlags;
use skep_os::try_blocking;

use super::Engine;
use super::shipped::owner_in;
use crate::container::ContainerRecord;
use crate::error::Result;
use crate::rootfs::RootDir;
use crate::shipped::Owner;
use crate::volume::Access;

impl Engine {
    pub(super) async fn give_imported_files(&self, record: &ContainerRecord, rootfs: &Path) -> Result<()> {
        let volumes = &self.inner.volumes;
        for mount in record.mounts.iter().filter(|mount| record.task.is_some() && mount.kind == "volume" && mount.rw) {
            if !volumes.awaits_owner(&mount.name) {
                continue;
            }
            let (rootfs, user, target) = (rootfs.to_owned(), record.config.user.clone(), mount.destination.clone());
            let Owner { uid, gid } = try_blocking(move || writer(&rootfs, &user, &target)).await?;
            let data = volumes.mount(&mount.name, record.id.as_str(), Access::Write, None).await?;
            volumes.give_imported(&mount.name, &data, uid, gid).await?;
        }
        Ok(())
    }
}

/// A program that starts as root often goes on as the user who has the image's folder at that path.
fn writer(rootfs: &Path, user: &str, target: &str) -> Result<Owner> {
    let owner = owner_in(rootfs, user)?;
    if owner.uid != 0 {
        return Ok(owner);
    }
    let folder = RootDir::open(rootfs).ok().and_then(|root| root.open_inside(Path::new(target), OFlags::PATH).ok());
    let status = folder.and_then(|folder| rustix::fs::fstat(folder).ok());
    Ok(status.map_or(owner, |status| Owner { uid: status.st_uid, gid: status.st_gid }))
}
