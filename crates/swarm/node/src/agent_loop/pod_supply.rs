//! Supplies a Kubernetes pod on this host with its images, environment variables and files. It always uses the newest
//! values that the leader has sent to this node.

use std::fs::{self, FileType};
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use skep_agent::spec::PullRequest;
use skep_agent::spec::values::PodValues;
use skep_agent::task::TaskEvent;
use skep_engine::Engine;
use skep_model::containers::secret::SecretBytes;
use skep_model::kubernetes::pod_setup::{HostPathType, PullPolicy};
use skep_model::services::pod_status::WaitReason;
use skep_model::services::task::Task;
use skep_model::services::task_error::{NEVER_PULLED, OVER_DISK_LIMIT, PULL_FAILED};
use tokio::sync::{mpsc, watch};

use super::executor::Executor;
use super::session::Assignments;

/// Time between two measurements of a pod that has limits on disk.
const DISK_PERIOD: Duration = Duration::from_secs(15);
/// Grace period of a pod that is filling the disk.
const EVICTION_GRACE: Duration = Duration::from_secs(2);
const NO_MANAGER: &str = "the node has not reached a manager since its daemon started";

#[derive(Clone)]
pub(super) struct PodSupply {
    pub(super) engine: Engine,
    pub(super) assignments: watch::Receiver<Option<Assignments>>,
    pub(super) task: Task,
}

impl PodSupply {
    fn values(&self) -> Option<PodValues> {
        PodValues::of(&self.task, &self.assignments.borrow().as_ref()?.set)
    }

    /// Gets all that must exist before the containers are created.
    pub(super) async fn prepare_host(&self, executor: &dyn Executor) -> Result<(), String> {
        let (setup, values) = self.task.spec.setup().zip(self.values()).ok_or(NO_MANAGER)?;
        let mut images = Vec::new();
        for (container, own) in self.task.spec.containers().zip(&setup.containers) {
            images.push((container.image.as_str(), own.pull));
            images.extend(container.named_images().skip(1).map(|image| (image, PullPolicy::IfNotPresent)));
        }
        images.dedup();
        for (image, policy) in images {
            self.pull(executor, image, policy, values.credentials(setup, image)).await?;
        }
        for index in 0..setup.containers.len() {
            self.check_host_paths(index).await?;
        }
        Ok(())
    }

    async fn check_host_paths(&self, index: usize) -> Result<(), String> {
        let own = self.task.spec.setup().and_then(|setup| setup.containers.get(index));
        let Some((container, own)) = self.task.spec.containers().nth(index).zip(own) else { return Ok(()) };
        for mount in &container.mounts {
            let Some(&kind) = own.host_paths.get(&mount.target) else { continue };
            let path = mount.source.clone();
            let check = move || {
                check_host_path(&path, kind).map_err(|error| format!("hostPath type check failed: {path}: {error}"))
            };
            skep_os::blocking(check).await?;
        }
        Ok(())
    }

    async fn pull(
        &self,
        executor: &dyn Executor,
        image: &str,
        policy: PullPolicy,
        credentials: Vec<SecretBytes>,
    ) -> Result<(), String> {
        if policy == PullPolicy::Never {
            return self.engine.images().resolve(image).map(drop).map_err(|_| format!("{NEVER_PULLED} {image:?}"));
        }
        let mut credentials = credentials.into_iter();
        loop {
            let auth = credentials.next().map(|json| SecretBytes(URL_SAFE.encode(json.0).into_bytes()));
            let request = PullRequest { image: image.to_owned(), auth };
            let pulled = executor.pull_for_pod(&request, policy == PullPolicy::Always).await;
            if pulled.is_ok() || credentials.as_slice().is_empty() {
                return pulled.map_err(|reason| format!("{PULL_FAILED} {image:?}: {reason}"));
            }
        }
    }

    /// Whether a power failure has cut the container's image short. Only a new pod pulls it again.
    pub(super) fn has_lost_image(&self, container_id: &str) -> bool {
        let Ok(record) = self.engine.inspect(container_id) else { return false };
        let is_first_in_boot = record.state.ran_before_reboot || record.state.runs == 0;
        is_first_in_boot && self.engine.images().resolve(&record.image_id).is_err()
    }

    /// Makes again what a reboot has taken, writes the pod's files, and gives the container at `index` the values for
    /// its next start.
    pub(super) async fn prepare_start(&self, index: usize, container_id: &str) -> Result<(), WaitReason> {
        let values = self.values().ok_or_else(|| WaitReason::Files(NO_MANAGER.to_owned()))?;
        let record = self.engine.inspect(container_id).map_err(|error| WaitReason::Files(error.to_string()))?;
        if !self.engine.is_in_open_pod(&record) && self.engine.can_reopen_pod(&record) {
            let opened = self.engine.open_pod(record.main_id().as_str()).await;
            opened.map_err(|error| WaitReason::Files(format!("cannot create the pod's sandbox: {error}")))?;
        }
        self.check_host_paths(index).await.map_err(WaitReason::Files)?;
        self.project(container_id).await.map_err(WaitReason::Files)?;
        let run = values.run(&self.task, index, &record.config.user).map_err(WaitReason::Setting)?;
        self.engine.set_run_values(container_id, run);
        Ok(())
    }

    async fn project(&self, container_id: &str) -> Result<(), String> {
        let supply = self.clone();
        let container_id = container_id.to_owned();
        skep_os::blocking(move || {
            let newest = || {
                supply
                    .task
                    .spec
                    .setup()
                    .zip(supply.values())
                    .map_or_else(Vec::new, |(setup, values)| values.files(setup))
            };
            supply.engine.project_files(&container_id, &newest)
        })
        .await
    }

    /// Keeps the pod's files up to date, and evicts it if it exceeds a limit on disk. Never returns.
    pub(super) async fn tend(&self, main_id: &str, events: mpsc::Sender<TaskEvent>) {
        tokio::join!(self.follow_files(main_id), self.watch_disk(main_id, events), std::future::pending::<()>());
    }

    async fn follow_files(&self, main_id: &str) {
        let mut changes = self.assignments.clone();
        let mut written: Option<PodValues> = None;
        loop {
            let values = self.values();
            let is_new = |values: &PodValues| !written.as_ref().is_some_and(|written| written.has_same_files(values));
            if values.as_ref().is_some_and(is_new)
                && let Err(error) = self.project(main_id).await
            {
                tracing::info!(task.id = %self.task.id, error, "cannot update the files of a pod");
            }
            written = values;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn watch_disk(&self, main_id: &str, events: mpsc::Sender<TaskEvent>) {
        let has_limits = self.task.spec.setup().is_some_and(|setup| setup.has_disk_limits());
        while has_limits && self.engine.inspect(main_id).is_ok_and(|main| self.engine.is_in_live_pod(&main)) {
            tokio::time::sleep(DISK_PERIOD).await;
            let engine = self.engine.clone();
            let task_id = self.task.id.clone();
            if skep_os::blocking(move || engine.is_over_disk_limit(task_id.as_str())).await {
                let _ = events.send(TaskEvent::Evicted { grace: EVICTION_GRACE, reason: OVER_DISK_LIMIT }).await;
                return;
            }
        }
    }
}

fn check_host_path(path: &str, kind: HostPathType) -> io::Result<()> {
    match kind {
        HostPathType::DirectoryOrCreate => fs::create_dir_all(path)?,
        HostPathType::FileOrCreate if !fs::exists(path)? => drop(fs::File::create_new(path)?),
        _ => {}
    }
    let (is_right, name): (fn(&FileType) -> bool, _) = match kind {
        HostPathType::Directory | HostPathType::DirectoryOrCreate => (FileType::is_dir, "directory"),
        HostPathType::File | HostPathType::FileOrCreate => (FileType::is_file, "file"),
        HostPathType::Socket => (FileType::is_socket, "socket"),
        HostPathType::CharDevice => (FileType::is_char_device, "character device"),
        HostPathType::BlockDevice => (FileType::is_block_device, "block device"),
    };
    if is_right(&fs::metadata(path)?.file_type()) {
        Ok(())
    } else {
        Err(io::Error::other(format!("it is not a {name}")))
    }
}
