//! Builds a container's OCI runtime spec from Docker's defaults and the user's settings. The spec avoids some pitfalls
//! of libcontainer, the container runtime library.
//!
//! Pure: everything read from the host comes in as an argument, so that a spec can be tested as a value. Capabilities,
//! seccomp, rlimits and `noNewPrivileges` are left out on purpose, because `supervisor/executor.rs` sets them later,
//! just before the container's command runs.

pub(crate) mod capabilities;
pub(crate) mod cdi;
mod cpu;
pub(crate) mod device_program;
pub(crate) mod devices;
pub(crate) mod limits;
pub(crate) mod mount_targets;
pub(crate) mod mounts;
pub(crate) mod support;
pub(crate) mod unified;
pub(crate) mod user;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use skep_model::containers::container::{ContainerConfig, HostConfig};

use user::ResolvedUser;

/// Features of the host that a spec depends on.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostFeatures {
    pub(crate) cgroup_v2: bool,
    /// On v1: mount points of the controllers.
    pub(crate) cgroup_mounts: Vec<PathBuf>,
    /// Limits that the kernel supports.
    pub(crate) limits: BTreeSet<support::Limit>,
    /// True if a group can be killed through its `cgroup.kill`.
    pub(crate) cgroup_kill: bool,
    /// True if containers can have time namespaces.
    pub(crate) time_namespace: bool,
    /// The processors' thermal counters in `/sys`, which tell a container what its neighbours compute.
    pub(crate) thermal_counters: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Namespace {
    Host,
    Private,
    Path(PathBuf),
}

#[derive(Clone, Debug)]
pub(crate) struct SpecInput<'a> {
    pub(crate) config: &'a ContainerConfig,
    pub(crate) host_config: &'a HostConfig,
    pub(crate) features: &'a HostFeatures,
    pub(crate) rootfs: &'a Path,
    pub(crate) hostname: &'a str,
    pub(crate) args: Vec<String>,
    pub(crate) env: Vec<String>,
    pub(crate) user: ResolvedUser,
    /// Absolute path: `/skep-<tag>/<id>`.
    pub(crate) cgroup: String,
    /// On v1: a tree of the container's own groups, which is bound into it.
    pub(crate) cgroup_view: Option<PathBuf>,
    /// True if the container may change its own groups.
    pub(crate) writable_cgroups: bool,
    pub(crate) network: Namespace,
    pub(crate) pid: Namespace,
    pub(crate) ipc: Namespace,
    pub(crate) uts: Namespace,
    /// Binds, volumes, tmpfs, and the engine's own files (`/etc/hosts`…), outer ones first.
    pub(crate) mounts: Vec<mounts::SpecMount>,
    /// Devices in addition to the default ones.
    pub(crate) devices: Vec<devices::Device>,
}

/// Same as moby's `oci.DefaultLinuxSpec`.
pub(crate) const MASKED_PATHS: &[&str] = &[
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
pub(crate) const READONLY_PATHS: &[&str] = &["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

pub(crate) fn build(input: &SpecInput<'_>) -> Value {
    let host = input.host_config;
    let mut linux = json!({
        "namespaces": namespaces(input),
        "cgroupsPath": input.cgroup,
        "resources": limits::resources(host, input.features, &input.devices),
        "devices": input.devices.iter().map(devices::Device::spec).collect::<Vec<_>>(),
        "maskedPaths": masked_paths(host, input.features),
        "readonlyPaths": paths(host.readonly_paths.as_ref(), host.privileged, READONLY_PATHS),
        "sysctl": host.sysctls,
    });
    if input.mounts.iter().any(|m| m.options.iter().any(|o| o == "rshared" || o == "shared")) {
        linux["rootfsPropagation"] = json!("shared");
    }
    let mut spec = json!({
        "ociVersion": "1.0.2",
        "process": process(&Process {
            args: &input.args,
            env: &input.env,
            cwd: working_dir(&input.config.working_dir),
            user: &input.user,
            tty: input.config.tty,
            console_size: host.console_size,
            oom_score_adj: host.oom_score_adj,
        }),
        "root": { "path": input.rootfs, "readonly": host.readonly_rootfs },
        "mounts": mounts::all(input),
        "linux": linux,
    });
    if input.uts == Namespace::Private {
        spec["hostname"] = json!(input.hostname);
        if !input.config.domainname.is_empty() {
            spec["domainname"] = json!(input.config.domainname);
        }
    }
    spec
}

/// Parameters of `process` in `config.json`, and of an exec's whole `process.json`.
pub(crate) struct Process<'a> {
    pub(crate) args: &'a [String],
    pub(crate) env: &'a [String],
    pub(crate) cwd: &'a str,
    pub(crate) user: &'a ResolvedUser,
    pub(crate) tty: bool,
    /// Height and width; zeros if unknown.
    pub(crate) console_size: [u16; 2],
    pub(crate) oom_score_adj: i64,
}

pub(crate) fn process(process: &Process<'_>) -> Value {
    let mut value = json!({
        "terminal": process.tty,
        "user": { "uid": process.user.uid, "gid": process.user.gid, "additionalGids": process.user.additional_gids },
        "args": process.args,
        "env": with_home(process.env, &process.user.home),
        "cwd": process.cwd,
        // Always set, because the process would otherwise inherit the supervisor's -999.
        "oomScoreAdj": process.oom_score_adj,
    });
    let [height, width] = process.console_size;
    if process.tty && height > 0 && width > 0 {
        value["consoleSize"] = json!({ "height": height, "width": width });
    }
    value
}

/// Sets `HOME` if it is missing or empty, as runc does. Otherwise libcontainer would open whatever the image has at
/// `/etc/passwd`.
fn with_home(env: &[String], home: &str) -> Vec<String> {
    let mut env = Vec::from_iter(env.iter().filter(|line| *line != "HOME=").cloned());
    if !env.iter().any(|line| line.starts_with("HOME=")) {
        env.push(format!("HOME={home}"));
    }
    env
}

pub(crate) fn working_dir(text: &str) -> &str {
    if text.is_empty() { "/" } else { text }
}

/// The thermal counters go with the interrupts, so that containers of older releases get them masked, too.
fn masked_paths(host: &HostConfig, features: &HostFeatures) -> Vec<String> {
    let mut masked = paths(host.masked_paths.as_ref(), host.privileged, MASKED_PATHS);
    if masked.iter().any(|path| path == "/proc/interrupts") {
        masked.extend(features.thermal_counters.iter().cloned());
    }
    masked
}

fn paths(asked: Option<&Vec<String>>, privileged: bool, default: &[&str]) -> Vec<String> {
    match asked {
        Some(paths) => paths.clone(),
        None if privileged => Vec::new(),
        None => default.iter().map(|p| (*p).to_owned()).collect(),
    }
}

fn namespaces(input: &SpecInput<'_>) -> Value {
    let mut list = vec![json!({ "type": "mount" })];
    let kinds = [("network", &input.network), ("pid", &input.pid), ("ipc", &input.ipc), ("uts", &input.uts)];
    for (kind, namespace) in kinds {
        match namespace {
            Namespace::Host => {}
            Namespace::Private => list.push(json!({ "type": kind })),
            Namespace::Path(path) => list.push(json!({ "type": kind, "path": path })),
        }
    }
    if private_cgroup(input) {
        list.push(json!({ "type": "cgroup" }));
    }
    // The time namespace has the host's clocks, as in Docker 29.
    if input.features.time_namespace {
        list.push(json!({ "type": "time" }));
    }
    Value::Array(list)
}

/// Returns whether the container gets its own cgroup namespace, by Docker's defaults. On v2 it does, even if it is
/// privileged and could otherwise rearrange the host's groups. On v1 it uses the host's, and the mounts show only its
/// own part.
pub(crate) fn private_cgroup(input: &SpecInput<'_>) -> bool {
    match input.host_config.cgroupns_mode.as_str() {
        "private" => true,
        "host" => false,
        _ => input.features.cgroup_v2,
    }
}

#[cfg(test)]
mod tests;
