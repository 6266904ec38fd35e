//! The routing logic of skep's built-in reverse proxy: compiles Traefik's labels, and other ways to ask for a route, to
//! routers, middlewares and services.
//!
//! This crate decides which router a request belongs to, how a middleware changes the request, and which certificates
//! must be ordered or renewed. It must not know sockets, clocks or the swarm's store. Managers compile the same labels
//! as every host's proxy, so `skep explain` reports what the proxies do.
//!
//! Read first: [`config`] (the compiled configuration), then [`compile()`].
#![forbid(unsafe_code)]

pub mod access_log;
pub mod certificates;
pub mod claims;
pub mod config;
pub mod containers;
pub mod header;
pub mod middleware;
pub mod middleware_names;
pub mod path;
pub mod pod_calls;
pub mod previews;
pub mod regexp;
pub mod resolver;
pub mod rule;
pub mod selection;
pub mod service;
pub mod settings;
pub mod unneeded;
pub mod variables;

mod compile;
pub mod dashboard;
mod default_rule;
mod dialect;
mod expression;
mod guards;
mod harmless;
pub mod missed_guards;
mod options;

pub use compile::{OBJECT_PROVIDER, check_definitions, check_labels, check_route, compile};

/// Contents of secrets, by name. Where Traefik's options name a file, skep reads the secret of that name.
pub type Files = std::collections::BTreeMap<String, String>;

/// The error is a sentence for the author of the labels.
type Result<T> = std::result::Result<T, String>;
