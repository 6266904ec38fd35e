//! Keeps the project files that a deploy ships to the nodes from overwriting data.
//!
//! [`files`] compares the project files with the files that tasks have written, by the rules in [`verdict`]. All other
//! data-loss checks are in [`crate::kinds::storage::data_rules`].

mod files;
mod left_by_compose;
mod verdict;

pub(super) use self::files::{check_files, keep_files_in_rollback};
