//! The automation that needs input from outside the swarm's state: autoscaling and canary statistics, which need
//! measured load, and image updates, which need registries (ADR 0038).
//!
//! ```text
//!   swarm's state --meters--> hosts --LoadReport--> Loads --> replica count and canary errors, stored for the service
//!   swarm's state --images::next--> registry check --> backup --> new revision
//! ```
//!
//! The first line is the path of measured load. The module `meters` chooses the services that the hosts measure, and
//! `Loads` collects the hosts' reports on the leader. The second line is an image update, in which `images::next`
//! chooses each step.
//!
//! The other automatic features are elsewhere: `orchestrate` runs scheduled jobs and canary releases, and `schedule`
//! moves and evicts tasks. [`describe()`] reports the state of all these features.

mod autoscaler;
pub mod commands;
mod describe;
mod idle_previews;
pub mod images;
mod loads;
mod meters;

pub use self::describe::{describe, detail};
pub(crate) use self::loads::Loads;
pub(crate) use self::meters::Meters;
