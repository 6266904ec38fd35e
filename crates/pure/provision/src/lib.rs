//! The planning logic of `skep setup`, which installs skep on hosts and joins them, and of `skep takeover`, which
//! migrates a running Docker Swarm to skep.
//!
//! The client (`cli/src/provision/`) starts `skep provision` (`skep/src/provision/`) on each host by SSH, and sends
//! that process the requests of [`protocol`]. This crate must not know how hosts are reached or files are read.
//! docs/contributing/adr/0049 has the reasons.
//!
//! Read first: [`host`], then [`setup`] or [`takeover`].

#![forbid(unsafe_code)]

pub mod dead_node;
pub mod docker;
pub mod host;
pub mod json;
pub mod network;
pub mod protocol;
pub mod provider;
pub mod raft_files;
pub mod readiness;
pub mod release;
pub mod setup;
pub mod ssh;
pub mod takeover;
