//! Handles the daemon's SIGHUP: reads the configuration file again, and applies the same options that dockerd can
//! change without a restart.

use std::collections::BTreeMap;

use skep_engine::EventKind;
use skep_node::Node;
use skep_server::ServerState;

use super::logging::SetLogLevel;
use crate::options::{DaemonConfig, Options};

pub(super) struct Reload {
    /// The options in force.
    pub(super) options: Options,
    pub(super) set_log_level: SetLogLevel,
    pub(super) node: Node,
    pub(super) server: ServerState,
}

impl Reload {
    /// Reloads the configuration. An invalid file changes nothing.
    pub(super) fn run(&mut self) {
        let read = self.options.reload().and_then(|reload| {
            self.apply(&reload.options.config)?;
            Ok(reload)
        });
        match read {
            Ok(reload) => {
                tracing::info!(changed = reload.changed.join(", "), "configuration reloaded");
                if !reload.need_restart.is_empty() {
                    let options = reload.need_restart.join(", ");
                    tracing::warn!(options, "these options change only when the daemon restarts");
                }
                reload.options.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
                self.options = reload.options;
            }
            Err(error) => tracing::error!("cannot reload the configuration, the earlier one stays in force: {error:#}"),
        }
    }

    fn apply(&self, config: &DaemonConfig) -> anyhow::Result<()> {
        let labels = config.labels()?;
        self.node.engine().images().configure_registries(config.registries())?;
        config.use_proxies();
        (self.set_log_level)(config);
        self.node.set_labels(labels);
        let about = self.server.change_about(|about| {
            about.debug = config.debug;
            about.labels.clone_from(&config.labels);
            about.insecure_registries.clone_from(&config.insecure_registries);
            about.registry_mirrors.clone_from(&config.registry_mirrors);
        });
        self.node.engine().events().emit(EventKind::Daemon, "reload", about.id.clone(), attributes(config));
        Ok(())
    }
}

/// Attributes of dockerd's `reload` event.
fn attributes(config: &DaemonConfig) -> BTreeMap<String, String> {
    let list = |values: &Vec<String>| serde_json::Value::from(values.as_slice()).to_string();
    [
        ("debug", config.debug.to_string()),
        ("insecure-registries", list(&config.insecure_registries)),
        ("labels", list(&config.labels)),
        ("live-restore", "true".to_owned()),
        ("max-concurrent-downloads", config.max_concurrent_downloads.to_string()),
        ("max-concurrent-uploads", config.max_concurrent_uploads.to_string()),
        ("max-download-attempts", config.max_download_attempts.to_string()),
        ("name", skep_node::hostname()),
        ("registry-mirrors", list(&config.registry_mirrors)),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value))
    .collect()
}
