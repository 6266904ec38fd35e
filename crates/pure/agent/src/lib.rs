//! The logic of the agent, which runs on every node and carries out the tasks that the leader has assigned to it.
//!
//! The crate does no I/O, so that tests and the simulator can drive it: actions come out as values, their results go in
//! as events, and time is an argument. It decides:
//!
//! - the next step of each task ([`task`]), and how a task's spec becomes a container ([`spec`]);
//! - the host's network configuration ([`dataplane`]), and the answers to containers' DNS queries ([`dns`]);
//! - which manager to connect to ([`search`]), when to give up a silent leader ([`session`]), and what to report
//!   ([`reports`], [`attachments`]);
//! - when a task may start beside another task ([`slot`], `guard`), and how long it may run while no manager answers
//!   ([`fence`], `isolation`);
//! - what happens to volumes ([`volumes`]) and their backups ([`backups`]).
//!
//! Read first: [`task`], then [`worker`], which has one state machine per task. [`pod`] runs the containers of a pod.
#![forbid(unsafe_code)]

pub mod backups;
pub mod drain;
mod guard;
mod isolation;
mod observation;
pub mod pod;
pub mod slot;
pub mod task;
pub mod volumes;
pub mod worker;

pub mod spec;

pub mod attachments;
pub mod reports;
pub mod role;
pub mod search;
pub mod session;

pub mod dataplane;
pub mod dns;
pub mod fence;
mod host_pods;
pub mod load;
mod pod_calls;
pub mod proxy;
