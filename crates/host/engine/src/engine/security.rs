//! Parses `--security-opt`, and determines the capabilities, seccomp filter and rlimits of a container's process.

use std::path::{Path, PathBuf};

use skep_model::containers::container::HostConfig;
use skep_model::text::parse_go_bool;

use super::Engine;
use crate::config::SeccompDefault;
use crate::error::{EngineError, Result};
use crate::spec::limits;
use crate::supervisor::protocol::Security;

/// Parsed values of `--security-opt`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Options<'a> {
    no_new_privileges: Option<bool>,
    seccomp: Option<Seccomp<'a>>,
    writable_cgroups: Option<bool>,
    pub(super) apparmor: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seccomp<'a> {
    Builtin,
    Unconfined,
    /// A profile in JSON.
    Profile(&'a str),
}

impl<'a> Options<'a> {
    pub(super) fn read(options: &'a [String]) -> Result<Self> {
        Self::read_on(options, Path::new("/sys/fs/selinux/enforce").exists())
    }

    /// On a host without SELinux, labels have no effect, as in Docker.
    fn read_on(options: &'a [String], selinux: bool) -> Result<Self> {
        let mut read = Self::default();
        for option in options {
            let invalid = || EngineError::Invalid(format!("invalid --security-opt 1: {option:?}"));
            let (key, value) = match option.as_str() {
                flag @ ("no-new-privileges" | "writable-cgroups") => (flag, "true"),
                "disable" => ("label", "disable"),
                pair => pair.split_once(['=', ':']).ok_or_else(invalid)?,
            };
            match (key, value) {
                ("no-new-privileges", flag) => read.no_new_privileges = Some(parse_go_bool(flag).ok_or_else(invalid)?),
                ("writable-cgroups", flag) => read.writable_cgroups = Some(parse_go_bool(flag).ok_or_else(invalid)?),
                ("seccomp", "unconfined") => read.seccomp = Some(Seccomp::Unconfined),
                ("seccomp", "builtin" | "default") => read.seccomp = Some(Seccomp::Builtin),
                ("seccomp", profile) => read.seccomp = Some(Seccomp::Profile(profile)),
                ("apparmor", profile) => read.apparmor = Some(profile),
                ("label", "disable") => {}
                ("label", _) if !selinux => {}
                ("label", _) => {
                    return Err(EngineError::NotImplemented(format!("--security-opt {option} is not supported yet")));
                }
                _ => return Err(EngineError::Invalid(format!("invalid --security-opt 2: {option:?}"))),
            }
        }
        Ok(read)
    }
}

/// Returns whether the container may change its own cgroups. By default only a privileged one may.
pub(super) fn has_writable_cgroups(host: &HostConfig) -> Result<bool> {
    Ok(Options::read(&host.security_opt)?.writable_cgroups.unwrap_or(host.privileged))
}

/// Capabilities, filter and limits of a process. An exec needs them as well, since libcontainer would forget its
/// filter.
pub(super) fn security(engine: &Engine, host: &HostConfig, capabilities: u64, privileged: bool) -> Result<Security> {
    let options = Options::read(&host.security_opt)?;
    let filters = &engine.inner.filters;
    let defaults = &engine.inner.config.containers;
    let asked = options.seccomp.unwrap_or(match &defaults.seccomp {
        SeccompDefault::Builtin => Seccomp::Builtin,
        SeccompDefault::Unconfined => Seccomp::Unconfined,
        SeccompDefault::Profile(profile) => Seccomp::Profile(profile),
    });
    let seccomp = match asked {
        // A profile that the container itself names also applies if it is privileged.
        Seccomp::Profile(profile) if !privileged || options.seccomp.is_some() => {
            filters.custom(profile, capabilities)?
        }
        Seccomp::Builtin if !privileged => filters.file(capabilities)?,
        _ => PathBuf::new(),
    };
    Ok(Security {
        capabilities,
        seccomp: seccomp.to_string_lossy().into_owned(),
        no_new_privileges: options.no_new_privileges.unwrap_or(defaults.no_new_privileges),
        moved: Vec::new(),
        root_id: 0,
        owners: Vec::new(),
        propagation: Vec::new(),
        sealed: Vec::new(),
        rlimits: limits::rlimits(&defaults.ulimits(&host.ulimits))?,
        working_dir: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(option: &str, selinux: bool, expected: std::result::Result<Options<'_>, &str>) {
        let options = [option.to_owned()];
        let read = Options::read_on(&options, selinux).map_err(|e| e.to_string());
        assert_eq!(read, expected.map_err(str::to_owned), "{option}");
    }

    #[test]
    fn security_options_are_parsed_as_in_docker() {
        check("no-new-privileges", false, Ok(Options { no_new_privileges: Some(true), ..Options::default() }));
        check("no-new-privileges:false", false, Ok(Options { no_new_privileges: Some(false), ..Options::default() }));
        check("seccomp=unconfined", false, Ok(Options { seccomp: Some(Seccomp::Unconfined), ..Options::default() }));
        check(
            "seccomp={\"a\":1}",
            false,
            Ok(Options { seccomp: Some(Seccomp::Profile("{\"a\":1}")), ..Options::default() }),
        );
        check("label=type:svirt_t", false, Ok(Options::default()));
        check("label=type:svirt_t", true, Err("--security-opt label=type:svirt_t is not supported yet"));
        check("fish", false, Err("invalid --security-opt 1: \"fish\""));
        check("credentialspec=file://x", false, Err("invalid --security-opt 2: \"credentialspec=file://x\""));
    }
}
