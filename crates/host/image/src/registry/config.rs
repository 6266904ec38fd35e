//! The daemon's settings for image registries, and their validation.

use std::path::PathBuf;

use super::endpoint::Insecure;
use crate::Result;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryConfig {
    /// `host`, `host:port` or CIDR. For these registries, certificates are not checked, and plain HTTP is tried if
    /// HTTPS fails. Always includes loopback addresses.
    pub insecure: Vec<String>,
    /// Tried in order, before Docker Hub.
    pub mirrors: Vec<String>,
    pub max_concurrent_downloads: usize,
    pub max_concurrent_uploads: usize,
    /// Number of attempts without new data after which the download of a layer, and the pull, fail.
    pub max_download_attempts: u32,
    /// Directory with a subdirectory `host[:port]` for each registry that has its own certificates.
    pub certificates: PathBuf,
}

impl RegistryConfig {
    /// Refuses entries that do not name a registry.
    pub fn check(&self) -> Result<()> {
        self.insecure.iter().try_for_each(|text| Insecure::parse(text).map(drop))
    }
}

/// Same as dockerd's defaults.
impl Default for RegistryConfig {
    fn default() -> Self {
        Self {
            insecure: Vec::new(),
            mirrors: Vec::new(),
            max_concurrent_downloads: 3,
            max_concurrent_uploads: 5,
            max_download_attempts: 5,
            certificates: "/etc/docker/certs.d".into(),
        }
    }
}
