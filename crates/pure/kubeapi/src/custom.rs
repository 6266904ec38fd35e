//! Custom resources: their definitions, and what a definition's schema does to an object.

mod check;
mod definition;
mod formats;
pub mod json_path;
mod prune;

pub use self::check::{faults, unchecked_rules};
pub use self::definition::{Definition, Version};
pub use self::prune::{add_defaults, prune};
