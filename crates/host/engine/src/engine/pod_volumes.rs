//! Creates the volumes that last only as long as their Kubernetes pod, such as `emptyDir` and projected volumes. Each
//! is a folder, in memory or on disk, that is removed with the pod.

use std::ffi::CString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::PathBuf;

use rustix::mount::MountFlags;
use skep_model::kubernetes::pod_setup::{Medium, ProjectedFiles};
use skep_os::locked;

use super::Engine;
use crate::container::ContainerRecord;
use crate::spec::mounts::SpecMount;
use crate::{projected, rootfs};

/// Name of the tmpfs that all projected folders share, because each mount on the host slows every start.
const PROJECTED: &str = "projected";

impl Engine {
    /// Returns the pod's folders with their paths on the host.
    pub(super) fn pod_volumes(&self, record: &ContainerRecord) -> Vec<(Medium, PathBuf)> {
        let main = record.main_id();
        let placed = |(index, medium): (usize, &Medium)| {
            let parent = match medium {
                Medium::Disk { .. } => self.shared_folder(main),
                Medium::Memory { .. } => self.pod_folder(main),
                Medium::Projected => self.pod_folder(main).join(PROJECTED),
            };
            (*medium, parent.join(format!("volume-{index}")))
        };
        record.setup().into_iter().flat_map(|setup| &setup.folders).enumerate().map(placed).collect()
    }

    pub(super) fn make_pod_volumes(&self, main: &ContainerRecord) -> io::Result<()> {
        let group = fs_group(main);
        let has_run = self.has_pod_run(&main.id);
        for (medium, path) in self.pod_volumes(main) {
            // A folder that has outlasted a reboot keeps the owner and the mode that its programs gave it.
            if has_run && path.exists() {
                continue;
            }
            if medium == Medium::Projected {
                rootfs::mount_secrets_tmpfs(&self.pod_folder(&main.id).join(PROJECTED))?;
            }
            fs::create_dir_all(&path)?;
            if let Medium::Memory { limit } = medium {
                let options = CString::new(limit.map_or_else(String::new, |bytes| format!("size={bytes}")))?;
                rustix::mount::mount(c"tmpfs", &path, c"tmpfs", MountFlags::NOSUID | MountFlags::NODEV, &*options)?;
            }
            chown(&path, None, group)?;
            let mode = if medium == Medium::Projected { 0o755 } else { 0o777 };
            fs::set_permissions(&path, Permissions::from_mode(if group.is_some() { mode | 0o2000 } else { mode }))?;
        }
        Ok(())
    }

    pub(super) fn pod_volume_mounts(&self, record: &ContainerRecord) -> Vec<SpecMount> {
        let volumes = self.pod_volumes(record);
        let asked = record.setup().into_iter().flat_map(|setup| &setup.folder_mounts);
        let mounts = asked.filter_map(|mount| {
            let (medium, path) = volumes.get(mount.folder)?;
            Some(SpecMount::bind(&mount.target, path, "rprivate", mount.is_read_only || *medium == Medium::Projected))
        });
        mounts.collect()
    }

    /// Updates the projected folders of a container's pod. `newest` returns the files of all its folders, and is called
    /// under a lock so that older files never replace newer ones. A folder whose files cannot be had keeps those that
    /// it has. The error is for the user. Blocks.
    pub fn project_files(
        &self,
        key: &str,
        newest: &dyn Fn() -> Vec<Result<ProjectedFiles, String>>,
    ) -> Result<(), String> {
        let main = self.find(key).and_then(|container| self.find(container.record().main_id().as_str()));
        let main = main.map_err(|error| error.to_string())?;
        let _turn = locked(&main.pod_volumes);
        let record = main.record();
        if !self.is_in_open_pod(&record) {
            return Ok(());
        }
        let mut result = Ok(());
        for ((medium, path), files) in self.pod_volumes(&record).into_iter().zip(newest()) {
            result = result.and(match files {
                Ok(files) if medium == Medium::Projected => projected::write(&path, &files, fs_group(&record))
                    .map_err(|error| format!("cannot write the files of a volume: {error}")),
                Err(reason) if !projected::is_written(&path) => Err(reason),
                Ok(_) | Err(_) => Ok(()),
            });
        }
        result
    }

    /// Whether a container's writable layer or a folder of the task has more than its limit. Blocks.
    pub fn is_over_disk_limit(&self, task_id: &str) -> bool {
        let records = self.containers_of_task(task_id);
        let volumes = records.first().into_iter().flat_map(|record| self.pod_volumes(record));
        let folders = volumes.filter_map(|(medium, path)| match medium {
            Medium::Disk { limit } => Some((limit?, path)),
            Medium::Memory { .. } | Medium::Projected => None,
        });
        let layers = records.iter().filter_map(|record| {
            let container = self.find(record.id.as_str()).ok()?;
            Some((record.setup()?.disk_limit?, rootfs::graph(&container.dir, Vec::new()).upper))
        });
        folders.chain(layers).any(|(limit, path)| rootfs::size_of(&path) > limit)
    }
}

fn fs_group(record: &ContainerRecord) -> Option<u32> {
    Some(record.setup()?.fs_group?.id)
}
