//! The devices and IP addresses that a host reports. The scheduler uses them to place a task that asks for a certain
//! device or address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::containers::container::DeviceRequest;
use crate::path::clean;

/// Limit of the paths that a host reports, and of its addresses.
pub const MAX_REPORTED: usize = 1024;

/// Drivers of GPUs, with the kind of their CDI devices.
pub const GPUS: [(&str, &str); 2] = [("nvidia", "nvidia.com/gpu"), ("amd", "amd.com/gpu")];

/// Entries of /dev that every host has, or that come and go with its ordinary work. Digits may follow each.
const UNREPORTED: [&str; 17] = [
    "block",
    "char",
    "cpu",
    "dm-",
    "fd",
    "hugepages",
    "loop",
    "mqueue",
    "pts",
    "shm",
    "stderr",
    "stdin",
    "stdout",
    "tty",
    "vcs",
    "vcsa",
    "vcsu",
];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inventory {
    /// Paths of devices in /dev, and of links to them.
    pub devices: BTreeSet<String>,
    /// Names of CDI devices, such as `nvidia.com/gpu=0`.
    pub cdi_devices: BTreeSet<String>,
    pub addresses: BTreeSet<IpAddr>,
}

/// Whether hosts report a device with this clean path.
pub fn is_reported(path: &str) -> bool {
    let Some(first) = path.strip_prefix("/dev/").and_then(|rest| rest.split('/').next()) else { return false };
    !first.starts_with('.') && !UNREPORTED.contains(&first.trim_end_matches(|letter: char| letter.is_ascii_digit()))
}

impl Inventory {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the host has this device, or devices in this folder. A path that no host reports is left to the engine.
    pub fn has_device(&self, path: &str) -> bool {
        let path = clean(path);
        let folder = format!("{path}/");
        let has_folder = self.devices.range(folder.clone()..).next().is_some_and(|next| next.starts_with(&folder));
        !is_reported(&path) || has_folder || self.devices.contains(&path)
    }

    /// Whether the host has the GPUs or CDI devices of a request. They are not counted as used: tasks share them, as
    /// containers do.
    pub fn satisfies(&self, request: &DeviceRequest) -> bool {
        if request.driver == "cdi" {
            return request.device_ids.iter().all(|name| self.cdi_devices.contains(name));
        }
        let is_any_gpu = request.driver.is_empty() && request.capabilities.iter().flatten().any(|word| word == "gpu");
        let mut kinds = GPUS.iter().filter(|(driver, _)| is_any_gpu || *driver == request.driver);
        // The engine takes the first kind that the host has.
        let is_here = |kind: &str| self.cdi_devices.iter().any(|name| name.split('=').next() == Some(kind));
        let Some((_, kind)) = kinds.find(|(_, kind)| is_here(kind)) else { return false };
        let has = |name: &str| self.cdi_devices.contains(&format!("{kind}={name}"));
        match request.count {
            _ if !request.device_ids.is_empty() => request.device_ids.iter().all(|id| has(id)),
            ..0 => has("all"),
            count => (0..count).all(|index| has(&index.to_string())),
        }
    }

    pub fn has_address(&self, address: IpAddr) -> bool {
        address.is_loopback() || address.is_unspecified() || self.addresses.contains(&address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_has_a_device_by_its_path_or_its_folder() {
        let devices = ["/dev/dri/card0", "/dev/ttyUSB0", "/dev/drip"].map(String::from).into();
        let host = Inventory { devices, ..Inventory::default() };
        for path in ["/dev/dri", "/dev/dri/", "/dev/dri/card0", "/dev/ttyUSB0", "/dev/tty1", "/dev/loop7", "/srv/pipe"]
        {
            assert!(host.has_device(path), "{path}");
        }
        for path in ["/dev/dr", "/dev/dri/card1", "/dev/ttyUSB1", "/dev/ttyS0"] {
            assert!(!host.has_device(path), "{path}");
        }
    }

    #[test]
    fn a_host_satisfies_a_request_for_gpus_that_it_has() {
        let cdi_devices = ["nvidia.com/gpu=0", "nvidia.com/gpu=1", "nvidia.com/gpu=all"].map(String::from).into();
        let host = Inventory { cdi_devices, ..Inventory::default() };
        let request = |driver: &str, count, ids: &[&str]| DeviceRequest {
            driver: driver.into(),
            count,
            device_ids: ids.iter().map(|id| (*id).to_owned()).collect(),
            capabilities: vec![vec!["gpu".into()]],
            ..DeviceRequest::default()
        };
        let met = [request("", -1, &[]), request("nvidia", 2, &[]), request("cdi", 0, &["nvidia.com/gpu=1"])];
        assert!(met.iter().all(|request| host.satisfies(request) && !Inventory::default().satisfies(request)));
        let unmet = [request("amd", 1, &[]), request("", i64::MAX, &[]), request("", 0, &["2"])];
        assert!(!unmet.iter().any(|request| host.satisfies(request)));
    }
}
