//! Admits deploys, rollbacks and removals of stacks, and new versions of secrets and configs (ADR 0032).
//!
//! A deploy stores a *revision*, which has the specs of all the stack's services. The leader decides nothing about a
//! spec: it just copies the spec from the stack's wanted revision to the service if the two differ. So every decision
//! is made here: the digests of images ([`images`]), the versions of secrets and configs ([`uploads`]), and which tasks
//! run again ([`reruns`]).
//!
//! All checks pass before the first write. [`steps`] then splits the writes into batches. The last batch marks the new
//! revision as the wanted revision.
//!
//! Read first: [`deploy`].

mod assembly;
pub(crate) mod chores;
mod clashes;
mod commits;
mod data;
mod database_facts;
pub(crate) mod deploy;
pub(crate) mod edits;
pub(crate) mod image_update;
mod images;
mod kept_labels;
mod kept_variables;
mod keys;
pub(crate) mod local_snapshots;
mod major_versions;
mod members;
mod merge;
pub(crate) mod one_off;
mod order;
pub(crate) mod present;
pub(crate) mod previews;
mod private_ports;
mod projects;
pub(crate) mod removal;
mod reruns;
mod revisions;
pub(crate) mod rollback;
pub(crate) mod rollback_target;
pub(crate) mod rotation;
pub(crate) mod sealed;
mod selection;
pub(crate) mod sleep;
mod specs;
mod steps;
mod stopped;
mod undeployed_run;
mod unsupported_steps;
mod uploads;
pub(crate) mod variables;
pub(crate) mod with_data;
mod writers;
