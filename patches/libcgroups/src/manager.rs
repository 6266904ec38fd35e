//! The names that libcontainer uses.

use std::io;
use std::path::PathBuf;

use nix::unistd::Pid;
use oci_spec::runtime::LinuxResources;

use crate::{GROUPS, Groups};

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct AnyManagerError(#[from] io::Error);

#[derive(Debug, thiserror::Error)]
#[error("the engine has not set up its cgroups")]
pub struct GetCgroupSetupError;

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct CreateCgroupSetupError(#[from] GetCgroupSetupError);

#[derive(Debug)]
pub enum CgroupSetup {
    Hybrid,
    Legacy,
    Unified,
}

pub enum FreezerState {
    Frozen,
    Thawed,
}

#[derive(Clone)]
pub struct CgroupConfig {
    pub cgroup_path: PathBuf,
    pub systemd_cgroup: bool,
    pub container_name: String,
}

/// libcontainer sets only `resources`.
pub struct ControllerOpt<'a> {
    pub resources: &'a LinuxResources,
    pub freezer_state: Option<FreezerState>,
    pub oom_score_adj: Option<i32>,
    pub disable_oom_killer: bool,
}

pub trait CgroupManager {
    type Error;

    fn add_task(&self, pid: Pid) -> Result<(), Self::Error>;
    fn apply(&self, options: &ControllerOpt) -> Result<(), Self::Error>;
    fn freeze(&self, state: FreezerState) -> Result<(), Self::Error>;
    fn get_all_pids(&self) -> Result<Vec<Pid>, Self::Error>;
    fn remove(&self) -> Result<(), Self::Error>;
    fn stats(&self) -> Result<(), Self::Error>;
}

pub struct Manager {
    groups: &'static dyn Groups,
    group: PathBuf,
}

impl Manager {
    /// The real crate can ignore refused writes. Here they always fail the start.
    pub fn with_rootless(self, _: bool) -> Self {
        self
    }
}

pub fn get_cgroup_setup() -> Result<CgroupSetup, GetCgroupSetupError> {
    Ok(if GROUPS.get().ok_or(GetCgroupSetupError)?.is_v2() { CgroupSetup::Unified } else { CgroupSetup::Legacy })
}

pub fn create_cgroup_manager(config: CgroupConfig) -> Result<Manager, CreateCgroupSetupError> {
    Ok(Manager { groups: &**GROUPS.get().ok_or(GetCgroupSetupError)?, group: config.cgroup_path })
}

impl CgroupManager for Manager {
    type Error = AnyManagerError;

    fn add_task(&self, pid: Pid) -> Result<(), AnyManagerError> {
        if pid != Pid::this() {
            return Err(io::Error::other("a process can move only itself to a cgroup").into());
        }
        Ok(self.groups.enter(&self.group)?)
    }

    fn apply(&self, options: &ControllerOpt) -> Result<(), AnyManagerError> {
        Ok(self.groups.limit(&self.group, options.resources)?)
    }

    fn freeze(&self, state: FreezerState) -> Result<(), AnyManagerError> {
        Ok(self.groups.freeze(&self.group, matches!(state, FreezerState::Frozen))?)
    }

    fn get_all_pids(&self) -> Result<Vec<Pid>, AnyManagerError> {
        Ok(self.groups.pids(&self.group).into_iter().map(Pid::from_raw).collect())
    }

    fn remove(&self) -> Result<(), AnyManagerError> {
        self.groups.remove(&self.group);
        Ok(())
    }

    fn stats(&self) -> Result<(), AnyManagerError> {
        Err(io::Error::other("only the daemon reads a cgroup's counters").into())
    }
}
