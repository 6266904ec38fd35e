//! Finds the volumes and bind mounts that a task writes data to.
//!
//! Also reads the label `skep.failover-delay`, which says how long a task's node must be down before the task is
//! replaced on another node.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Labels;
use crate::error::{Invalid, invalid};
use crate::path::clean;
use crate::services::task::{Mount, MountKind, TaskSpec};
use crate::time::parse_go_duration;

/// Service label: the time for which a task's node must be down before the task is replaced elsewhere. It overrides the
/// setting `failover.delay`, and applies whatever the service mounts.
pub const FAILOVER_DELAY_LABEL: &str = "skep.failover-delay";
/// A host needs this long to notice that it is cut off, and to stop a task.
const FAILOVER_DELAY_MIN: Duration = Duration::from_secs(10);
const FAILOVER_DELAY_MAX: Duration = Duration::from_secs(24 * 3600);
pub(crate) const FAILOVER_DELAYS: &str = "0s, or a duration from 10s to 24h";

/// Folders that belong to the host itself. Services mount them to watch or steer the host, not to keep data.
const SYSTEM_FOLDERS: &[&str] = &[
    "/bin",
    "/boot",
    "/dev",
    "/etc/TZ",
    "/etc/ca-certificates",
    "/etc/docker",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/pki",
    "/etc/resolv.conf",
    "/etc/shadow",
    "/etc/ssl",
    "/etc/systemd",
    "/etc/timezone",
    "/lib",
    "/lib64",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/tmp/.X11-unix",
    "/usr/bin",
    "/usr/lib",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/share/ca-certificates",
    "/usr/share/fonts",
    "/usr/share/zoneinfo",
    "/var/lib/docker/containers",
    "/var/log",
    "/var/run",
];
/// These belong to the host too, but a folder below them may hold data.
const SYSTEM_ROOTS: &[&str] =
    &["/", "/etc", "/tmp", "/usr/share", "/var/lib/docker", "/var/lib/docker/volumes", "/var/lib/skep", "/var/tmp"];
/// A path below these holds data only if a task writes to it, as to /etc/letsencrypt.
const SYSTEM_UNLESS_WRITTEN: &[&str] = &["/etc", "/usr/share", "/var/lib/docker", "/var/lib/skep"];

/// Parses a failover delay. `None` if it is not one of [`FAILOVER_DELAYS`].
pub(crate) fn parse_failover_delay(text: &str) -> Option<Duration> {
    let delay = Duration::from_nanos(u64::try_from(parse_go_duration(text)?).ok()?);
    (delay.is_zero() || (FAILOVER_DELAY_MIN..=FAILOVER_DELAY_MAX).contains(&delay)).then_some(delay)
}

/// Value of [`FAILOVER_DELAY_LABEL`], if it is present.
pub fn failover_delay(labels: &Labels) -> Result<Option<Duration>, Invalid> {
    let Some(text) = labels.get(FAILOVER_DELAY_LABEL) else { return Ok(None) };
    match parse_failover_delay(text) {
        Some(delay) => Ok(Some(delay)),
        None => invalid(format!("label {FAILOVER_DELAY_LABEL}={text}: must be {FAILOVER_DELAYS}")),
    }
}

/// A writable mount whose data outlives the task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Storage<'a> {
    pub mount: &'a Mount,
    /// True if the spec shows that other hosts may reach the same data. False for a volume that has only a name: its
    /// host alone knows how it was created.
    pub is_shared: bool,
    /// True if a template gives each slot its own.
    pub is_per_slot: bool,
}

/// The storage that a task with this template writes to.
pub fn written_by(spec: &TaskSpec) -> impl Iterator<Item = Storage<'_>> {
    spec.mounts().filter_map(Storage::of)
}

/// Whether other hosts may reach the data of a volume with this driver and these options.
pub fn is_shared_volume(driver: &str, options: &BTreeMap<String, String>) -> bool {
    let is_plugin = !matches!(driver, "" | "local");
    let is_memory = options.get("type").is_some_and(|kind| kind == "tmpfs");
    is_plugin || (!is_memory && options.get("device").is_some_and(|device| !is_hosts_own_folder(options, device)))
}

/// The device of a local volume is a folder only with `o=bind`. A block device may be attached over the network.
fn is_hosts_own_folder(options: &BTreeMap<String, String>, device: &str) -> bool {
    let flags = options.get("o").map_or("", String::as_str);
    flags.split(',').any(|flag| matches!(flag, "bind" | "rbind")) && is_system_path(device)
}

/// Whether a path belongs to the host itself, and holds no data of a service.
pub fn is_system_path(path: &str) -> bool {
    let path = clean(path);
    let is_socket = path.ends_with(".sock") || path.ends_with(".socket");
    is_socket || SYSTEM_ROOTS.contains(&path.as_str()) || SYSTEM_FOLDERS.iter().any(|folder| is_within(&path, folder))
}

/// The path of the host that a mount shows: the source of a bind mount, or the device of a volume with `o=bind`.
pub fn host_path(mount: &Mount) -> Option<&str> {
    if mount.kind == MountKind::Bind {
        return Some(&mount.source);
    }
    let (driver, options) = mount.volume.as_ref()?.driver.as_ref()?;
    let is_bind = options.get("o")?.split(',').any(|flag| matches!(flag, "bind" | "rbind"));
    options.get("device").filter(|_| is_bind && matches!(driver.as_str(), "" | "local")).map(String::as_str)
}

/// The start scripts of official images copy these folders to [`WEB_ROOT`] if that is empty, and never again.
pub const COPIED_ONCE: [&str; 3] = ["/usr/src/wordpress", "/usr/src/joomla", "/usr/src/matomo"];
pub const WEB_ROOT: &str = "/var/www/html";

/// Whether `path` is `folder` or below it. Both are clean.
pub fn is_within(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the clean path of the host that a mount shows, unless it belongs to the host itself.
pub fn data_folder(mount: &Mount) -> Option<String> {
    let path = clean(host_path(mount)?);
    let is_read_from_system = mount.read_only && SYSTEM_UNLESS_WRITTEN.iter().any(|folder| is_within(&path, folder));
    (!is_read_from_system && !is_system_path(&path)).then_some(path)
}

/// Whether a mount shows data that outlives its task. Homes, the order of updates and failover all go by this.
pub fn holds_data(mount: &Mount) -> bool {
    match mount.kind {
        MountKind::Tmpfs | MountKind::Image => false,
        MountKind::Bind => data_folder(mount).is_some(),
        // An anonymous volume is removed with its container.
        MountKind::Volume => !mount.source.is_empty() || has_shared_volume(mount),
    }
}

fn has_shared_volume(mount: &Mount) -> bool {
    let driver = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref());
    driver.is_some_and(|(name, options)| is_shared_volume(name, options))
}

impl<'a> Storage<'a> {
    fn of(mount: &'a Mount) -> Option<Self> {
        if mount.read_only || !holds_data(mount) {
            return None;
        }
        let is_shared = mount.kind == MountKind::Bind || has_shared_volume(mount);
        let driver = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref());
        let options = driver.into_iter().flat_map(|(_, options)| options.values());
        let is_per_slot = options.chain([&mount.source]).any(|text| text.contains(".Task.Slot"));
        Some(Self { mount, is_shared, is_per_slot })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::task::ContainerSpec;
    use crate::services::task::VolumeOptions;

    /// `None` if the mount is no storage, otherwise whether it is shared.
    fn sharing(mount: Mount) -> Option<bool> {
        let spec = TaskSpec {
            container: ContainerSpec { mounts: vec![mount], ..ContainerSpec::default() },
            ..TaskSpec::default()
        };
        written_by(&spec).next().map(|storage| storage.is_shared)
    }

    fn bind(source: &str) -> Mount {
        Mount { kind: MountKind::Bind, source: source.into(), ..Mount::default() }
    }

    fn volume(name: &str, driver: &str, options: &[(&str, &str)]) -> Mount {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let volume = VolumeOptions { driver: Some((driver.into(), options)), ..VolumeOptions::default() };
        Mount { source: name.into(), volume: Some(volume), ..Mount::default() }
    }

    #[test]
    fn a_writable_bind_mount_is_shared_unless_it_is_a_socket_or_a_system_path() {
        for path in [
            "/srv/db",
            "/mnt/nfs",
            "/tmp/x",
            "/etcd",
            "/etc/letsencrypt",
            "/usr/share/app/data",
            "/run/../srv",
            "/var/lib/docker/volumes/db",
        ] {
            assert_eq!(sharing(bind(path)), Some(true), "{path}");
            assert_eq!(sharing(Mount { read_only: true, ..bind(path) }), None, "{path}");
        }
        for path in ["/", "/var/run/docker.sock", "/srv/app.sock", "/etc/localtime", "/proc", "//sys/fs/", "/var/log"] {
            assert_eq!(sharing(bind(path)), None, "{path}");
        }
    }

    #[test]
    fn a_volume_is_shared_if_it_has_a_plugin_or_a_device() {
        let cases = [
            (volume("db", "local", &[("type", "nfs"), ("device", ":/db")]), Some(true)),
            (volume("", "", &[("type", "cifs"), ("device", "//nas/db")]), Some(true)),
            (volume("db", "local", &[("type", "ext4"), ("device", "/dev/sdb")]), Some(true)),
            (volume("db", "local", &[("o", "bind"), ("device", "/mnt/gluster")]), Some(true)),
            (volume("db", "rexray", &[]), Some(true)),
            (volume("db", "local", &[("o", "bind"), ("device", "/var/log")]), Some(false)),
            (volume("db", "local", &[("type", "tmpfs"), ("device", "tmpfs")]), Some(false)),
            (volume("db", "local", &[("size", "1g")]), Some(false)),
            (Mount { source: "db".into(), ..Mount::default() }, Some(false)),
            (Mount::default(), None),
            (Mount { kind: MountKind::Tmpfs, ..Mount::default() }, None),
        ];
        for (mount, expected) in cases {
            assert_eq!(sharing(mount.clone()), expected, "{mount:?}");
        }
    }

    #[test]
    fn a_failover_delay_is_zero_or_long_enough_to_stop_a_task() {
        let delay = |text: &str| failover_delay(&Labels::from([(FAILOVER_DELAY_LABEL.to_owned(), text.to_owned())]));
        assert_eq!(delay("0s"), Ok(Some(Duration::ZERO)));
        assert_eq!(delay("2m"), Ok(Some(Duration::from_secs(120))));
        for bad in ["9s", "25h", "-30s", "30", "", "soon"] {
            let text = format!("label skep.failover-delay={bad}: must be 0s, or a duration from 10s to 24h");
            assert_eq!(delay(bad), Err(Invalid(text)));
        }
    }
}
