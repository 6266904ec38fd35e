//! Puts *shipped files* into a task's container: the files from a Compose project's folder that a deploy has uploaded
//! (ADR 0033).
//!
//! The files stay packed in the container's directory until the container first starts. Only then is the image mounted,
//! and the image is needed to find the user who must own the files.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use skep_model::containers::container::ContainerConfig;
use skep_model::containers::shipped::FileTree;
use skep_model::data::seed::SINGLE_FILE;
use skep_model::path::clean;
use skep_os::try_blocking;

use super::Engine;
use crate::container::{ContainerRecord, MountRecord, ShippedFiles};
use crate::error::{EngineError, Result};
use crate::rootfs::RootDir;
use crate::shipped::{self, Owner};
use crate::spec::user::resolve;
use crate::volume::Access;

/// Folder in a container's directory. Only root may enter it, since the files may hold passwords.
const FOLDER: &str = "shipped";

fn unpacked_path(dir: &Path, index: usize) -> PathBuf {
    dir.join(FOLDER).join(index.to_string())
}

fn archive_path(dir: &Path, index: usize) -> PathBuf {
    unpacked_path(dir, index).with_extension("archive")
}

/// Removes the image's volumes at the targets of shipped files, as any other mount would.
pub(super) fn replace_volumes(config: &mut ContainerConfig, all: &[ShippedFiles]) {
    if let Some(volumes) = &mut config.volumes {
        volumes.retain(|path, _| all.iter().all(|files| clean(&files.target) != clean(path)));
    }
}

/// Stores the archives of a new container in its directory, and adds their mounts. Blocks.
pub(super) fn add_to(record: &mut ContainerRecord, dir: &Path) -> Result<()> {
    let Some(task) = record.task.as_mut().filter(|task| !task.shipped.is_empty()) else { return Ok(()) };
    fs::DirBuilder::new().mode(0o700).create(dir.join(FOLDER)).map_err(EngineError::file("failed to create", dir))?;
    for (index, files) in task.shipped.iter_mut().enumerate() {
        files.target = clean(&files.target);
        let archive = std::mem::take(&mut files.archive).0;
        let is_file = decode(&archive, &files.target)?.is_file();
        let path = archive_path(dir, index);
        fs::write(&path, archive).map_err(EngineError::file("failed to write", path))?;
        let target = &files.target;
        match (files.is_seed, record.mounts.iter_mut().find(|mount| mount.destination == *target)) {
            (true, Some(mount)) if mount.kind == "volume" => {
                if is_file && mount.subpath.is_empty() {
                    SINGLE_FILE.clone_into(&mut mount.subpath);
                }
            }
            (true, _) => {
                return Err(EngineError::Invalid(format!(
                    "the shipped files for {target} need a volume there: deploy the stack again to restore it"
                )));
            }
            (false, Some(_)) => return Err(EngineError::Invalid(format!("Duplicate mount point: {target}"))),
            (false, None) => record.mounts.push(MountRecord {
                kind: "bind".to_owned(),
                source: unpacked_path(dir, index).to_string_lossy().into_owned(),
                destination: target.clone(),
                propagation: "rprivate".to_owned(),
                ..MountRecord::default()
            }),
        }
    }
    // A mount must come after the one that holds its target.
    record.mounts.sort_by(|one, other| one.destination.cmp(&other.destination));
    Ok(())
}

fn decode(archive: &[u8], target: &str) -> Result<FileTree> {
    FileTree::decode(archive).map_err(|error| EngineError::Invalid(format!("cannot unpack {target}: {error}")))
}

/// Looks the container's user up in its own files.
pub(super) fn owner_in(rootfs: &Path, user: &str) -> Result<Owner> {
    let root = RootDir::open(rootfs).map_err(EngineError::file("failed to open", rootfs))?;
    let user = resolve(user, &[], &root.read("/etc/passwd"), &root.read("/etc/group"))?;
    Ok(Owner { uid: user.uid, gid: user.gid })
}

/// Returns the paths below `target` at which the container mounts other folders, relative to it.
fn nested_folders(record: &ContainerRecord, target: &str) -> Vec<String> {
    let folders = record.mounts.iter().filter(|mount| mount.kind != "bind" && mount.subpath.is_empty());
    let paths = folders.map(|mount| &mount.destination).chain(record.host_config.tmpfs.keys());
    paths.filter_map(|path| Some(path.strip_prefix(target)?.strip_prefix('/')?.to_owned())).collect()
}

impl Engine {
    /// Unpacks or seeds the archives that the container still has, and removes them.
    pub(super) async fn unpack_shipped(&self, record: &ContainerRecord, dir: &Path, rootfs: &Path) -> Result<()> {
        for (index, files) in record.task.iter().flat_map(|task| &task.shipped).enumerate() {
            let archive = archive_path(dir, index);
            if !archive.exists() {
                continue;
            }
            let mount = record.mounts.iter().find(|mount| files.is_seed && mount.destination == files.target);
            let volume = match mount {
                // Seeding writes, even if the task only reads.
                Some(mount) => {
                    Some(self.inner.volumes.mount(&mount.name, record.id.as_str(), Access::Write, None).await?)
                }
                None => None,
            };
            let unpacked = unpacked_path(dir, index);
            let nested = nested_folders(record, &files.target);
            let target = files.target.clone();
            let part = mount.map(|mount| mount.subpath.clone()).unwrap_or_default();
            let marker = mount.and_then(|mount| self.inner.volumes.marker(&mount.name));
            let rules = files.rules.clone().for_epoch(marker.map(|marker| marker.epoch));
            let rootfs = rootfs.to_owned();
            let user = record.config.user.clone();
            try_blocking(move || {
                let owner = owner_in(&rootfs, &user)?;
                let bytes = fs::read(&archive).map_err(EngineError::file("failed to read", &archive))?;
                let tree = decode(&bytes, &target)?;
                let written = match volume {
                    Some(volume) => shipped::seed(&tree, &volume, &part, &rules, owner),
                    None => shipped::unpack(&shipped::with_folders(tree, &nested), &unpacked, &rules, owner),
                };
                written.map_err(EngineError::file("failed to write the shipped files for", target))?;
                fs::remove_file(&archive).map_err(EngineError::file("failed to remove", archive))
            })
            .await?;
        }
        Ok(())
    }
}
