//! Kubernetes custom resources: reads `CustomResourceDefinitions`, and prunes and validates objects by a definition's
//! schema.

mod check;
mod definition;
mod formats;
pub mod json_path;
mod prune;

pub use self::check::{faults, unchecked_rules};
pub use self::definition::{Definition, Version};
pub use self::prune::{add_defaults, prune};
