//! The rules for the sources of a deploy: git repositories, registries, and the images that a service may run.

pub(super) mod followed_images;
pub(crate) mod foreign_images;
pub mod git;
pub(crate) mod registries;
