//! The swarm's control plane: the orchestrator, allocator, scheduler and dispatcher that run on the leader. They are
//! pure functions of a `View`, which is a snapshot of the replicated state.
//!
//! ```text
//!   events --mark--> Dirty --+
//!   View ------------------- tick --> Decision { changes, timers } --split--> batches --> the log
//!   Ctx { now, ids } --------+
//! ```
//!
//! The crate decides which tasks exist, and gives them addresses, ports and nodes. It also decides what each node is
//! sent ([`dispatch`]), and what a user is told about a service that differs from its spec ([`explain()`]).
//!
//! The crate must not depend on consensus, on sockets, or on any memory of earlier decisions. So a new leader continues
//! exactly where the last leader stopped, by calling [`tick()`] with all objects marked as dirty.
//!
//! Start with [`tick()`], then read `orchestrate` (which tasks), `allocate` (addresses), `fit` and `schedule` (nodes),
//! [`volumes`] (data), [`stacks`] (deploys), [`automation`] (load and images).
//! [`census`] has the task counts that these modules share. [`visits`] judges whether a service answers requests.
#![forbid(unsafe_code)]

mod ctx;
mod dirty;
mod faults;
mod held;
mod only_writer;
mod plan;
mod pod_quotas;
mod reconcile_queue;
mod tick;
mod timers;
mod writer;

mod fit;
mod orchestrate;

mod allocate;
mod anywhere;
mod resources;
mod schedule;

pub mod architectures;
pub mod automation;
pub mod census;
pub mod certificates;
pub mod deploy_plan;
pub mod dispatch;
pub mod doctor;
pub mod encryption;
mod explain;
pub mod following;
pub mod large_swarm;
pub mod logins;
pub mod loops;
mod masks;
pub mod membership;
pub mod pod_network;
pub mod recovery;
pub mod routing;
pub mod sharing;
pub mod stacks;
pub mod visits;
pub mod volumes;

#[cfg(test)]
mod tests;

pub use allocate::{AttachmentRequest, Unattachable, attach, detach};
pub use ctx::{Ctx, Decision, Fault, IdSource, SeededIds};
pub use dirty::Dirty;
pub use explain::{explain, explain_tasks, probes};
pub use plan::split;
pub use tick::tick;
pub use timers::Timers;
pub use writer::{Input, Step, Writer, Written};
