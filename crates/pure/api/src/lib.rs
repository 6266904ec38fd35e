//! The JSON types of the Docker Engine API and of skep's own routes: request and response bodies, and their conversion
//! to and from the crate `model`.
//!
//! The crate decides how a value looks in JSON, exactly as moby does: names, omitted fields, `null` or `[]`, times and
//! durations. The crate also decides which parts of a request skep can carry out. An unsupported field is refused
//! ([`ConvertError::Unserved`]), and never dropped. The crate must not know sockets, routes, the engine or the store.
//!
//! Read first: [`go_json`] (how Go reads JSON), then [`service`]. A service must come back exactly as it was sent, or
//! every `docker stack deploy` would restart every task.
#![forbid(unsafe_code)]

pub mod error;
pub mod filters;
pub mod go_json;
pub mod time;
pub mod version;

mod dns;
pub mod network;
pub mod node;
pub mod redact;
pub mod secret;
pub mod service;
pub mod shape;
pub mod swarm;
pub mod task;

pub mod body;
pub mod container;
pub mod event;
pub mod image;
pub mod info;
pub mod volume;

pub mod account;
pub mod automation;
pub mod backup;
pub mod join_token;
pub mod monitoring;
pub mod session;
pub mod settings;
pub mod stack;
pub mod upkeep;
pub mod volume_home;
pub mod volume_transfer;

pub use error::{ConvertError, ErrorResponse, RefusalKind};
pub use filters::Filters;
pub use time::GoTime;
pub use version::ApiVersion;

/// Docker's `Version` of a swarm object. An update must name the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ObjectVersion {
    pub index: u64,
}

/// An [`ObjectVersion`] that omits a zero, as moby does here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobIteration {
    #[serde(skip_serializing_if = "is_default")]
    pub index: u64,
}

/// Go's `omitempty` for numbers and booleans.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
