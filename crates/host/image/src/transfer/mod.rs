//! Transfers between the image store and registries: pull, push and inspection.

mod download;
mod inspect;
mod pull;
mod push;
mod receive;
mod share;

use crate::{ImageStore, RegistryConfig, Result};

impl ImageStore {
    /// Replaces the configuration. Current pulls and pushes continue with the old one.
    pub fn configure_registries(&self, config: RegistryConfig) -> Result<()> {
        self.inner.registries.configure(config)
    }
}
