//! Creates and removes the namespaces and folders that the containers of a pod share. These resources outlive the
//! restarts of single containers (ADR 0040).
//!
//! The pod's network namespace is registered under the id of the pod's main container. The shared folders are in that
//! container's directory.
//!
//! `<exec root>/pods/<id>` is a tmpfs. It holds the pod's `/dev/shm`, and a mount that keeps the pod's IPC namespace
//! alive. The IPC mount is made last and does not survive a reboot, so its presence shows that the pod is *open* (fully
//! set up). The shared folders of a Kubernetes pod do survive a reboot, so their presence shows that the pod can be
//! opened again.

use std::ffi::CString;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::mount::MountFlags;
use skep_model::ContainerId;
use skep_model::containers::container::ContainerConfig;
use skep_model::path::clean;
use skep_model::worker::sandbox::Sandbox;
use skep_os::{blocking, try_blocking};

use super::Engine;
use crate::container::{ContainerRecord, GraphDirs, PodPlace, TaskExtras};
use crate::error::{EngineError, Result};
use crate::handle::Container;
use crate::spec::mounts::{SpecMount, shm_bytes};
use crate::{boxed, rootfs};

const IPC: &str = "ipc";
const SHM: &str = "shm";
const DEV_SHM: &str = "/dev/shm";

impl Engine {
    /// Returns the containers of a task, in no order.
    pub fn containers_of_task(&self, task_id: &str) -> Vec<Arc<ContainerRecord>> {
        let records = self.containers().into_iter().map(|container| container.record());
        records.filter(|record| record.task.as_ref().is_some_and(|task| task.task_id == task_id)).collect()
    }

    /// Such a container is needed even while it does not run: it may restart, or be the proof that it has completed.
    pub fn is_in_live_pod(&self, record: &ContainerRecord) -> bool {
        self.is_in_open_pod(record) || self.can_reopen_pod(record)
    }

    /// Whether the container is in a Kubernetes pod that has been opened, and not closed for good.
    pub fn can_reopen_pod(&self, record: &ContainerRecord) -> bool {
        record.setup().is_some() && self.shared_folder(record.main_id()).exists()
    }

    pub fn is_in_open_pod(&self, record: &ContainerRecord) -> bool {
        record.pod().is_some() && self.is_pod_open(record.main_id())
    }

    fn is_pod_open(&self, main: &ContainerId) -> bool {
        rootfs::is_mounted(&self.pod_folder(main).join(IPC))
    }

    /// Creates the namespaces and folders of a pod, given by its main container. Its containers can then be started.
    #[boxed]
    pub async fn open_pod(&self, key: &str) -> Result<()> {
        let main = self.find(key)?;
        let _operation = main.operation.lock().await;
        if self.is_pod_open(&main.id) {
            return Ok(());
        }
        let is_reopening = self.can_reopen_pod(&main.record());
        let opened = self.try_open_pod(&main).await;
        match opened {
            Ok(()) => {}
            Err(_) if is_reopening => self.remove_namespaces(&main).await,
            Err(_) => self.close_pod_of(&main).await,
        }
        opened
    }

    async fn try_open_pod(&self, main: &Container) -> Result<()> {
        let record = main.record();
        let place =
            record.pod().filter(|_| !main.run_state.borrow().removed).cloned().ok_or_else(|| not_open(&record))?;
        let sandbox = self.set_up_sandbox(&record).await?;
        main.update(|record| record.sandbox = Some(sandbox.clone()))?;
        let (folder, shared) = (self.pod_folder(&main.id), self.shared_folder(&main.id));
        let engine = self.clone();
        try_blocking(move || {
            for (path, text) in
                [(&record.hosts_path, sandbox.hosts_file), (&record.resolv_conf_path, sandbox.resolv_conf)]
            {
                std::fs::write(path, text).map_err(EngineError::file("failed to write", path))?;
            }
            make_shared_folders(&shared, &place).map_err(EngineError::file("failed to create", &shared))?;
            let mounted = mount_shm(&folder, place.shm_bytes).and_then(|()| engine.make_pod_volumes(&record));
            mounted.and_then(|()| mount_ipc(&folder)).map_err(EngineError::file("failed to mount", &folder))
        })
        .await
    }

    /// Removes the namespaces of a pod whose containers have ended. They stay, for their logs.
    #[boxed]
    pub async fn close_pod(&self, key: &str) {
        if let Ok(main) = self.find(key) {
            let _operation = main.operation.lock().await;
            self.close_pod_of(&main).await;
        }
    }

    /// Does nothing unless `main` is the main container of a pod.
    pub(super) async fn close_pod_of(&self, main: &Container) {
        let record = main.record();
        if !is_main(&record) || main.run_state.borrow().has_pod_ended {
            return;
        }
        let shared = self.shared_folder(&main.id);
        let closed = shared.with_extension("closed");
        let starts_with_host = self.ends_with_host() && record.setup().is_some();
        // This comes first, so that the next daemon does not take a pod that is half closed for one that has rebooted.
        // A full disk may refuse the new name.
        let doomed = if starts_with_host {
            None
        } else if std::fs::rename(&shared, &closed).is_ok() {
            Some(closed)
        } else {
            Some(shared)
        };
        self.remove_namespaces(main).await;
        if let Some(folder) = doomed {
            let _ = blocking(move || std::fs::remove_dir_all(folder)).await;
        }
        // While the host goes down, the record on disk must stay "running": an exit with 0 would complete the task.
        if record.sandbox.is_some() && !self.ends_with_host() {
            main.update_or_warn(|record| record.sandbox = None);
        }
        for container in self.containers().iter().filter(|container| *container.record().main_id() == main.id) {
            container.update_run_state(|run_state| run_state.has_pod_ended = true);
        }
    }

    /// The pod's folders in memory go with them.
    async fn remove_namespaces(&self, main: &Container) {
        let folder = self.pod_folder(&main.id);
        let volumes = main.pod_volumes.clone();
        blocking(move || {
            let _turn = skep_os::locked(&volumes);
            unmount_ipc(&folder);
        })
        .await;
        if let Err(error) = self.inner.sandboxes.teardown(&main.id).await {
            tracing::warn!(container.id = %main.id, %error, "could not remove the network sandbox of a pod");
        }
    }

    pub(super) fn has_pod_run(&self, main: &ContainerId) -> bool {
        let mut records = self.containers().into_iter().map(|container| container.record());
        records.any(|record| record.main_id() == main && record.state.runs > 0)
    }

    /// Cleans up after the pods that are not open, and returns the main containers of the others.
    pub(super) async fn adopt_pods(&self) -> Vec<ContainerId> {
        let containers = self.containers();
        let mut open = Vec::new();
        for main in containers.iter().filter(|container| is_main(&container.record())) {
            if self.is_pod_open(&main.id) {
                open.push(main.id.clone());
            } else if self.can_reopen_pod(&main.record()) {
                for member in containers.iter().filter(|container| *container.record().main_id() == main.id) {
                    member.update_or_warn(|record| record.state.ran_before_reboot = record.state.runs > 0);
                }
            } else if self.has_pod_run(&main.id) {
                self.close_pod_of(main).await;
            }
        }
        open
    }

    /// Adapts a new container's settings to its pod, and returns the main container if this is another one.
    pub(super) fn join_pod(
        &self,
        task: Option<&TaskExtras>,
        config: &mut ContainerConfig,
    ) -> Result<Option<Arc<ContainerRecord>>> {
        let Some(place) = task.and_then(|task| task.pod.as_ref()) else { return Ok(None) };
        if let Some(volumes) = &mut config.volumes {
            let mounts = place.setup.iter().flat_map(|setup| &setup.folder_mounts);
            let targets = Vec::from_iter(mounts.map(|mount| &mount.target).chain(&place.shared_folders));
            volumes.retain(|path, _| !targets.contains(&&clean(path)));
        }
        if let Some(group) = place.setup.as_ref().and_then(|setup| setup.group) {
            config.user = format!("{}:{group}", config.user.split_once(':').map_or(&*config.user, |(user, _)| user));
        }
        let Some(main) = &place.main else { return Ok(None) };
        let main = self.find(main.as_str())?.record();
        if config.hostname.is_empty() {
            config.hostname.clone_from(&main.config.hostname);
        }
        Ok(Some(main))
    }

    /// The agent learns of an exit before the supervisor has forgotten the process, and may restart it at once.
    pub(super) async fn await_end_in_pod(&self, container: &Container) {
        let record = container.record();
        if record.pod().is_some() && !record.state.status.is_alive() {
            self.wait_dead(container, None).await;
        }
    }

    /// For a container in a pod: discards the files of its last run, and returns the pod's sandbox.
    pub(super) async fn prepare_run_in_pod(
        &self,
        record: &ContainerRecord,
        graph: &GraphDirs,
    ) -> Result<Option<Sandbox>> {
        if record.pod().is_none() {
            return Ok(None);
        }
        let main = self.find(record.main_id().as_str()).map_err(|_| not_open(record))?.record();
        let sandbox = main.sandbox.clone().filter(|_| self.is_pod_open(&main.id) && !self.ends_with_host());
        let sandbox = sandbox.ok_or_else(|| not_open(record))?;
        let upper = graph.upper.clone();
        if upper.exists() {
            try_blocking(move || std::fs::remove_dir_all(&upper).map_err(EngineError::file("failed to remove", upper)))
                .await?;
        }
        Ok(Some(sandbox))
    }

    pub(super) fn add_pod_mounts(&self, record: &ContainerRecord, mounts: &mut Vec<SpecMount>) {
        let Some(place) = record.pod() else { return };
        for (index, target) in place.shared_folders.iter().enumerate() {
            let source = self.shared_folder(record.main_id()).join(index.to_string());
            mounts.push(SpecMount::bind(target, source, "rprivate", false));
        }
        mounts.extend(self.pod_volume_mounts(record));
        if place.shares_ipc && !has_own_shm(record, mounts) {
            mounts.push(SpecMount::bind(DEV_SHM, self.pod_folder(record.main_id()).join(SHM), "rprivate", false));
        }
    }

    /// Outside pods, a container with `--ipc shareable` has such a `/dev/shm` too, for those that join it.
    pub(super) fn add_shared_shm(&self, record: &ContainerRecord, mounts: &mut Vec<SpecMount>) -> Result<()> {
        if record.pod().is_some() || has_own_shm(record, mounts) {
            return Ok(());
        }
        let host = &record.host_config;
        let folder = match host.ipc_mode.strip_prefix("container:") {
            Some(key) => self.pod_folder(self.find(key)?.record().main_id()),
            None if is_shareable(record) => {
                let folder = self.pod_folder(&record.id);
                mount_shm(&folder, shm_bytes(host.shm_size)).map_err(EngineError::file("failed to mount", &folder))?;
                folder
            }
            None => return Ok(()),
        };
        mounts
            .extend(rootfs::is_mounted(&folder).then(|| SpecMount::bind(DEV_SHM, folder.join(SHM), "rprivate", false)));
        Ok(())
    }

    pub(super) fn remove_shared_shm(&self, record: &ContainerRecord) {
        if is_shareable(record) {
            unmount_ipc(&self.pod_folder(&record.id));
        }
    }

    /// The path of the pod's IPC namespace, if the container joins it.
    pub(super) fn pod_ipc(&self, record: &ContainerRecord) -> Option<PathBuf> {
        record.pod()?.shares_ipc.then(|| self.pod_folder(record.main_id()).join(IPC))
    }

    pub(super) fn pod_folder(&self, main: &ContainerId) -> PathBuf {
        self.inner.config.exec_root.join("pods").join(main.as_str())
    }

    pub(super) fn shared_folder(&self, main: &ContainerId) -> PathBuf {
        self.inner.config.data_root.join("containers").join(main.as_str()).join("shared")
    }
}

fn is_shareable(record: &ContainerRecord) -> bool {
    record.pod().is_none() && record.host_config.ipc_mode == "shareable"
}

fn has_own_shm(record: &ContainerRecord, mounts: &[SpecMount]) -> bool {
    record.host_config.tmpfs.contains_key(DEV_SHM) || mounts.iter().any(|mount| mount.destination == Path::new(DEV_SHM))
}

fn is_main(record: &ContainerRecord) -> bool {
    record.pod().is_some_and(|place| place.main.is_none())
}

fn not_open(record: &ContainerRecord) -> EngineError {
    EngineError::Conflict(format!("cannot start {}: its task does not run", record.name))
}

fn make_folder(path: &Path, mode: u32) -> io::Result<()> {
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Every user of a container may write to them. On the host, only root reaches them.
fn make_shared_folders(parent: &Path, place: &PodPlace) -> io::Result<()> {
    make_folder(parent, 0o700)?;
    (0..place.shared_folders.len()).try_for_each(|index| make_folder(&parent.join(index.to_string()), 0o777))
}

fn mount_shm(folder: &Path, shm_bytes: i64) -> io::Result<()> {
    unmount_ipc(folder);
    std::fs::create_dir_all(folder)?;
    let options = CString::new(format!("mode=0700,size={shm_bytes}"))?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    rustix::mount::mount(c"shm", folder, c"tmpfs", flags, &*options)?;
    make_folder(&folder.join(SHM), 0o1777)
}

fn mount_ipc(folder: &Path) -> io::Result<()> {
    std::fs::write(folder.join(IPC), "")?;
    skep_os::on_own_thread("ipc-create", || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWIPC)?;
        Ok(rustix::mount::mount_bind("/proc/thread-self/ns/ipc", folder.join(IPC))?)
    })?
}

fn unmount_ipc(folder: &Path) {
    rootfs::unmount(&folder.join(IPC));
    rootfs::unmount(folder);
    let _ = std::fs::remove_dir(folder);
}
