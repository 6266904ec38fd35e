//! Validates a new container's settings: applies the [`rules`], and makes the checks that need this host or its other
//! containers.

use skep_model::containers::container::{ContainerConfig, HostConfig};
use skep_model::containers::user_namespace;
use skep_model::path::clean;

use super::{Engine, docker_root};
use crate::container::NetworkChoice;
use crate::error::{EngineError, Result};
use crate::rules;
use crate::rules::resources::Processors;

/// Reads the CPUs that are online now, since a virtual machine may get more while it runs.
pub(super) fn processors(host: &HostConfig) -> Processors {
    let online = |kind: &str, asked: &str| match asked {
        "" => String::new(),
        _ => skep_os::file::text_or_empty(format!("/sys/devices/system/{kind}/online")).trim().to_owned(),
    };
    let count = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    Processors {
        count: i64::try_from(count).unwrap_or(1),
        cpus: online("cpu", &host.cpuset_cpus),
        memory_nodes: online("node", &host.cpuset_mems),
    }
}

impl Engine {
    /// Checks the settings, fills in defaults, and returns warnings.
    pub(super) fn validate(&self, config: &ContainerConfig, host: &mut HostConfig) -> Result<Vec<String>> {
        rules::create::container(config, host, &processors(host))?;
        crate::spec::limits::validate(host)?;
        let mut warnings = crate::spec::support::discard(host, &self.inner.features.limits)?;
        crate::spec::capabilities::resolve(&host.cap_add, &host.cap_drop, host.privileged)?;
        super::security::Options::read(&host.security_opt)?;
        if host.log_config.driver.is_empty() {
            self.inner.config.log_driver.clone_into(&mut host.log_config.driver);
        }
        if host.log_config.driver == self.inner.config.log_driver {
            for (name, value) in &self.inner.config.log_options {
                host.log_config.config.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        crate::logs::check(&host.log_config)?;
        if host.network_mode.is_empty() {
            "default".clone_into(&mut host.network_mode);
        }
        self.inner.config.containers.complete(host, self.inner.features.cgroup_v2);
        if host.userns_mode == user_namespace::PRIVATE {
            let modes = [&host.network_mode, &host.pid_mode, &host.ipc_mode, &host.uts_mode];
            user_namespace::check(host.privileged, modes, &host.cap_add)
                .map_err(|invalid| EngineError::Invalid(invalid.0))?;
        } else if !matches!(host.userns_mode.as_str(), "" | "host") {
            return Err(EngineError::NotImplemented("a user namespace (--userns) is not supported".to_owned()));
        }
        if host.oom_kill_disable == Some(true) && host.memory == 0 {
            warnings.push(
                "OOM killer is disabled for the container, but no memory limit is set, this can result in the system \
                 running out of resources."
                    .to_owned(),
            );
        }
        if !config.stop_signal.is_empty() {
            super::signal::parse_signal(&config.stop_signal)?;
        }
        if NetworkChoice::of(host) == NetworkChoice::Host && !host.port_bindings.is_empty() {
            warnings.push("Published ports are discarded when using host network mode".to_owned());
        }
        let binds = host.binds.iter().filter_map(|bind| bind.split(':').next());
        let mounts = host.mounts.iter().filter(|mount| mount.kind == "bind").map(|mount| mount.source.as_str());
        warnings.extend(
            binds.chain(mounts).filter_map(|source| docker_root::warning(source, &self.inner.config.data_root)),
        );
        Ok(warnings)
    }

    /// Checks that the containers exist whose process and IPC namespaces are joined.
    pub(super) fn check_joined(&self, host: &HostConfig) -> Result<()> {
        for key in [&host.pid_mode, &host.ipc_mode].into_iter().filter_map(|mode| mode.strip_prefix("container:")) {
            // Not 404, which the CLI would take for a missing image.
            self.find(key).map_err(|error| EngineError::Invalid(error.to_string()))?;
        }
        Ok(())
    }
}

/// Brings the working directory and the exposed ports into the form that Docker shows: `4000-4001` becomes `4000/tcp`
/// and `4001/tcp`.
pub(super) fn normalize(config: &mut ContainerConfig) {
    if config.working_dir.starts_with('/') {
        config.working_dir = clean(&config.working_dir);
    }
    for (text, empty) in std::mem::take(&mut config.exposed_ports) {
        let (ports, protocol) = text.split_once('/').unwrap_or((&text, "tcp"));
        // A single port stays as the client wrote it.
        let (first, last) = ports.split_once('-').unwrap_or_default();
        match (first.parse::<u16>(), last.parse::<u16>(), protocol) {
            (Ok(first), Ok(last), "tcp" | "udp" | "sctp") => {
                config.exposed_ports.extend((first..=last).map(|port| (format!("{port}/{protocol}"), empty)))
            }
            _ => _ = config.exposed_ports.insert(text, empty),
        }
    }
}
