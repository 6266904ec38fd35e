//! The image builder behind `docker build`. The crate `skep-build` turns a Dockerfile into a plan; this crate runs the
//! plan's steps in the engine's containers, and keeps the build cache.
//!
//! This crate must not decide what a Dockerfile means, and must not know about swarms. It reaches the caches of other
//! hosts only through [`CachePeers`].
//!
//! ```text
//!   classic (POST /build) --+                +-- session: files, secrets and logins of the client
//!                           +--> request --> job --> export
//!   grpc (POST /grpc) ------+                +-- cache, files
//! ```
//!
//! The modules `classic` and `grpc` serve Docker's two build APIs, and both produce a `request`. A `job` runs that
//! request, and `export` writes the result. The job uses the client's `session`, the build `cache`, and the file trees
//! in `files`.
//!
//! Read first: [`Builder`], then `job`, then `job::step`.

mod builder;
mod cache;
mod classic;
mod contents;
mod error;
mod export;
mod files;
mod grpc;
mod job;
mod progress;
mod request;
mod session;
mod tenant;
mod wire;

pub use builder::Builder;
pub use cache::{CacheLimit, CachePeers, CacheSearch, Prune, Record, Usage};
pub use classic::ClassicRequest;
pub use contents::Contents;
pub use error::BuildError;
pub use job::BuilderConfig;
pub use tenant::ImageRules;
