//! The data model that all other crates share: ids, specs, objects such as services and tasks, their states and limits,
//! and validation.
//!
//! This crate defines the types, and checks whether a value is well formed. It must not know where values are stored,
//! sent or shown. It has no clock, file, socket, random numbers or environment: time, ids and random bits come in as
//! arguments.
//!
//! The modules are in folders by subject. Ids, errors, time, names and labels are at the top level, because every
//! subject uses them.
//!
//! Read first: [`services::task`] (a task and its states), [`services::service`], then [`worker::assignment`] (what a
//! manager sends to a worker) and [`worker::plan`] (the kernel state that a worker derives from its assignments).
#![forbid(unsafe_code)]

pub mod clock;
pub mod error;
pub mod id;
pub mod labels;
pub mod names;
mod open_enum;
pub mod path;
pub mod schedule;
pub mod shared_map;
pub mod size;
pub mod text;
pub mod time;

pub mod admin;
pub mod containers;
pub mod data;
pub mod deploys;
pub mod kubernetes;
pub mod monitoring;
pub mod networking;
pub mod nodes;
pub mod resource;
pub mod routing;
pub mod services;
pub mod worker;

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
/// Label with the name of the project that `docker compose up` has made an object for.
pub const COMPOSE_PROJECT_LABEL: &str = "com.docker.compose.project";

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
