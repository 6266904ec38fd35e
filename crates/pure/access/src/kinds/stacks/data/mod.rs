//! Keeps the shipped files of a new revision from costing data. [`files`] compares them with what tasks wrote, by the
//! rules in [`verdict`]. All other rules on data are in [`crate::kinds::data_rules`].

mod files;
mod left_by_compose;
mod verdict;

pub(super) use self::files::{check_files, keep_files_in_rollback};
