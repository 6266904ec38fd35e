//! Backups of volumes in restic's format: backup, list, restore, test restore and retention. The backups are stored on
//! a *target*, which is a folder, an S3 bucket or an SFTP server.
//!
//! Each operation is a *job*. A job blocks, starts threads and can take long, so the daemon runs it in a child process:
//! see [`Child`], and the child's main function [`run`]. This crate must not know containers, swarms or schedules.
//!
//! Read first: `job.rs`, which has the requests and their results. ADR 0029 says which parts are left to the
//! library `rustic_core`.

#![forbid(unsafe_code)]

pub mod hook;

mod archive;
mod backend;
mod backup;
mod catalog;
mod child;
mod cipher;
mod context;
mod entry;
mod error;
mod file_cache;
mod forget;
mod input;
mod job;
mod key_change;
mod limits;
mod lock;
mod losses;
mod mode;
mod paused;
mod process;
mod repository;
mod restore;
mod scratch;
mod series;
mod snapshot;
mod store;
mod tree_cache;
mod uploads;
mod volume;
mod walk;
mod watch;

pub use child::{Child, HookInput, perform};
pub use error::{Error, ErrorKind, Result};
pub use job::{Action, Backup, Event, Expiry, Job, Listing, Outcome, Phase, Progress, Repository, Signal, Source};
pub use process::{execute, run};
