//! Lists the settings of a Compose service that give the service access to its host, or to other containers on that
//! host.

use std::collections::BTreeMap;
use std::fmt;

use skep_model::containers::container::{DeviceMapping, DeviceRequest};
use skep_model::services::extras::Extras;

/// The weights of every other container.
const DEFAULT_CPU_SHARES: i64 = 1024;
const DEFAULT_BLKIO_WEIGHT: u16 = 100;

/// Options of a tmpfs that concern only its own files.
const PLAIN_TMPFS_OPTIONS: [&str; 12] =
    ["", "size", "nr_inodes", "mode", "uid", "gid", "ro", "rw", "exec", "noexec", "nosuid", "nodev"];

#[derive(Debug, PartialEq)]
pub(crate) enum HostAccess<'a> {
    /// A key of the Compose file, with its value.
    Setting(&'static str, String),
    Device(&'a DeviceMapping),
    DeviceRequest(&'a DeviceRequest),
    /// The runtime and its hooks read them.
    Annotations(&'a BTreeMap<String, String>),
}

impl fmt::Display for HostAccess<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting(key, value) => write!(f, "{key}: {value}"),
            Self::Device(device) => write!(f, "the device {}", device.path_on_host),
            Self::DeviceRequest(_) => f.write_str("these GPUs or CDI devices"),
            Self::Annotations(_) => f.write_str("these annotations"),
        }
    }
}

pub(crate) fn of(extras: &Extras) -> Vec<HostAccess<'_>> {
    // Every field is named, so that a new one needs a decision.
    #[rustfmt::skip]
    let Extras {
        privileged, devices, device_requests, device_cgroup_rules, unmasked_paths, pid_mode, ipc_mode, uts_mode,
        userns_mode, cgroupns_mode, cgroup_parent, oom_kill_disable, cpu_shares, blkio_weight, mac_address, tmpfs,
        annotations, blkio_device_weights, apparmor_profile,
        builds: _, is_attached: _,
        patient_start: _, resolves_own_names: _, image_volumes: _, database: _,
        container_name: _, no_entrypoint: _, domainname: _,
        expose: _, no_network: _, runtime: _, shm_size: _, storage_opt: _, memory_reservation: _, cpu_period: _,
        cpu_quota: _, cpuset_cpus: _, blkio_read_bps: _, blkio_write_bps: _, blkio_read_iops: _, blkio_write_iops: _,
    } = extras;
    let settings: [(&str, &dyn fmt::Display, bool); _] = [
        ("privileged", privileged, *privileged),
        ("security_opt", &"systempaths=unconfined", *unmasked_paths),
        ("pid", pid_mode, !pid_mode.is_empty()),
        ("ipc", ipc_mode, !matches!(ipc_mode.as_str(), "" | "private" | "shareable" | "none")),
        ("uts", uts_mode, !uts_mode.is_empty()),
        ("userns_mode", userns_mode, userns_mode == "host"),
        ("the AppArmor profile", apparmor_profile, !apparmor_profile.is_empty()),
        ("cgroup", cgroupns_mode, !matches!(cgroupns_mode.as_str(), "" | "private")),
        ("cgroup_parent", cgroup_parent, !cgroup_parent.is_empty()),
        ("oom_kill_disable", oom_kill_disable, *oom_kill_disable),
        ("cpu_shares", cpu_shares, *cpu_shares > DEFAULT_CPU_SHARES),
        ("blkio_config.weight", blkio_weight, *blkio_weight > DEFAULT_BLKIO_WEIGHT),
        ("mac_address", mac_address, !mac_address.is_empty()),
    ];
    let given = settings.into_iter().filter(|(_, _, reaches_out)| *reaches_out);
    let mut found: Vec<_> = given.map(|(key, value, _)| HostAccess::Setting(key, value.to_string())).collect();
    found.extend(devices.iter().map(HostAccess::Device));
    found.extend(device_requests.iter().map(HostAccess::DeviceRequest));
    found.extend(device_cgroup_rules.iter().map(|rule| HostAccess::Setting("device_cgroup_rules", rule.clone())));
    for device in blkio_device_weights.iter().filter(|device| device.weight > DEFAULT_BLKIO_WEIGHT) {
        found.push(HostAccess::Setting("blkio_config.weight_device", format!("{}:{}", device.path, device.weight)));
    }
    let is_plain =
        |option: &str| PLAIN_TMPFS_OPTIONS.contains(&option.split_once('=').map_or(option, |(name, _)| name));
    let unusual = tmpfs.iter().filter(|(_, options)| !options.split(',').all(is_plain));
    found.extend(unusual.map(|(path, options)| HostAccess::Setting("tmpfs", format!("{path}:{options}"))));
    found.extend((!annotations.is_empty()).then_some(HostAccess::Annotations(annotations)));
    found
}
