//! The types that a node needs to run its tasks.
//!
//! The types describe the tasks and images that the leader assigns to the node, the wanted network state of the kernel,
//! and the containers' network namespaces. Besides these types, `task_health` decides what a failed health check means
//! for a task, and `mask` hides secrets in a task's output.

pub mod assignment;
pub mod images;
pub mod mask;
pub mod plan;
pub mod sandbox;
pub(crate) mod task_health;
