//! Transfers between the image store and registries: pull, push and inspection.

mod borrow;
mod download;
mod for_tasks;
mod inspect;
mod manifests;
mod pull;
mod push;
mod receive;
mod share;

use std::time::Duration;

use crate::{ImageStore, RegistryConfig, Result};

/// Interval between progress messages of a transfer.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

impl ImageStore {
    /// Replaces the configuration. Current pulls and pushes continue with the old one.
    pub fn configure_registries(&self, config: RegistryConfig) -> Result<()> {
        self.inner.registries.configure(config)
    }
}
