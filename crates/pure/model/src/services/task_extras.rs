//! `Extras`, the struct with the settings of a task that Docker's services lack. The sibling module `extras` validates
//! these settings and preserves them across updates.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::containers::container::{DeviceMapping, DeviceRequest, ThrottleDevice, WeightDevice};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Extras {
    /// The health check is run every second until it first passes, and its failures do not count before the update's
    /// deadline. Compose never ends a container that is slow to start.
    #[serde(skip_serializing_if = "is_default")]
    pub patient_start: bool,
    /// Inside the task, the service's name and aliases lead to the task itself, also before it is healthy.
    #[serde(skip_serializing_if = "is_default")]
    pub resolves_own_names: bool,
    /// The paths of the image's `VOLUME`s, kept so that a deploy of the same image needs no registry.
    #[serde(skip_serializing_if = "is_default")]
    pub image_volumes: Vec<String>,
    /// The database server that the image starts, if its name does not tell that. It is kept for the same reason.
    #[serde(skip_serializing_if = "is_default")]
    pub database: String,
    /// The images of a build for several architectures, by architecture. They count while one is the container's image.
    #[serde(skip_serializing_if = "is_default")]
    pub builds: BTreeMap<String, String>,
    /// A second name of the task's container on its host. It is no DNS name; the networks' aliases are.
    #[serde(skip_serializing_if = "is_default")]
    pub container_name: String,
    /// The image's entrypoint is not used, though [`crate::services::task::ContainerSpec::command`] is empty.
    #[serde(skip_serializing_if = "is_default")]
    pub no_entrypoint: bool,
    /// A client attaches before the start. So the task names its container early, and its input ends with the client's.
    #[serde(skip_serializing_if = "is_default")]
    pub is_attached: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub domainname: String,
    /// Ports as `80/tcp`, or ranges as `8000-8010/udp`.
    #[serde(skip_serializing_if = "is_default")]
    pub expose: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub annotations: BTreeMap<String, String>,
    /// The task has only a loopback interface.
    #[serde(skip_serializing_if = "is_default")]
    pub no_network: bool,
    /// For the first interface on `bridge` or a node-local network. Overlays derive it from the IP address.
    #[serde(skip_serializing_if = "is_default")]
    pub mac_address: String,

    #[serde(skip_serializing_if = "is_default")]
    pub privileged: bool,
    /// The task runs only on a node that has them.
    #[serde(skip_serializing_if = "is_default")]
    pub devices: Vec<DeviceMapping>,
    /// GPUs and CDI devices. The task runs only on a node that has them.
    #[serde(skip_serializing_if = "is_default")]
    pub device_requests: Vec<DeviceRequest>,
    #[serde(skip_serializing_if = "is_default")]
    pub device_cgroup_rules: Vec<String>,
    /// No path of /proc and /sys is masked or read-only: `security_opt: systempaths=unconfined`.
    #[serde(skip_serializing_if = "is_default")]
    pub unmasked_paths: bool,
    /// An AppArmor profile that the host has loaded.
    #[serde(skip_serializing_if = "is_default")]
    pub apparmor_profile: String,
    /// `host`.
    #[serde(skip_serializing_if = "is_default")]
    pub pid_mode: String,
    /// `host`, `private`, `shareable` or `none`.
    #[serde(skip_serializing_if = "is_default")]
    pub ipc_mode: String,
    /// `host`.
    #[serde(skip_serializing_if = "is_default")]
    pub uts_mode: String,
    /// `host` or `private`.
    #[serde(skip_serializing_if = "is_default")]
    pub userns_mode: String,
    /// `host` or `private`.
    #[serde(skip_serializing_if = "is_default")]
    pub cgroupns_mode: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cgroup_parent: String,
    /// The runtime, which is one of [`RUNTIMES`].
    #[serde(skip_serializing_if = "is_default")]
    pub runtime: String,

    /// Bytes of /dev/shm.
    #[serde(skip_serializing_if = "is_default")]
    pub shm_size: i64,
    /// Options by path, in the form of `docker run --tmpfs`. It allows options that a tmpfs mount lacks, such as `uid`.
    #[serde(skip_serializing_if = "is_default")]
    pub tmpfs: BTreeMap<String, String>,
    /// Only `size`.
    #[serde(skip_serializing_if = "is_default")]
    pub storage_opt: BTreeMap<String, String>,
    /// The kernel's soft limit in bytes. The scheduler counts the reservation in the task's resources instead.
    #[serde(skip_serializing_if = "is_default")]
    pub memory_reservation: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub oom_kill_disable: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_shares: i64,
    /// Microseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_period: i64,
    /// Microseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_quota: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub cpuset_cpus: String,
    #[serde(skip_serializing_if = "is_default")]
    pub blkio_weight: u16,
    #[serde(skip_serializing_if = "is_default")]
    pub blkio_device_weights: Vec<WeightDevice>,
    #[serde(skip_serializing_if = "is_default")]
    pub blkio_read_bps: Vec<ThrottleDevice>,
    #[serde(skip_serializing_if = "is_default")]
    pub blkio_write_bps: Vec<ThrottleDevice>,
    #[serde(skip_serializing_if = "is_default")]
    pub blkio_read_iops: Vec<ThrottleDevice>,
    #[serde(skip_serializing_if = "is_default")]
    pub blkio_write_iops: Vec<ThrottleDevice>,
}

/// Names of the engine's one runtime.
pub const RUNTIMES: [&str; 3] = ["runc", "io.containerd.runc.v2", "skep"];

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Extras {
    /// The value for [`crate::services::task::ContainerSpec::extras`]: `None` if nothing is set.
    pub fn into_field(self) -> Option<Box<Self>> {
        (!is_default(&self)).then(|| Box::new(self))
    }

    /// The bytes of [`Self::mac_address`], if it is valid.
    pub fn mac(&self) -> Option<[u8; 6]> {
        let byte = |digits: &str| u8::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 2);
        let bytes: Vec<u8> = self.mac_address.split([':', '-']).map(byte).collect::<Option<_>>()?;
        bytes.try_into().ok()
    }
}
