//! The types that a node needs to run its tasks: the leader's assignments and orders about images, the plan of the
//! kernel's network state, sandboxes, and the handling of failed health checks and of secrets in output.

pub mod assignment;
pub mod images;
pub mod mask;
pub mod plan;
pub mod sandbox;
pub(crate) mod task_health;
