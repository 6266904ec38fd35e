//! I/O limits for individual block devices: `--device-read-bps`, the similar flags, and `--blkio-weight-device`. Each
//! limit is written straight to a cgroup file, because a runtime spec cannot express it on cgroup v2.

use std::os::unix::fs::{FileTypeExt, MetadataExt};

use skep_model::containers::container::{HostConfig, ThrottleDevice};

use crate::cgroup::Cgroup;
use crate::error::{EngineError, Result};

/// Each limit with its file on v1 and its key in `io.max`.
fn limits(host: &HostConfig) -> impl Iterator<Item = (&ThrottleDevice, [&'static str; 2])> {
    let lists = [
        (&host.blkio_device_read_bps, ["blkio.throttle.read_bps_device", "rbps"]),
        (&host.blkio_device_write_bps, ["blkio.throttle.write_bps_device", "wbps"]),
        (&host.blkio_device_read_iops, ["blkio.throttle.read_iops_device", "riops"]),
        (&host.blkio_device_write_iops, ["blkio.throttle.write_iops_device", "wiops"]),
    ];
    lists.into_iter().flat_map(|(list, names)| list.iter().flatten().map(move |limit| (limit, names)))
}

/// Blocks. Sets the limits of `host`, and lifts those that only `before` had.
pub(crate) fn apply(cgroup: &Cgroup, before: Option<&HostConfig>, host: &HostConfig) -> Result<()> {
    for (limit, names) in limits(host) {
        set(cgroup, &limit.path, limit.rate, names)?;
    }
    for (old, names) in before.into_iter().flat_map(limits) {
        if !limits(host).any(|(new, kind)| kind == names && new.path == old.path) {
            set(cgroup, &old.path, 0, names)?;
        }
    }
    let weights = || host.blkio_weight_device.iter().flatten();
    for device in weights() {
        set_weight(cgroup, &device.path, device.weight)?;
    }
    for old in before.into_iter().flat_map(|before| before.blkio_weight_device.iter().flatten()) {
        if weights().all(|new| new.path != old.path) {
            set_weight(cgroup, &old.path, 0)?;
        }
    }
    Ok(())
}

/// Files that can take a device's weight, each with its value. BFQ's works only for a device with that scheduler. A
/// weight of 0 removes the device's own.
fn weight_files(is_v2: bool, weight: u16) -> [(&'static str, String); 2] {
    let value = |number: u32| if weight == 0 { "default".to_owned() } else { number.to_string() };
    if is_v2 {
        [("io.bfq.weight", value(weight.into())), ("io.weight", value(crate::spec::unified::io_weight(weight)))]
    } else {
        [("blkio.bfq.weight_device", value(weight.into())), ("blkio.weight_device", weight.to_string())]
    }
}

fn set_weight(cgroup: &Cgroup, path: &str, weight: u16) -> Result<()> {
    let device = device_number(path)?;
    if cgroup.is_v2() {
        let group = cgroup.v2_directory();
        std::fs::create_dir_all(group).map_err(EngineError::file("failed to create", group))?;
    }
    let write = |(file, value): &(&str, String)| cgroup.write("blkio", file, &format!("{device} {value}"));
    let [bfq, other] = weight_files(cgroup.is_v2(), weight);
    write(&bfq).or_else(|_| write(&other)).map_err(|error| {
        EngineError::Invalid(format!(
            "cannot set the weight of {path}: {error}; the device needs the scheduler bfq, or io.cost on cgroup v2"
        ))
    })
}

/// Returns `major:minor`.
fn device_number(path: &str) -> Result<String> {
    let node = std::fs::metadata(path).map_err(EngineError::file("stat", path))?;
    if !node.file_type().is_block_device() {
        return Err(EngineError::Invalid(format!("cannot limit {path}: it is not a block device")));
    }
    Ok(format!("{}:{}", rustix::fs::major(node.rdev()), rustix::fs::minor(node.rdev())))
}

/// A rate of 0 means no limit.
fn set(cgroup: &Cgroup, path: &str, rate: u64, [file, key]: [&str; 2]) -> Result<()> {
    let device = device_number(path)?;
    let written = if cgroup.is_v2() {
        let rate = if rate == 0 { "max".to_owned() } else { rate.to_string() };
        std::fs::create_dir_all(cgroup.v2_directory())
            .and_then(|()| cgroup.write("", "io.max", &format!("{device} {key}={rate}")))
    } else {
        cgroup.write("blkio", file, &format!("{device} {rate}"))
    };
    written.map_err(EngineError::file("failed to limit", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_devices_weight_has_the_scale_of_each_file() {
        let lines = |is_v2, weight| weight_files(is_v2, weight).map(|(file, value)| format!("{file} {value}"));
        assert_eq!(lines(true, 1000), ["io.bfq.weight 1000", "io.weight 10000"]);
        assert_eq!(lines(true, 0), ["io.bfq.weight default", "io.weight default"]);
        assert_eq!(lines(false, 10), ["blkio.bfq.weight_device 10", "blkio.weight_device 10"]);
    }
}
