//! Configuration of the container engine, and the trait through which it gets the only thing that it needs from
//! outside: the network namespaces (sandboxes) of containers.

use std::path::PathBuf;

use skep_boxed::boxed;
use skep_image::RegistryConfig;
use skep_model::ContainerId;
use skep_model::containers::container::{LogConfig, Ulimit};
use skep_model::nodes::kernel::DisabledFeatures;
use skep_model::worker::sandbox::{EndpointInfo, EndpointRequest, Sandbox, SandboxRequest};

use crate::error::{EngineError, Result};

#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// Directory for images, layers, containers and volumes. Survives a reboot.
    pub data_root: PathBuf,
    /// Directory for the supervisor's socket, exit codes and runtime state. Does not survive a reboot.
    pub exec_root: PathBuf,
    /// Four hex digits that tell the names of several daemons on one kernel apart.
    pub instance: String,
    /// Absolute path of the cgroup above all containers' cgroups (`--cgroup-parent`). The default is
    /// `/skep-<instance>`.
    pub cgroup_parent: String,
    /// Program and first arguments of the supervisor, followed by `--exec-root <exec_root>`. Normally `/proc/self/exe`
    /// and `["supervisor"]`.
    pub supervisor_exe: PathBuf,
    pub supervisor_args: Vec<String>,
    /// Mounted at `/sbin/docker-init` in containers with `init: true`, and run as `docker-init init -- command…`.
    pub init_exe: PathBuf,
    pub registries: RegistryConfig,
    pub containers: ContainerDefaults,
    /// Directories with CDI files.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// Log driver and options of containers that name none.
    pub log_driver: String,
    pub log_options: std::collections::BTreeMap<String, String>,
    /// Kernel features to leave unused even if the kernel has them.
    pub kernel_without: DisabledFeatures,
}

impl EngineConfig {
    /// Default settings with these two directories.
    pub fn new(data_root: impl Into<PathBuf>, exec_root: impl Into<PathBuf>, instance: impl Into<String>) -> Self {
        let instance = instance.into();
        Self {
            data_root: data_root.into(),
            exec_root: exec_root.into(),
            cgroup_parent: format!("/skep-{instance}"),
            instance,
            supervisor_exe: "/proc/self/exe".into(),
            supervisor_args: vec!["supervisor".to_owned()],
            init_exe: "/proc/self/exe".into(),
            registries: RegistryConfig::default(),
            containers: ContainerDefaults::default(),
            cdi_spec_dirs: vec!["/etc/cdi".into(), "/var/run/cdi".into()],
            log_driver: "json-file".to_owned(),
            log_options: std::collections::BTreeMap::new(),
            kernel_without: DisabledFeatures::default(),
        }
    }

    /// Returns an error for settings with which no container or no pull could work.
    pub fn check(&self) -> Result<()> {
        let logs = LogConfig { driver: self.log_driver.clone(), config: self.log_options.clone() };
        crate::logs::check(&logs).map_err(|error| EngineError::Invalid(format!("failed to set log opts: {error}")))?;
        crate::spec::limits::rlimits(&self.containers.ulimits)?;
        Ok(self.registries.check()?)
    }
}

/// Settings of containers that do not choose their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerDefaults {
    pub ulimits: Vec<Ulimit>,
    /// Size of `/dev/shm` in bytes.
    pub shm_size: i64,
    pub init: bool,
    pub no_new_privileges: bool,
    /// `private` or `shareable`.
    pub ipc_mode: String,
    /// `private` or `host`. Empty means Docker's default, which depends on the host's cgroup version.
    pub cgroupns_mode: String,
    pub seccomp: SeccompDefault,
}

impl Default for ContainerDefaults {
    fn default() -> Self {
        Self {
            ulimits: Vec::new(),
            shm_size: 64 << 20,
            init: false,
            no_new_privileges: false,
            ipc_mode: "private".to_owned(),
            cgroupns_mode: String::new(),
            seccomp: SeccompDefault::Builtin,
        }
    }
}

/// Seccomp profile of containers that name none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeccompDefault {
    Builtin,
    Unconfined,
    /// A profile in JSON.
    Profile(String),
}

/// Creates the network sandboxes of containers. The node implements this with `net`; tests use sandboxes with only a
/// loopback interface.
///
/// Every call can be repeated: `setup` returns an existing sandbox, and `teardown` succeeds without one.
#[boxed]
pub trait SandboxDriver: Send + Sync + 'static {
    async fn setup(&self, request: &SandboxRequest) -> Result<Sandbox>;
    async fn teardown(&self, id: &ContainerId) -> Result<()>;
    /// Connects a running container to one more network.
    async fn connect(&self, id: &ContainerId, request: &EndpointRequest) -> Result<EndpointInfo>;
    async fn disconnect(&self, id: &ContainerId, network: &str, force: bool) -> Result<()>;
    /// Called once at start, with the containers that are still running. All other sandboxes are stale and may be
    /// removed.
    async fn retain(&self, living: &[ContainerId]) -> Result<()> {
        let _ = living;
        Ok(())
    }
}
