//! The Dockerfile front end: parses a Dockerfile into a plan of build steps, selects the files that each step reads,
//! and computes the cache keys.
//!
//! This crate must not know how images are stored or steps are run: `skep-builder` carries the plan out.
//!
//! ```text
//!   text --> plan --> step
//!   tree --> key
//! ```
//!
//! The diagram shows how data flows between the modules. `text` splits the Dockerfile into instructions. `plan` expands
//! the variables, and works out the stages and the image's config. `step` has the types of the resulting plan. `tree`
//! selects the files that a step reads, and `key` computes the step's cache key from the step and these files.
//!
//! Read first: [`step`], then [`plan`].

pub mod chmod;
pub mod config;
pub mod key;
pub mod lint;
pub mod outline;
pub mod pattern;
pub mod plan;
pub mod source;
pub mod step;
pub mod text;
pub mod tree;

mod budget;
mod error;
mod word;

pub use error::{Error, Lines};

/// The refusal after which a client sends all of its files, instead of their digests.
pub const MISSING_CONTENT: &str = "the build cache has lost a file that was sent earlier: send it again";
