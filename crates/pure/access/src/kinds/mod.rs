//! The admission rules for each kind of object: services, networks, secrets, stacks and so on.
//!
//! Every function first authorizes the caller, and then validates the request and resolves its names. It asks for
//! expensive facts, such as a registry's answer, last.

pub(crate) mod accounts;
pub(crate) mod automation;
pub(crate) mod backup_target;
pub(crate) mod backups;
pub(crate) mod blobs;
pub(crate) mod cancel;
pub(crate) mod data_rules;
mod domains;
pub(crate) mod earlier_states;
mod followed_images;
pub(crate) mod foreign_images;
pub mod git;
pub(crate) mod join_tokens;
pub(crate) mod leavers;
pub(crate) mod missed_guards;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod objects;
pub(crate) mod pairs;
pub(crate) mod pods;
pub(crate) mod protections;
pub(crate) mod proxy;
pub(crate) mod quotas;
pub(crate) mod registries;
pub(crate) mod rehearsals;
pub(crate) mod resources;
pub(crate) mod restores;
mod rollback_choice;
pub(crate) mod rollbacks;
pub(crate) mod services;
pub(crate) mod sessions;
pub(crate) mod settings;
pub(crate) mod stacks;
pub(crate) mod standbys;
mod stored_blob;
pub(crate) mod swarm;
pub(crate) mod templates;
pub(crate) mod transfers;
mod two_copies;
pub(crate) mod undo;
mod volume_facts;
pub(crate) mod volumes;
pub(crate) mod workload_owner;
