//! The rules of each kind of object. Every function authorizes first, then validates and resolves, and asks for an
//! expensive fact last.

pub(crate) mod accounts;
pub(crate) mod automation;
pub(crate) mod backup_target;
pub(crate) mod backups;
pub(crate) mod blobs;
pub(crate) mod cancel;
mod changed_mounts;
mod followed_images;
pub mod git;
pub(crate) mod join_tokens;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod objects;
pub(crate) mod pods;
pub(crate) mod protections;
pub(crate) mod proxy;
pub(crate) mod quotas;
pub(crate) mod rehearsals;
pub(crate) mod resources;
pub(crate) mod restores;
mod rollback_choice;
pub(crate) mod rollbacks;
mod second_writer;
pub(crate) mod services;
pub(crate) mod sessions;
pub(crate) mod settings;
pub(crate) mod stacks;
pub(crate) mod standbys;
mod stored_blob;
pub(crate) mod swarm;
pub(crate) mod templates;
pub(crate) mod transfers;
pub(crate) mod undo;
mod volume_facts;
pub(crate) mod volumes;
pub(crate) mod workload_owner;
