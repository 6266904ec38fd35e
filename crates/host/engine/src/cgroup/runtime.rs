//! Creates cgroups and sets their limits on behalf of libcontainer, the container runtime library.
//!
//! `patches/libcgroups` forwards libcontainer's calls to this module. The calls come from the supervisor's helper
//! processes, and from the process that is about to create a container's first process.

use std::io;
use std::path::Path;

use oci_spec::runtime::LinuxResources;
use skep_os::file::text_or_empty;

use super::{Cgroup, hierarchies, make_parent};
use crate::spec::HostFeatures;

/// Reads the host's hierarchies, unless this process or its parent has done so.
pub(crate) fn prepare() {
    libcgroups::GROUPS.get_or_init(|| Box::new(Host(hierarchies())));
}

struct Host(HostFeatures);

impl Host {
    fn group(&self, path: &Path) -> Cgroup {
        Cgroup::new(&self.0, &path.to_string_lossy())
    }
}

impl libcgroups::Groups for Host {
    fn is_v2(&self) -> bool {
        self.0.cgroup_v2
    }

    fn enter(&self, path: &Path) -> io::Result<()> {
        let group = self.group(path);
        for directory in group.directories.iter().filter(|directory| !directory.exists()) {
            make_parent(&self.0, &path.parent().unwrap_or(path).to_string_lossy())?;
            std::fs::create_dir_all(directory)?;
        }
        if let Some(cpuset) = group.path("cpuset", "").filter(|_| !group.v2) {
            inherit(&cpuset, "cpuset.cpus")?;
            inherit(&cpuset, "cpuset.mems")?;
        }
        // Since Linux 6.0, a thread that moves only itself does not wait for the lock of all processes.
        let members = if group.v2 { "cgroup.procs" } else { "tasks" };
        group.directories.iter().try_for_each(|directory| write(&directory.join(members), "0"))
    }

    fn limit(&self, path: &Path, resources: &LinuxResources) -> io::Result<()> {
        let group = self.group(path);
        if group.v2 {
            let mut files = resources.unified().iter().flatten();
            return files.try_for_each(|(file, value)| write(&group.v2_directory().join(file), value));
        }
        let has_plain_weight = group.path("blkio", "blkio.weight").is_some_and(|file| file.exists());
        for (file, value) in v1_limits(resources, has_plain_weight) {
            let controller = file.split('.').next().unwrap_or(file);
            let missing = || io::Error::other(format!("cannot set {file}: its cgroup controller is not mounted"));
            write(&group.path(controller, file).ok_or_else(missing)?, &value)?;
        }
        // Only the outer host may set rules there.
        if skep_os::machine::is_in_user_namespace() {
            return Ok(());
        }
        let Some(devices) = group.path("devices", "") else { return Ok(()) };
        resources.devices().iter().flatten().try_for_each(|rule| {
            write(&devices.join(if rule.allow() { "devices.allow" } else { "devices.deny" }), &rule.to_string())
        })
    }

    fn freeze(&self, path: &Path, frozen: bool) -> io::Result<()> {
        self.group(path).freeze(frozen)
    }

    fn pids(&self, path: &Path) -> Vec<i32> {
        self.group(path).pids()
    }

    fn remove(&self, path: &Path) {
        let group = self.group(path);
        group.kill_all();
        group.remove();
    }
}

/// A new group on v1 has no processors and no memory nodes, and takes no process before it has its parent's.
fn inherit(group: &Path, file: &str) -> io::Result<String> {
    let own = text_or_empty(group.join(file));
    let Some(parent) = group.parent().filter(|parent| own.trim().is_empty() && parent.join(file).exists()) else {
        return Ok(own);
    };
    let inherited = inherit(parent, file)?;
    write(&group.join(file), &inherited).map(|()| inherited)
}

/// The files and values for what `spec::limits` puts into a spec, in an order that a new group accepts.
fn v1_limits(resources: &LinuxResources, has_plain_weight: bool) -> Vec<(&'static str, String)> {
    fn text(value: Option<impl ToString>) -> Option<String> {
        value.map(|value| value.to_string())
    }
    let memory = resources.memory().unwrap_or_default();
    let cpu = resources.cpu().clone().unwrap_or_default();
    let weight = resources.block_io().as_ref().and_then(|block_io| block_io.weight());
    let most_pids = resources.pids().map(|pids| if pids.limit() > 0 { pids.limit().to_string() } else { "max".into() });
    let files = [
        ("memory.limit_in_bytes", text(memory.limit())),
        ("memory.memsw.limit_in_bytes", text(memory.swap())),
        ("memory.soft_limit_in_bytes", text(memory.reservation())),
        ("memory.swappiness", text(memory.swappiness())),
        ("cpu.shares", text(cpu.shares())),
        ("cpu.cfs_period_us", text(cpu.period())),
        ("cpu.cfs_quota_us", text(cpu.quota())),
        ("cpuset.cpus", cpu.cpus().clone()),
        ("cpuset.mems", cpu.mems().clone()),
        ("pids.max", most_pids),
        (if has_plain_weight { "blkio.weight" } else { "blkio.bfq.weight" }, text(weight)),
    ];
    files.into_iter().filter_map(|(file, value)| Some((file, value?))).collect()
}

fn write(file: &Path, value: &str) -> io::Result<()> {
    std::fs::write(file, value).map_err(|error| {
        io::Error::new(error.kind(), format!("failed to write {value} to {}: {error}", file.display()))
    })
}
