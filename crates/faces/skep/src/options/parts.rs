//! Derives the configuration of each part of the daemon from the daemon's options.

use std::collections::BTreeMap;

use anyhow::Context;
use skep_engine::{ContainerDefaults, EngineConfig, SeccompDefault};
use skep_image::RegistryConfig;
use skep_net::NetConfig;
use skep_outbound::Proxies;

use super::DaemonConfig;
use super::file::without_password;

impl DaemonConfig {
    pub(crate) fn set_up_network(&self, network: &mut NetConfig) -> anyhow::Result<()> {
        network.default_address_pools = self.address_pools()?;
        network.default_bridge = self.bridge != "none";
        network.bip = self.bip()?;
        network.fixed_cidr = self.fixed_cidr()?;
        network.mtu = u32::try_from(self.mtu).ok();
        network.icc = self.icc;
        network.ip_masq = self.ip_masq;
        network.publish_address = self.publish_address()?;
        network.default_network_options.clone_from(&self.default_network_opts);
        network.dns.clone_from(&self.dns);
        network.dns_search.clone_from(&self.dns_search);
        network.dns_options.clone_from(&self.dns_opts);
        network.host_gateways = self.host_gateways()?;
        Ok(())
    }

    pub(crate) fn set_up_engine(&self, engine: &mut EngineConfig) -> anyhow::Result<()> {
        if !self.cgroup_parent.is_empty() {
            engine.cgroup_parent.clone_from(&self.cgroup_parent);
        }
        if !self.cdi_spec_dirs.is_empty() {
            engine.cdi_spec_dirs.clone_from(&self.cdi_spec_dirs);
        }
        engine.log_driver.clone_from(&self.log_driver);
        engine.log_options.clone_from(&self.log_opts);
        engine.registries = self.registries();
        engine.containers = ContainerDefaults {
            ulimits: self.ulimits(),
            shm_size: self.default_shm_size,
            init: self.init,
            no_new_privileges: self.no_new_privileges,
            ipc_mode: self.default_ipc_mode.clone(),
            cgroupns_mode: self.default_cgroupns_mode.clone(),
            seccomp: self.seccomp()?,
        };
        Ok(())
    }

    /// Refuses what the engine would refuse at startup.
    pub(crate) fn check_engine(&self) -> anyhow::Result<()> {
        let mut engine = EngineConfig::new(&self.data_root, &self.exec_root, "");
        self.set_up_engine(&mut engine)?;
        Ok(engine.check()?)
    }

    /// Registry settings. A reload changes them in a running engine.
    pub(crate) fn registries(&self) -> RegistryConfig {
        let count = |number: i64| usize::try_from(number).unwrap_or(1);
        RegistryConfig {
            insecure: self.insecure_registries.clone(),
            mirrors: self.registry_mirrors.clone(),
            max_concurrent_downloads: count(self.max_concurrent_downloads),
            max_concurrent_uploads: count(self.max_concurrent_uploads),
            max_download_attempts: u32::try_from(self.max_download_attempts).unwrap_or(1),
            ..RegistryConfig::default()
        }
    }

    /// Gives all outgoing requests of this process the proxies. A reload does so again.
    pub(crate) fn use_proxies(&self) {
        skep_outbound::set_proxies(self.proxies(Proxies::from_environment()));
    }

    /// Each option replaces the environment variable of its name.
    fn proxies(&self, environment: Proxies) -> Proxies {
        let or = |option: &String, variable| if option.is_empty() { variable } else { option.clone() };
        Proxies {
            http: or(&self.http_proxy, environment.http),
            https: or(&self.https_proxy, environment.https),
            no_proxy: or(&self.no_proxy, environment.no_proxy),
            fallback: environment.fallback,
        }
    }

    /// Proxies as `docker info` shows them.
    pub(crate) fn shown_proxies(&self) -> BTreeMap<String, String> {
        let proxies = self.proxies(Proxies::from_environment());
        [
            ("HTTP_PROXY", without_password(&proxies.http)),
            ("HTTPS_PROXY", without_password(&proxies.https)),
            ("NO_PROXY", proxies.no_proxy),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into()
    }

    fn seccomp(&self) -> anyhow::Result<SeccompDefault> {
        match self.seccomp_profile.as_str() {
            "builtin" => Ok(SeccompDefault::Builtin),
            "unconfined" => Ok(SeccompDefault::Unconfined),
            path => {
                let profile = std::fs::read_to_string(path);
                profile.map(SeccompDefault::Profile).with_context(|| format!("opening seccomp profile ({path}) failed"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_validation_includes_the_engines_settings() {
        let error = |text: &str| {
            let config: DaemonConfig = serde_json::from_str(text).unwrap();
            config.check_engine().map_err(|error| error.to_string()).err()
        };
        assert_eq!(error("{}"), None);
        assert!(error(r#"{"log-driver": "splunk"}"#).unwrap().contains("plugin \"splunk\" not found"));
        assert!(error(r#"{"seccomp-profile": "/nonexistent"}"#).unwrap().contains("(/nonexistent) failed"));
        let ulimits = r#"{"default-ulimits": {"nofiles": {"soft": 1, "hard": 1}}}"#;
        assert_eq!(error(ulimits).unwrap(), "invalid ulimit type: nofiles");
        // No container would start with these limits.
        let ulimits = r#"{"default-ulimits": {"nofile": {"soft": 2048, "hard": 1024}}}"#;
        let reason = "ulimit soft limit must be less than or equal to hard limit: 2048 > 1024";
        assert_eq!(error(ulimits).unwrap(), format!("invalid ulimit nofile: {reason}"));
        assert!(error(r#"{"insecure-registries": ["ftp://x"]}"#).is_some());
    }

    #[test]
    #[allow(clippy::field_reassign_with_default)] // it has private fields
    fn options_replace_the_environments_proxies_one_by_one() {
        let mut config = DaemonConfig::default();
        config.https_proxy = "http://new:1".into();
        let environment = Proxies {
            http: "http://old:1".into(),
            https: "http://old:2".into(),
            no_proxy: "x".into(),
            fallback: "y".into(),
        };
        let expected = Proxies { https: "http://new:1".into(), ..environment.clone() };
        assert_eq!(config.proxies(environment), expected);
    }
}
