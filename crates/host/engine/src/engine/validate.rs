//! Checks of a container's settings at `docker create` and `docker update`, with Docker's texts.

use skep_model::container::{ContainerConfig, HostConfig};
use skep_model::path::clean;

use super::{Engine, docker_root};
use crate::container::NetworkChoice;
use crate::error::{EngineError, Result};

impl Engine {
    /// Checks the settings, fills in defaults, and returns warnings.
    pub(super) fn validate(&self, config: &ContainerConfig, host: &mut HostConfig) -> Result<Vec<String>> {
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
        crate::logs::limit_by_default(&mut host.log_config);
        crate::logs::check(&host.log_config)?;
        if host.network_mode.is_empty() {
            "default".clone_into(&mut host.network_mode);
        }
        self.inner.config.containers.complete(host, self.inner.features.cgroup_v2);
        check_restart_policy(host)?;
        if !config.working_dir.is_empty() && !config.working_dir.starts_with('/') {
            return Err(EngineError::Invalid(format!(
                "the working directory '{}' is invalid, it needs to be an absolute path",
                config.working_dir
            )));
        }
        check_supported(host)?;
        if let Some(health) = &config.healthcheck {
            super::health::validate(health)?;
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
}

pub(super) fn check_restart_policy(host: &HostConfig) -> Result<()> {
    match host.restart_policy.name.as_str() {
        "" | "no" | "always" | "unless-stopped" | "on-failure" => {}
        other => {
            return Err(EngineError::Invalid(format!(
                "invalid restart policy: unknown policy '{other}'; use one of 'no', 'always', 'on-failure', or 'unless-stopped'"
            )));
        }
    }
    if host.restart_policy.name != "on-failure" && host.restart_policy.maximum_retry_count != 0 {
        return Err(EngineError::Invalid(
            "invalid restart policy: maximum retry count can only be used with 'on-failure'".to_owned(),
        ));
    }
    if host.auto_remove && !matches!(host.restart_policy.name.as_str(), "" | "no") {
        return Err(EngineError::Invalid("can't create 'AutoRemove' container with restart policy".to_owned()));
    }
    Ok(())
}

/// Refuses settings that would otherwise be ignored.
fn check_supported(host: &HostConfig) -> Result<()> {
    let missing = [
        (
            !matches!(host.runtime.as_str(), "" | "runc" | "io.containerd.runc.v2" | "skep"),
            "another runtime (--runtime)",
        ),
        (!matches!(host.userns_mode.as_str(), "" | "host"), "a user namespace (--userns)"),
        (!matches!(host.isolation.as_str(), "" | "default"), "an isolation technology"),
    ];
    match missing.iter().find(|(asked, _)| *asked) {
        Some((_, what)) => Err(EngineError::NotImplemented(format!("{what} is not supported"))),
        None => Ok(()),
    }
}

/// Refuses unknown modes, and settings that exclude each other.
pub(super) fn check_conflicts(config: &ContainerConfig, host: &HostConfig) -> Result<()> {
    let invalid = |text: String| Err(EngineError::Invalid(text));
    let modes: [(&str, &str, &[&str]); 4] = [
        ("IPC", &host.ipc_mode, &["host", "container:", "none", "private", "shareable"]),
        ("PID", &host.pid_mode, &["host", "container:", "private"]),
        ("UTS", &host.uts_mode, &["host", "container:", "private"]),
        ("cgroup namespace", &host.cgroupns_mode, &["host", "private"]),
    ];
    for (kind, mode, known) in modes {
        if mode.split_inclusive(':').next().is_some_and(|word| !known.contains(&word)) {
            return invalid(format!("invalid {kind} mode: {mode}"));
        }
    }
    if let Some(path) = host.tmpfs.keys().find(|path| !path.starts_with('/')) {
        return invalid(format!("invalid mount path: '{path}' mount path must be absolute"));
    }
    if let Some(variable) = config.env.iter().find(|variable| variable.starts_with('=') || variable.contains('\0')) {
        return invalid(format!("invalid environment variable: {variable}"));
    }
    let publishes = host.publish_all_ports || !host.port_bindings.is_empty();
    let conflicts = [
        (
            publishes && NetworkChoice::of(host).joined_container().is_some(),
            "conflicting options: port publishing and the container type network mode",
        ),
        (host.uts_mode == "host" && !config.hostname.is_empty(), "conflicting options: hostname and the UTS mode"),
        (
            host.memory > 0 && host.memory_reservation > host.memory,
            "Minimum memory limit can not be less than memory reservation limit, see usage",
        ),
        (
            host.memory == 0 && host.memory_swap > 0,
            "You should always set the Memory limit when using Memoryswap limit, see usage",
        ),
    ];
    conflicts.into_iter().find(|(found, _)| *found).map_or(Ok(()), |(_, text)| invalid(text.to_owned()))
}

/// Brings the working directory and the exposed ports into the form that Docker shows: `4000-4001` becomes `4000/tcp`
/// and `4001/tcp`.
pub(super) fn normalize(config: &mut ContainerConfig) -> Result<()> {
    const MAX_HOSTNAME: usize = 64;
    if config.hostname.len() > MAX_HOSTNAME {
        return Err(EngineError::Invalid(format!(
            "hostname {:?} is longer than {MAX_HOSTNAME} bytes",
            config.hostname
        )));
    }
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
    Ok(())
}
