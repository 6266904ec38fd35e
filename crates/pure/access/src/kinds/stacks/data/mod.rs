//! Keeps a new revision from costing data. Deploys from a folder, from git and from the dashboard, and rollbacks, all
//! pass here before anything is written.
//!
//! [`files`] compares shipped files with what tasks wrote, by the rules in [`verdict`]. [`paths`] finds the paths that
//! would no longer show their data, also for Docker's API, and [`mounts`] does so for a whole stack.

mod files;
mod mounts;
mod paths;
mod swarm;
mod verdict;

pub(super) use self::files::{check_files, keep_files_in_rollback};
pub(super) use self::mounts::check_mounts;
pub(in crate::kinds) use self::paths::{check_rollback, check_update};
