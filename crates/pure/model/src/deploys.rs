//! Deploys: stacks with their revisions, the automation that labels ask for, and the validation of specs.

pub mod automation;
pub mod stack;
pub mod validate;
