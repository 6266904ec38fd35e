//! Reads the `daemon.json` that a daemon on this host would use, for `skep doctor`.

use std::path::PathBuf;

use crate::options::{DaemonConfig, OptionFlags, Options};

#[derive(Clone, Debug, Default)]
pub(super) struct Configuration {
    /// `None` if the host has no such file.
    pub(super) file: Option<PathBuf>,
    /// Why no daemon starts with this file.
    pub(super) error: Option<String>,
    /// Number of options that have no effect.
    pub(super) ignored: usize,
    /// API addresses that accept clients without a certificate.
    pub(super) exposed: Vec<String>,
}

/// Reads the file. If it has an error, the configuration has the defaults.
pub(super) fn read() -> (Configuration, DaemonConfig) {
    let file = Options::default_file();
    let options = Options::read(OptionFlags::default()).and_then(|options| {
        options.config.check_engine()?;
        let tls = options.config.tls()?;
        Ok((options, tls))
    });
    match options {
        Ok((options, tls)) => {
            let hosts = options.config.hosts.iter();
            let exposed = hosts.filter(|host| skep_server::exposure(host, tls.as_ref()).is_some()).cloned().collect();
            (Configuration { file, error: None, ignored: options.warnings.len(), exposed }, options.config)
        }
        Err(error) => {
            let configuration = Configuration { file, error: Some(format!("{error:#}")), ..Configuration::default() };
            (configuration, DaemonConfig::default())
        }
    }
}
