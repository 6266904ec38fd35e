//! Container records: the state stored on disk and the view that the API returns.

mod network;
mod stats;
mod stdio;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use serde::{Deserialize, Serialize};
use skep_model::containers::container::{ContainerConfig, HostConfig};
use skep_model::kubernetes::pod_setup::{FolderMount, FsGroup, Medium, MessageSource};
use skep_model::services::lifecycle::Hook;
use skep_model::worker::sandbox::{EndpointRequest, Sandbox};
use skep_model::{ContainerId, Timestamp};

pub(crate) use self::network::NetworkChoice;
pub use self::stats::{BlkioEntry, NetworkStats, Stats, StatsSample, StatsStream};
pub(crate) use self::stdio::{
    AsyncPipe, Hub, LAST_CHUNKS, StdinSlot, StdinState, asynchronous, read_chunk, read_into, resize, set_first_size,
    take_output,
};

/// Parameters of `docker create`.
#[derive(Clone, Debug, Default)]
pub struct CreateRequest {
    /// Without the slash. `None` generates a name.
    pub name: Option<String>,
    pub config: ContainerConfig,
    pub host_config: HostConfig,
    /// Networks in addition to that of `host_config.network_mode`, or instead of it.
    pub endpoints: Vec<EndpointRequest>,
    /// Only for tasks of services.
    pub task: Option<TaskExtras>,
    /// `os[/arch[/variant]]`, or empty.
    pub platform: String,
}

/// Additional data of a swarm task's container.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskExtras {
    pub task_id: String,
    /// A second name, which the containers of a service's tasks share; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub alias: String,
    /// Secrets and configs, mounted from a tmpfs. Never written to disk.
    #[serde(skip)]
    pub files: Vec<TaskFile>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shipped: Vec<ShippedFiles>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodPlace>,
}

/// A container's place in the pod of its task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PodPlace {
    /// Its name in the pod.
    pub name: String,
    /// The container whose record has the pod's sandbox. `None` for that container itself.
    pub main: Option<ContainerId>,
    /// Names on this host of the containers that stop after it.
    pub needs: Vec<String>,
    pub pre_stop: Vec<Hook>,
    pub shares_ipc: bool,
    /// Size of the pod's `/dev/shm`.
    pub shm_bytes: i64,
    /// Paths of the folders that all containers of the pod have.
    pub shared_folders: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setup: Option<Box<PlaceSetup>>,
}

/// The lasting settings of a container in a Kubernetes pod, as in [`skep_model::kubernetes::pod_setup`]. Such a
/// container starts only with the values for that run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PlaceSetup {
    pub folders: Vec<Medium>,
    pub folder_mounts: Vec<FolderMount>,
    pub fs_group: Option<FsGroup>,
    /// It follows the hostname in `/etc/hosts`. The kernel's domain name is too short for it.
    pub domain: String,
    pub group: Option<u32>,
    pub refuses_root: bool,
    pub has_secret_variables: bool,
    pub disk_limit: Option<u64>,
    pub message: MessageSource,
}

/// A file or folder that came with a task's stack: a [`skep_model::containers::shipped::Shipped`] with its archive.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShippedFiles {
    /// Absolute path in the container.
    pub target: String,
    pub is_seed: bool,
    #[serde(default)]
    pub rules: skep_model::containers::shipped::FileRules,
    /// Only in the request. The engine keeps it in a file until the container starts.
    #[serde(skip)]
    pub archive: skep_model::containers::secret::SecretBytes,
}

/// A secret or config as a file in the container.
#[derive(Clone, Debug)]
pub struct TaskFile {
    /// Absolute path in the container.
    pub target: PathBuf,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    pub data: skep_model::containers::secret::SecretBytes,
}

#[derive(Clone, Debug)]
pub struct Created {
    pub id: ContainerId,
    pub warnings: Vec<String>,
}

/// `State.Status` in the API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    #[default]
    Created,
    Running,
    Paused,
    Restarting,
    Removing,
    Exited,
    Dead,
}

impl Status {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Exited => "exited",
            Self::Dead => "dead",
        }
    }

    /// Returns whether the container has a process: it is running or paused.
    pub fn is_alive(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerState {
    pub status: Status,
    pub pid: i32,
    pub exit_code: i32,
    pub oom_killed: bool,
    /// Reason why the last start failed; empty otherwise.
    pub error: String,
    pub started_at: Timestamp,
    pub finished_at: Timestamp,
    pub health: Option<Health>,
    /// Number of runs that have begun. Earlier releases did not count them.
    pub runs: u32,
    pub previous_started_at: Timestamp,
    /// True once the `post_start` hooks of a pod's container have succeeded in this run.
    pub has_run_hooks: bool,
    /// True if its pod has lost its namespaces since this run, because the host went down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ran_before_reboot: bool,
    /// The message that a Kubernetes pod's container has left at the end of this run.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub termination_message: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    #[default]
    Starting,
    Healthy,
    Unhealthy,
}

impl HealthStatus {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    pub status: HealthStatus,
    pub failing_streak: u32,
    /// Results of the last five checks, oldest first.
    pub log: Vec<HealthProbe>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HealthProbe {
    pub start: Timestamp,
    pub end: Timestamp,
    pub exit_code: i32,
    /// At most 4096 bytes.
    pub output: String,
}

/// A mount as `inspect` shows it under `Mounts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MountRecord {
    /// `bind`, `volume`, `tmpfs`.
    pub kind: String,
    /// Name of a volume.
    pub name: String,
    /// Path on the host.
    pub source: String,
    pub destination: String,
    pub driver: String,
    /// Options as the user gave them: `z`, `ro`, …
    pub mode: String,
    pub rw: bool,
    pub propagation: String,
    /// True for an anonymous volume, which `rm -v` removes.
    pub anonymous: bool,
    /// For a bind: leave out what is mounted below its source.
    pub non_recursive: bool,
    /// For a read-only bind: leave what is mounted below its source writable.
    pub read_only_non_recursive: bool,
    /// For a volume: the part of it that is mounted.
    pub subpath: String,
    /// For a task's volume: a path at which the image has a newer file, which the volume covers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hidden_file: Option<String>,
}

/// Everything about a container, as stored in `containers/<id>/config.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContainerRecord {
    pub id: ContainerId,
    /// Without the slash.
    pub name: String,
    pub created_at: Timestamp,
    /// `sha256:…` of the image's configuration.
    pub image_id: String,
    /// Includes the image's own settings.
    pub config: ContainerConfig,
    pub host_config: HostConfig,
    /// If empty, the container is on the network of its mode, unless it is [`disconnected`](Self::disconnected).
    pub endpoints: Vec<EndpointRequest>,
    /// True if a user has disconnected the container from its last network.
    #[serde(default)]
    pub disconnected: bool,
    pub task: Option<TaskExtras>,
    /// Program that runs, with its arguments in `args`.
    pub path: String,
    pub args: Vec<String>,
    pub state: ContainerState,
    pub restart_count: u32,
    /// True if a user has stopped it: `unless-stopped` does not start it again.
    pub manually_stopped: bool,
    pub mounts: Vec<MountRecord>,
    /// Exists while the container runs. A pod's main container has it while the pod is open, and the others never.
    pub sandbox: Option<Sandbox>,
    pub log_path: PathBuf,
    pub hostname_path: PathBuf,
    pub hosts_path: PathBuf,
    pub resolv_conf_path: PathBuf,
    /// Ids of the exec instances that have not ended.
    #[serde(skip)]
    pub exec_ids: Vec<String>,
    /// overlayfs directories, for `GraphDriver`: lower (top first, joined by `:`), upper, merged, work.
    #[serde(skip)]
    pub graph: GraphDirs,
    /// True if the log rotates although its options name no size.
    #[serde(default)]
    pub has_default_log_limit: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GraphDirs {
    pub lower: Vec<PathBuf>,
    pub upper: PathBuf,
    pub work: PathBuf,
    pub merged: PathBuf,
}

impl ContainerRecord {
    pub fn tty(&self) -> bool {
        self.config.tty
    }

    pub fn setup(&self) -> Option<&PlaceSetup> {
        self.pod()?.setup.as_deref()
    }

    /// The hostname without the domain of its Kubernetes pod.
    pub(crate) fn short_hostname(&self) -> &str {
        let hostname = &self.config.hostname;
        self.setup().and_then(|setup| hostname.strip_suffix(&setup.domain)?.strip_suffix('.')).unwrap_or(hostname)
    }

    pub fn pod(&self) -> Option<&PodPlace> {
        self.task.as_ref()?.pod.as_ref()
    }

    /// The id of its pod's main container, or else its own.
    pub fn main_id(&self) -> &ContainerId {
        self.pod().and_then(|pod| pod.main.as_ref()).unwrap_or(&self.id)
    }

    /// Forgets the sandbox at the end of a run, unless it belongs to a pod.
    pub(crate) fn end_sandbox(&mut self) {
        if self.pod().is_none() {
            self.sandbox = None;
        }
    }

    /// Network that the container has by its mode, without an entry in `endpoints`.
    pub(crate) fn network_of_mode(&self) -> Option<&str> {
        let name = match NetworkChoice::of(&self.host_config) {
            NetworkChoice::DefaultBridge => "bridge",
            _ => &self.host_config.network_mode,
        };
        (self.endpoints.is_empty() && !self.disconnected).then_some(name)
    }

    /// Returns whether the container has this network, or will have it when it starts.
    pub(crate) fn is_connected(&self, network: &str) -> bool {
        let mut present = self.sandbox.iter().flat_map(|sandbox| &sandbox.endpoints);
        self.network_of_mode() == Some(network)
            || self.endpoints.iter().any(|endpoint| endpoint.network == network)
            || present.any(|endpoint| endpoint.network_name == network || endpoint.network_id.as_str() == network)
    }

    /// Record of a container that has never run.
    #[cfg(test)]
    pub(crate) fn named(name: &str) -> Self {
        use std::hash::{BuildHasher, Hasher};
        let mut hash = std::hash::BuildHasherDefault::<std::hash::DefaultHasher>::default().build_hasher();
        hash.write(name.as_bytes());
        Self::new(ContainerId::from_bits([hash.finish().into(), 0]), name.to_owned(), Path::new(""))
    }

    /// Returns a record without settings, whose files are in `dir`.
    pub(crate) fn new(id: ContainerId, name: String, dir: &Path) -> Self {
        Self {
            name,
            created_at: Timestamp(0),
            image_id: String::new(),
            config: ContainerConfig::default(),
            host_config: HostConfig::default(),
            endpoints: Vec::new(),
            disconnected: false,
            task: None,
            path: String::new(),
            args: Vec::new(),
            state: ContainerState::default(),
            restart_count: 0,
            manually_stopped: false,
            mounts: Vec::new(),
            sandbox: None,
            log_path: dir.join(format!("{id}-json.log")),
            hostname_path: dir.join("hostname"),
            hosts_path: dir.join("hosts"),
            resolv_conf_path: dir.join("resolv.conf"),
            exec_ids: Vec::new(),
            graph: GraphDirs::default(),
            id,
            has_default_log_limit: false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StdStream {
    Stdin,
    Stdout,
    Stderr,
}

/// One line of a container's log, newline included, or a 16 KiB piece of a longer one.
#[derive(Clone, Debug)]
pub struct LogRecord {
    pub stream: StdStream,
    pub time: Timestamp,
    pub data: Bytes,
    /// Attributes that the log's options add to every line.
    pub attributes: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default)]
pub struct LogsRequest {
    pub stdout: bool,
    pub stderr: bool,
    pub follow: bool,
    /// Number of last lines to return; `None` means all.
    pub tail: Option<usize>,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
}

pub type LogStream = BoxStream<'static, crate::error::Result<LogRecord>>;

/// Output of an attached container or exec. With a tty everything is `Stdout`.
#[derive(Clone, Debug)]
pub struct OutputChunk {
    pub stream: StdStream,
    pub data: Bytes,
}

pub type OutputStream = BoxStream<'static, crate::error::Result<OutputChunk>>;

#[derive(Clone, Debug, Default)]
pub struct AttachRequest {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// First send what the log already has.
    pub logs: bool,
    /// Then send new output.
    pub stream: bool,
}

/// A connection to a process's stdio. The output ends once the process has closed its own.
pub struct Attached {
    pub tty: bool,
    /// Dropping it closes the stdin of an exec, and of a container with `stdin_once`.
    pub stdin: Option<StdinWriter>,
    pub output: OutputStream,
}

pub use stdio::StdinWriter;

#[derive(Clone, Debug, Default)]
pub struct ExecConfig {
    pub cmd: Vec<String>,
    pub tty: bool,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    pub user: String,
    pub env: Vec<String>,
    pub working_dir: String,
    pub privileged: bool,
    pub detach_keys: String,
    pub console_size: Option<[u16; 2]>,
}

/// An exec instance as `exec inspect` shows it.
#[derive(Clone, Debug)]
pub struct ExecRecord {
    pub id: String,
    pub container_id: ContainerId,
    pub config: ExecConfig,
    pub running: bool,
    pub exit_code: Option<i32>,
    pub pid: i32,
}

/// A container's processes, as `ps` lists them.
#[derive(Clone, Debug, Default)]
pub struct Top {
    pub titles: Vec<String>,
    pub processes: Vec<Vec<String>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WaitCondition {
    #[default]
    NotRunning,
    NextExit,
    Removed,
}

#[derive(Clone, Debug, Default)]
pub struct WaitOutcome {
    pub exit_code: i32,
    pub error: String,
    /// True if the run has ended because the supervisor died. The exit code is then not the program's.
    pub lost_supervisor: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RemoveOptions {
    pub force: bool,
    /// Also remove anonymous volumes.
    pub volumes: bool,
}

/// Filter for `list`.
#[derive(Clone, Debug, Default)]
pub struct ListOptions {
    /// Include stopped containers.
    pub all: bool,
}

#[derive(Clone, Debug, Default)]
pub struct StopOptions {
    /// `None` uses the container's own timeout, otherwise 10 s. A negative number waits for ever.
    pub timeout_secs: Option<i64>,
    pub signal: Option<String>,
}

/// Settings that `POST /containers/{id}/update` can change.
#[derive(Clone, Debug, Default)]
pub struct UpdateRequest {
    pub host_config: HostConfig,
    pub restart_policy: Option<skep_model::containers::container::ContainerRestartPolicy>,
}

/// Default time between the stop signal and SIGKILL.
pub const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_secs(10);
