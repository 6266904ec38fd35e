//! Backups of volumes in restic's format, to a folder, S3 or SFTP: backup, list, restore, test restore and retention.
//!
//! Must not know containers, swarms or schedules. Read first: `job.rs`, which has the requests and their results. A job
//! blocks, starts threads and can take long, so the daemon starts a [`Child`], whose main function is [`run`].
//! docs/contributing/adr/0029 says which parts are rustic_core's.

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
