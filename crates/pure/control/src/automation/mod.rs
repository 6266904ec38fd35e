//! The automation that needs input from outside the swarm's state: autoscaling and canary statistics, which need
//! measured load, and image updates, which need registries (ADR 0038).
//!
//! ```text
//!   View --meters--> hosts --LoadReport--> Loads --> the count and the canary's errors in the service's record
//!   View --images::next--> a look at the registry, a backup, a new revision
//! ```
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
