//! The worker's decisions: what to do about the tasks that a host was given, and what its data plane should be.
//!
//! Decides the next step of each task ([`task`]), how a task's spec becomes a container ([`spec`]), what the data plane
//! of this host is ([`dataplane`]), what a container's resolver answers ([`dns`]), which manager the agent asks for a
//! session ([`search`]), when it gives up a silent one ([`session`]), what it reports ([`reports`]), which containers
//! the swarm has to record ([`attachments`]), when a task may start beside another ([`slot`], `guard`), what becomes of
//! its volumes ([`volumes`]) and their backups ([`backups`]), and until when it may run on a host that no manager
//! answers ([`fence`], `isolation`). Must not know how any of it is done: effects come out as values, their results go
//! in as events, and time is an argument.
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
