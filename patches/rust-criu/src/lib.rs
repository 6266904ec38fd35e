//! Stands in for rust-criu 0.6 under libcontainer, whose checkpoints skep does not use. That crate brings a Protocol
//! Buffers library and its code generator, a minute of compiling. Here a client of CRIU cannot exist: [`Criu`] has no
//! value.
//!
//! Remove this crate when libcontainer makes checkpoints a feature.
#![forbid(unsafe_code)]

use std::fmt;
use std::os::fd::RawFd;

/// CRIU's treatment of control groups.
#[derive(Clone, Debug)]
pub enum CgMode {
    DEFAULT,
}

#[derive(Debug)]
pub struct NoCriu;

impl fmt::Display for NoCriu {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this build cannot make checkpoints")
    }
}

impl std::error::Error for NoCriu {}

/// A client of CRIU.
pub enum Criu {}

impl Criu {
    pub fn new() -> Result<Self, NoCriu> {
        Err(NoCriu)
    }
    pub fn get_criu_version(&mut self) -> Result<u32, NoCriu> {
        match *self {}
    }
    pub fn dump(&mut self) -> Result<(), NoCriu> {
        match *self {}
    }
    pub fn add_external(&mut self, _: String) {}
    pub fn cgroups_mode(&mut self, _: CgMode) {}
    pub fn set_ext_unix_sk(&mut self, _: bool) {}
    pub fn set_external_mount(&mut self, _: String, _: String) {}
    pub fn set_file_locks(&mut self, _: bool) {}
    pub fn set_images_dir_fd(&mut self, _: RawFd) {}
    pub fn set_leave_running(&mut self, _: bool) {}
    pub fn set_link_remap(&mut self, _: bool) {}
    pub fn set_log_file(&mut self, _: String) {}
    pub fn set_log_level(&mut self, _: i32) {}
    pub fn set_manage_cgroups(&mut self, _: bool) {}
    pub fn set_orphan_pts_master(&mut self, _: bool) {}
    pub fn set_pid(&mut self, _: i32) {}
    pub fn set_root(&mut self, _: String) {}
    pub fn set_shell_job(&mut self, _: bool) {}
    pub fn set_tcp_established(&mut self, _: bool) {}
    pub fn set_work_dir_fd(&mut self, _: RawFd) {}
}

/// The name under which CRIU finds an external namespace.
pub fn criu_ns_to_key(name: &str) -> String {
    name.to_owned()
}
