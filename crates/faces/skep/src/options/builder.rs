//! The `builder` section of `daemon.json`, which configures image builds.

use serde_json::Value;
use skep_builder::{BuilderConfig, CacheLimit};

use super::config::DaemonConfig;

/// Keys of `gc` that limit the cache's size, by precedence.
const SIZE_KEYS: [&str; 3] = ["defaultMaxUsedSpace", "defaultReservedSpace", "defaultKeepStorage"];

fn limit(value: &Value) -> Option<CacheLimit> {
    match value.as_str()?.strip_suffix('%') {
        Some(percent) => percent.parse().ok().map(CacheLimit::PercentOfDisk),
        None => skep_model::size::parse_bytes(value.as_str()?).ok().map(CacheLimit::Bytes),
    }
}

impl DaemonConfig {
    /// Logs a warning for each setting that has no effect.
    pub(crate) fn builder(&self, host_gateways: Vec<std::net::IpAddr>) -> BuilderConfig {
        let (gc, entitlements) = (&self.builder["gc"], &self.builder["entitlements"]);
        for (key, value) in gc.as_object().into_iter().flatten() {
            if key != "enabled" && !(SIZE_KEYS.contains(&key.as_str()) && limit(value).is_some()) {
                tracing::warn!(
                    "builder.gc.{key} has no effect: limit the build cache with \"defaultMaxUsedSpace\": \"20GB\""
                );
            }
        }
        let size = SIZE_KEYS.iter().find_map(|key| limit(&gc[key])).unwrap_or_default();
        BuilderConfig {
            cache_limit: if gc["enabled"] == false { CacheLimit::Unlimited } else { size },
            allows_insecure: entitlements["security-insecure"] == true,
            forbids_host_network: entitlements["network-host"] == false,
            host_gateways,
        }
    }
}
