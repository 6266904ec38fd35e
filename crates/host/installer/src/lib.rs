//! Upgrades skep on one host: replaces the daemon's binary, and puts the old binary back if the new daemon does not
//! come up. This crate must not know of other hosts, or decide when it is this host's turn.
//!
//! ```text
//!   old daemon   stage: receive, unpack, check --> install: start the guard
//!   guard        replace the program --> restart the daemon --> wait --> keep the old program, or put it back
//!   new daemon   confirm
//! ```
//!
//! Read first: [`Installer`], then [`guard`].

#![forbid(unsafe_code)]

mod check;
mod daemon;
mod error;
mod files;
pub mod guard;
mod installer;
mod package;
mod signature;
mod tool;

pub use check::Build;
pub use error::Error;
pub use installer::{Installer, Offer, Setup, Staged, Status};
