//! The swarm's control plane: the orchestrator, allocator, scheduler and dispatcher that run on the leader. They are
//! pure functions of a `View`, which is a snapshot of the replicated state.
//!
//! ```text
//!   events --mark--> Dirty --+
//!   View ------------------- tick --> Decision { changes, timers } --split--> batches --> the log
//!   Ctx { now, ids } --------+
//! ```
//!
//! It decides which tasks exist, their addresses, ports and nodes, what each node is sent ([`dispatch`]), and what a
//! user is told about a service that differs from its spec ([`explain()`]). It must not know how changes are agreed on,
//! what a socket is, or what happened before: a new leader that calls [`tick()`] with everything marked continues
//! exactly where the last one stopped.
//!
//! Start with [`tick()`], then read `orchestrate` (which tasks), `allocate` (addresses), `fit` and `schedule` (nodes),
//! [`volumes`] (data), [`stacks`] (deploys), [`automation`] (load and images).
//! [`census`] has the facts that they share. [`visits`] judges whether visitors are served.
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
