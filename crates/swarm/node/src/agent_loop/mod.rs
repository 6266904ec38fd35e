//! The agent's I/O loops, which run on every node: they keep the session with the leader, run the assigned tasks, and
//! configure this host's networks.
//!
//! ```text
//! session --assignments--> worker: agent::Worker --effects--> executor (engine) --events--+
//!    ^                        |        ^--------------------------------------------------+
//!    |                        +--> plane: agent::dataplane --plan--> executor (net)
//!    +-------- reports <------+
//! ```
//!
//! The loop `session` receives *assignments* from the leader, such as the tasks that this node should run. The loop
//! `worker` runs those tasks, and `session` reports their states to the leader. The loop `plane` configures the
//! networks.
//!
//! The crate `agent` makes the decisions. It gives `worker` *effects*, such as starting a container, and gives `plane`
//! a *plan* of the host's networks. The [`Executor`] carries both out with the crates `engine` and `net`.

mod act;
mod engine_executor;
mod executor;
mod inventory;
mod load;
mod log_feed;
mod open_requests;
mod peers;
pub(crate) mod plan_journal;
mod plane;
mod pod_supply;
mod pods;
mod reached;
mod records;
mod reports;
mod session;
mod shipped;
pub(crate) mod sockets;
mod task_logs;
mod volume_gate;
mod worker;

pub(crate) use engine_executor::{EngineExecutor, ServiceImages};
pub(crate) use executor::Executor;
pub(crate) use executor::{LogLine, LogLines, TaskContext};
pub(crate) use load::measure as measure_load;
pub(crate) use plane::{run as run_plane, saved_assignments};
pub(crate) use reports::SharedReports;
pub(crate) use session::{Assignments, ImageReport, InForce, LEADER_HEADER, REMOVED, SessionLoop, VolumeReport};
pub(crate) use worker::WorkerLoop;
