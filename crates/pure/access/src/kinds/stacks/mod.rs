//! Admits deploys, rollbacks and removals of stacks, and new versions of secrets and configs (ADR 0032).
//!
//! The leader writes a service's spec if, and only if, it differs from the wanted revision's. So every decision is made
//! here: pins ([`images`]), versions ([`uploads`]), and which tasks run again ([`reruns`]). All checks pass before the
//! first write. [`steps`] then cuts the writes into batches, and the last one makes the revision wanted.
//!
//! Read first: [`deploy`].

pub(crate) mod chores;
mod clashes;
mod data;
pub(crate) mod deploy;
pub(crate) mod edits;
pub(crate) mod image_update;
mod images;
mod kept_labels;
mod major_versions;
mod members;
pub(crate) mod one_off;
mod order;
pub(crate) mod present;
pub(crate) mod previews;
pub(crate) mod removal;
mod reruns;
mod revisions;
pub(crate) mod rollback;
pub(crate) mod rotation;
mod selection;
pub(crate) mod sleep;
mod specs;
mod steps;
mod undeployed_run;
mod uploads;
pub(crate) mod variables;
pub(crate) mod with_data;
mod writers;
