//! Container engine: containers, exec, logs and volumes, with one supervisor process per host.
//!
//! The supervisor is the parent of all containers, so they keep running while the daemon restarts. This crate decides
//! how a container is created, run and removed on this host. It must not know about swarms or networks: network
//! namespaces come from [`SandboxDriver`], and a swarm's tasks are containers with some additional data.
//!
//! ```text
//!   Engine (tokio) --- unix socket ---> supervisor (one thread) --fork--> helper --libcontainer--> container init
//!      logs, state, policies              parent of all inits, exit codes on disk, outlives the daemon
//! ```
//!
//! Read first: [`Engine`], then [`supervisor`], then `spec`.

pub mod apparmor;
pub mod bench;
pub mod config;
pub mod container;
pub mod engine;
pub mod error;
pub mod event;
pub mod init;
pub mod metrics;
pub mod rules;
pub mod supervisor;
pub mod volume;

mod cgroup;
mod handle;
mod kernel;
mod logs;
mod ownership;
mod projected;
mod quota;
mod rootfs;
mod seccomp;
mod shipped;
mod spec;
mod sys;
mod throttle;
mod top;
mod user_namespace;

// Every public async function returns its future in a box: a plain one is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use config::{ContainerDefaults, EngineConfig, SandboxDriver, SeccompDefault};
pub use engine::{BuildStep, Engine, ExtractOptions, FileStat, Frozen, Hook, StepEnd, Workspace};
pub use error::{EngineError, Result};
pub use event::{EngineEvent, EventBus, EventKind};
pub use kernel::check as check_kernel;
pub use rootfs::overlay::file_system;
pub use rootfs::size_of as directory_size;
pub use shipped::remove_private_files;
pub use spec::support::Limit;
