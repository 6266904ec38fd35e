//! Reads a catalogue of application templates in Dokploy's format, and converts a template to a plain Compose project.
//!
//! ```text
//!   blueprints/NAME/docker-compose.yml  ---------------->  compose.yaml, with labels for the domains
//!   blueprints/NAME/template.toml       --+------------->  .env
//!                                         +------------->  files/…
//!   blueprints/NAME/meta.json           ---------------->  the title and description in lists
//! ```
//!
//! Templates are other people's text. A template that would read or write outside its project's folder is refused, and
//! all text for people has passed `plain`. The catalogue's files come through [`skep_compose::Files`], and the time and
//! random bytes through [`Generator`].
//!
//! Read first: `catalogue.rs` reads the files, and `convert.rs` has the order of the steps.
#![forbid(unsafe_code)]

mod bodies;
mod catalogue;
mod compose_file;
mod config;
mod convert;
mod env_file;
mod generator;
mod host_access;
mod limits;
mod loading;
mod routes;
mod shell;
#[cfg(test)]
mod tests;
mod values;
mod yaml_edit;

pub use bodies::{CatalogueList, CatalogueRow, TemplateAnswers, TemplateProject};
pub use catalogue::Catalogue;
pub use generator::Generator;
pub use shell::is_session_variable;

/// The error is a reason for people, which holds no secret.
type Result<T> = std::result::Result<T, String>;
