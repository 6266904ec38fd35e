//! Routes, one file per resource. Its `routes()` describes each [`Route`](crate::route::Route). A handler reads the
//! request, makes one call and writes the response. Decisions are made elsewhere.

pub(crate) mod accounts;
pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod backup_runs;
pub(crate) mod backup_target;
pub(crate) mod blob_values;
pub(crate) mod build;
pub(crate) mod containers;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod image_transfer;
pub(crate) mod images;
pub(crate) mod join_tokens;
pub(crate) mod lifecycle;
pub(crate) mod log_search;
pub(crate) mod monitoring;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod proxy;
pub(crate) mod search;
pub(crate) mod secrets;
pub(crate) mod services;
pub(crate) mod sessions;
pub(crate) mod settings;
pub(crate) mod stacks;
pub(crate) mod streams;
pub(crate) mod swarm;
pub(crate) mod system;
pub(crate) mod tasks;
pub(crate) mod tunnels;
pub(crate) mod unserved;
pub(crate) mod volume_files;
pub(crate) mod volume_homes;
pub(crate) mod volumes;
