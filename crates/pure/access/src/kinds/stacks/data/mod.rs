//! Keeps a new revision from costing data. Deploys from a folder, from git and from the dashboard, and rollbacks, all
//! pass here before anything is written.
//!
//! [`files`] compares shipped files with what tasks wrote, by the rules in [`verdict`]. [`mounts`] finds the paths that
//! would no longer show their data, by the rules in [`crate::kinds::changed_mounts`], which Docker's API shares.

mod files;
mod left_by_compose;
mod mounts;
mod verdict;

pub(super) use self::files::{check_files, keep_files_in_rollback};
pub(super) use self::mounts::check_mounts;
