//! Upgrades skep on one host: replaces the daemon's binary, and puts the old binary back if the new daemon does not
//! come up. This crate must not know of other hosts, or decide when it is this host's turn.
//!
//! ```text
//!   old daemon   receive, unpack and check the new binary (`stage`) --> start the guard (`install`)
//!   guard        replace the binary --> restart the daemon --> wait --> keep the new binary, or put the old one back
//!   new daemon   tell the guard that it has come up (`confirm`)
//! ```
//!
//! The *guard* is a separate process that runs the old binary and outlives the daemon's restart.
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
