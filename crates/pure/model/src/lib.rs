//! The data model that all other crates share: ids, specs, objects such as services and tasks, their states and limits,
//! and validation.
//!
//! It decides what a value *is* and whether it is well formed. It must not know where values are stored, sent or shown.
//! It has no clock, file, socket, random numbers or environment: time, ids and random bits come in as arguments.
//!
//! Read first: [`task`] (the task states that everything else serves), [`service`], then [`assignment`] (what a manager
//! sends to a worker) and [`plan`] (the kernel state that a worker makes from it).
#![forbid(unsafe_code)]

pub mod clock;
pub mod disk;
pub mod doctor;
pub mod encryption;
pub mod error;
pub mod explain;
pub mod generic;
pub mod id;
pub mod kernel;
pub mod labels;
pub mod log_level;
pub mod names;
mod open_enum;
pub mod path;
pub mod reference;
pub mod registry_login;
pub mod schedule;
pub mod scheduling;
pub mod seed;
pub mod selector;
pub mod size;
pub mod text;
pub mod time;
pub mod user_namespace;

pub mod anywhere;
pub mod cluster;
mod connectivity;
pub mod constraint;
pub mod constraint_check;
pub mod crash;
pub mod extras;
pub mod images;
pub mod inventory;
pub mod network;
pub mod node;
pub mod node_selection;
pub mod secret;
pub mod service;
pub mod shared_map;
pub mod shipped;
pub mod stack;
mod stop_after;
pub mod storage;
pub mod take_over;
pub mod task;
pub mod task_end;
pub mod task_error;
mod task_extras;
mod task_health;
pub mod template;
pub mod traffic;
pub mod validate;
pub mod volume;
pub mod volume_owner;

pub mod access;
pub mod alerts;
pub mod automation;
pub mod backup;
pub mod certificate;
pub mod certificate_request;
pub mod data_set;
mod job_state;
pub mod kubernetes;
mod object_name;
pub mod overlap;
pub mod overview;
pub mod quota;
pub mod resource;
pub mod route_set;
pub mod settings;
pub mod signals;
mod snapshot;
pub mod timeline;
pub mod usage;
pub mod verdict;
pub mod workload;

pub mod assignment;
pub mod check;
pub mod dns;
pub mod lifecycle;
pub mod load;
pub mod plan;
pub mod pod;
pub mod pod_identity;
pub mod pod_setup;
pub mod pod_status;
pub mod priority;
pub mod proxy;
pub mod proxy_protocol;

pub mod container;
pub mod mask;
pub mod other_proxy;
pub mod sandbox;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use error::ErrorKind;
pub use id::{
    ClusterId, ConfigId, ContainerId, EndpointId, JoinTokenId, NetworkId, NodeId, SecretId, ServiceId, SessionId,
    TaskId, VolumeId,
};
pub use time::Timestamp;

/// Labels of any object, sorted so that every rendering is the same.
pub type Labels = BTreeMap<String, String>;

/// Label with the name of an object's stack.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";

/// Metadata of every replicated object. `version` is Docker's `Version.Index`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// Index of the log entry that last changed the object; an update must name it (optimistic concurrency).
    pub version: u64,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

/// Limit of changes in one proposed batch (swarmkit `MaxChangesPerTransaction`).
pub const MAX_CHANGES_PER_BATCH: usize = 200;
/// Limit of one proposed batch's encoded size, in bytes (swarmkit `MaxTransactionBytes`, 1.5 MiB).
pub const MAX_BATCH_BYTES: usize = 1_572_864;
