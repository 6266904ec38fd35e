//! Backups of volumes in restic's format, to a folder, S3 or SFTP: backup, list, restore, trial restore and retention.
//!
//! Must not know containers, swarms or schedules. Read first: `job.rs`, which has the requests and their results. A job
//! blocks, starts threads and can take long, so the daemon runs it in a child process by [`run`]. Memory grows with the
//! number of cores that the process may use. docs/adr/0029 says which parts are rustic_core's.

#![forbid(unsafe_code)]

pub mod hook;

mod backend;
mod backup;
mod cipher;
mod error;
mod forget;
mod job;
mod key;
mod lock;
mod mode;
mod process;
mod repository;
mod restore;
mod retention;
mod snapshot;
mod store;
mod target;
mod walk;
mod watch;

pub use error::{Error, ErrorKind, Result};
pub use job::{Action, Backup, Event, Job, Outcome, Phase, Progress, Repository, Source};
pub use key::{RecoveryKey, Secret};
pub use process::{execute, run};
pub use retention::Retention;
pub use snapshot::{Consistency, Details, Snapshot};
pub use target::{S3Target, SftpTarget, Target};
