//! The decisions of `skep setup` and `skep takeover`, which work on hosts that skep does not run on yet.
//!
//! The client (`cli/src/provision/`) starts `skep provision` (`skep/src/provision/`) on each host by SSH, and sends it
//! the requests of [`protocol`]. Must not know how either reaches a host or a file.
//! docs/contributing/adr/0049 has the reasons.
//!
//! Read first: [`host`], then [`setup`] or [`takeover`].

#![forbid(unsafe_code)]

pub mod dead_node;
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
