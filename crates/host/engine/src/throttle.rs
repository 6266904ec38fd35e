//! Limits for single block devices: `--device-read-bps` and its siblings. Each is one write to a cgroup file, which a
//! runtime spec cannot express on cgroup v2.

use std::os::unix::fs::{FileTypeExt, MetadataExt};

use skep_model::container::{HostConfig, ThrottleDevice};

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

/// Takes over the lists that an update has.
pub(crate) fn merge(host: &mut HostConfig, update: &HostConfig) {
    for (own, new) in [
        (&mut host.blkio_device_read_bps, &update.blkio_device_read_bps),
        (&mut host.blkio_device_write_bps, &update.blkio_device_write_bps),
        (&mut host.blkio_device_read_iops, &update.blkio_device_read_iops),
        (&mut host.blkio_device_write_iops, &update.blkio_device_write_iops),
    ] {
        if new.is_some() {
            own.clone_from(new);
        }
    }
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
    Ok(())
}

/// A rate of 0 means no limit.
fn set(cgroup: &Cgroup, path: &str, rate: u64, [file, key]: [&str; 2]) -> Result<()> {
    let node = std::fs::metadata(path).map_err(EngineError::file("stat", path))?;
    if !node.file_type().is_block_device() {
        return Err(EngineError::Invalid(format!("cannot limit {path}: it is not a block device")));
    }
    let device = format!("{}:{}", rustix::fs::major(node.rdev()), rustix::fs::minor(node.rdev()));
    let written = if cgroup.is_v2() {
        let rate = if rate == 0 { "max".to_owned() } else { rate.to_string() };
        std::fs::create_dir_all(cgroup.v2_directory())
            .and_then(|()| cgroup.write("", "io.max", &format!("{device} {key}={rate}")))
    } else {
        cgroup.write("blkio", file, &format!("{device} {rate}"))
    };
    written.map_err(EngineError::file("failed to limit", path))
}
