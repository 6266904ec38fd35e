//! The Compose file loader. It reads the files as Docker Compose 5 does, and returns the normalised project with the
//! position of every value.
//!
//! The crate knows nothing of swarms or of what a key does. Files and variables reach it only through [`Files`].
//!
//! Read first: `load.rs` and `model.rs` have the order of the steps, `tree.rs` the result, and `schema/table.rs` every
//! key. `tests/loader/` compares the result with that of Docker Compose.

mod consistency;
mod convert;
mod discover;
mod document;
mod dotenv;
mod encoding;
mod env_files;
mod expand;
mod files;
mod interpolate;
pub mod limits;
mod load;
mod merge;
mod model;
mod normalize;
mod options;
mod output;
pub mod path;
mod problem;
mod project;
mod reader;
pub mod schema;
mod select;
mod syntax;
mod template;
mod tree;
mod unique;
pub mod units;
mod variables;
mod yaml;

pub use document::{read_text, read_yaml, write_yaml};
pub use dotenv::assignments;
pub use files::{Entry, FileError, Files, Kind, MemoryFiles, Tracking, follow_links};
pub use load::{Location, load, load_literal_variables, load_variables, locate, project_name};
pub use options::Options;
pub use problem::{Position, Problem, ProblemKind};
pub use project::{Project, Role, SourceFile};
pub use tree::{Map, Node, Value};
