//! The daemon's swarm mode: joins and leaves a swarm, and runs this host's part in it as a manager or a worker.
//!
//! The crate is the I/O layer around the pure crates. It runs the leader's loop, for which `control` decides, and the
//! agent's loop, for which `agent` decides. It must not decide by itself where a task goes, when the task is replaced,
//! or how the kernel is configured.
//!
//! ```text
//! server -> facade -> lifecycle -> member --+-- manager: consensus, cluster RPC, leader, dispatcher   (managers only)
//!                                           +-- agent_loop: session to the leader -> tasks -> engine, net
//! ```
//!
//! Start with [`facade`], the public API; then read `lifecycle` (the states of a host), `manager` and `agent_loop`.

mod clock;
mod config;
mod denial;
mod events;
mod failed_call;
mod info;
mod runtimes;

pub mod facade;
mod host_settings;
mod hostname;
mod kubelet_port;
mod lifecycle;
mod member;

mod agent_loop;
mod anywhere;
mod attachments;
mod loops;
mod manager;
mod proxy;

mod address;
pub mod audit;
mod backup;
mod state;
pub mod timeline_events;

mod backups;
mod disk;
mod disk_report;
mod disk_reserve;
pub mod examination;
mod images;
mod sandboxes;
mod sharing;
mod stand_in;
pub mod transfer;
mod volumes;

#[cfg(test)]
mod tests;

// Public async functions return boxed futures: a plain future is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use backup::BackupKey;
pub use config::{
    DEFAULT_DATA_PATH_PORT, DEFAULT_LISTEN_PORT, InitRequest, JoinRequest, NodeConfig, RestoreRequest, Timing,
};
pub use denial::node_error;
pub use events::{EventAction, EventCursor, EventFeed, EventKind, EventsFrom, SwarmEvent};
pub use facade::{Accepted, LogStream, Managers, Node, RemoteContainer, SnapshotPath, StateInTarget, registry_auth};
pub use hostname::{Hostname, hostname};
pub use info::{LocalState, SwarmInfo};
pub use kubelet_port::KUBELET_GREETING;
pub use loops::{LeaderLoop, LoopHandle, LoopSpec, Loops, MakeLoop};
pub use proxy::ProxyService;
pub use runtimes::Runtimes;
pub use sandboxes::NetSandboxes;
pub use skep_cluster::NodeError;
pub use skep_cluster::ca::RootRequest;
pub use skep_cluster::message::{LogRequest, RemoteManager, TaskLog};
pub use state::manager_address;
