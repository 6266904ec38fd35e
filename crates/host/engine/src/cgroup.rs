//! Operations on a container's cgroup (v1 or v2): freezing it, reading its counters, killing its remaining processes,
//! and removing it.
//!
//! [`runtime`] creates the group and sets its limits; everything after that is a read or write of a small file.

mod freezer;
mod kill;
pub(crate) mod runtime;

use std::path::{Path, PathBuf};

use skep_model::nodes::kernel::{DisabledFeatures, KernelFeature};
use skep_os::file::text_or_empty;

pub use self::freezer::Freezer;
use crate::spec::HostFeatures;
use crate::spec::support::Limit;

const ROOT: &str = "/sys/fs/cgroup";
/// Controllers that containers get. Other v1 hierarchies (`name=systemd`, `rdma`, `misc`) are left alone.
const CONTROLLERS: &[&str] = &[
    "blkio",
    "cpu",
    "cpuacct",
    "cpuset",
    "devices",
    "freezer",
    "hugetlb",
    "memory",
    "net_cls",
    "net_prio",
    "perf_event",
    "pids",
];

/// Finds the version of the host's cgroups, and where they are mounted.
pub(crate) fn hierarchies() -> HostFeatures {
    let cgroup_v2 = Path::new(ROOT).join("cgroup.controllers").exists();
    let cgroup_mounts = if cgroup_v2 { Vec::new() } else { v1_mounts(&text_or_empty("/proc/self/mountinfo")) };
    HostFeatures { cgroup_v2, cgroup_mounts, ..HostFeatures::default() }
}

/// Reads the host's cgroup features once, at start, and creates the parent of all containers' groups.
pub(crate) fn detect(parent: &str, without: &DisabledFeatures) -> HostFeatures {
    let mut features = hierarchies();
    let v2 = features.cgroup_v2;
    if let Err(error) = make_parent(&features, parent) {
        tracing::warn!(%error, parent, "could not create the parent cgroup of the containers");
    }
    // On v2, the root group has no files for limits.
    let group = Cgroup::new(&features, if v2 { parent } else { "/" });
    let has = |controller: &str, file: &str| {
        !file.is_empty() && group.path(controller, file).is_some_and(|path| path.exists())
    };
    features.cgroup_kill = v2 && has("", "cgroup.kill") && !without.contains(KernelFeature::CgroupKill);
    let limits =
        Limit::FILES.iter().filter(|(_, controller, v1, v2_file)| has(controller, if v2 { v2_file } else { v1 }));
    features.limits = limits.map(|(limit, ..)| *limit).collect();
    // On v1 the root group has BFQ's counters, but not its weights.
    features.limits.extend((!v2 && has("blkio", "blkio.bfq.io_serviced")).then_some(Limit::BfqWeight));
    features
}

/// Creates the parent of all containers' groups again if another program has removed it.
pub(crate) fn keep_parent(features: &HostFeatures, parent: &str) -> std::io::Result<()> {
    let there = Path::new(ROOT).join(parent.trim_start_matches('/')).exists();
    if there { Ok(()) } else { make_parent(features, parent) }
}

/// Creates the parent of all containers' groups, which may then have every controller. On v1 there is nothing to
/// enable.
fn make_parent(features: &HostFeatures, parent: &str) -> std::io::Result<()> {
    if !features.cgroup_v2 {
        return Ok(());
    }
    let root = Path::new(ROOT);
    let controllers = std::fs::read_to_string(root.join("cgroup.controllers"))?;
    let mut group = root.to_owned();
    for name in std::iter::once("").chain(parent.split('/').filter(|name| !name.is_empty())) {
        group.push(name);
        std::fs::create_dir_all(&group)?;
        for controller in controllers.split_whitespace() {
            // One by one, because a host may refuse a controller, such as `cpu` while other groups have real-time
            // processes.
            let _ = std::fs::write(group.join("cgroup.subtree_control"), format!("+{controller}"));
        }
    }
    Ok(())
}

/// Returns the path for a container's `--cgroup-parent`, without a slash at its end. The name of a systemd slice stands
/// for its place in the tree: `a-b.slice` is `/a.slice/a-b.slice`.
pub(crate) fn parent_path(parent: &str) -> String {
    match parent.strip_suffix(".slice").filter(|name| !name.contains('/')) {
        Some(name) => {
            let ends = name.match_indices('-').map(|(at, _)| at).chain([name.len()]);
            ends.map(|end| format!("/{}.slice", &name[..end])).collect()
        }
        None => skep_model::path::clean(&format!("/{parent}")).trim_end_matches('/').to_owned(),
    }
}

/// Parses lines like `36 35 0:30 / /sys/fs/cgroup/cpu,cpuacct rw… - cgroup cgroup rw,cpu,cpuacct`.
fn v1_mounts(mountinfo: &str) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = mountinfo
        .lines()
        .filter_map(|line| {
            let (left, right) = line.split_once(" - ")?;
            let mut right = right.split(' ');
            let point = left.split(' ').nth(4)?;
            let options = (right.next()? == "cgroup").then(|| right.nth(1)).flatten()?;
            let ours = options.split(',').any(|o| CONTROLLERS.contains(&o));
            (ours && point.starts_with(ROOT)).then(|| PathBuf::from(point))
        })
        .collect();
    found.sort();
    found.dedup();
    found
}

#[derive(Clone, Debug)]
pub(crate) struct Cgroup {
    v2: bool,
    /// True if the group has `cgroup.kill`.
    killable: bool,
    /// The group's directory in every hierarchy; only one on v2.
    directories: Vec<PathBuf>,
    /// Mount points of those hierarchies, in the same order.
    mounts: Vec<PathBuf>,
}

impl Cgroup {
    pub(crate) fn new(features: &HostFeatures, path: &str) -> Self {
        let inside = path.trim_start_matches('/');
        let mounts = if features.cgroup_v2 { vec![PathBuf::from(ROOT)] } else { features.cgroup_mounts.clone() };
        Self {
            v2: features.cgroup_v2,
            killable: features.cgroup_kill,
            directories: mounts.iter().map(|m| m.join(inside)).collect(),
            mounts,
        }
    }

    /// Creates the group in every hierarchy, and at `folder` a tree of them that is bound to `/sys/fs/cgroup` in the
    /// container. The runtime library then makes one mount instead of one per controller, each of which takes it half a
    /// millisecond.
    pub(crate) fn mount_view(&self, folder: &Path, writable: bool) -> std::io::Result<()> {
        use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind, mount_change, mount_remount};
        let plain = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        std::fs::create_dir_all(folder)?;
        mount(c"tmpfs", folder, c"tmpfs", plain, c"mode=755,size=64k")?;
        mount_change(folder, MountPropagationFlags::PRIVATE)?;
        let access = if writable { MountFlags::empty() } else { MountFlags::RDONLY };
        for (mount_point, directory) in self.mounts.iter().zip(&self.directories) {
            std::fs::create_dir_all(directory)?;
            let Some(name) = mount_point.file_name() else { continue };
            let target = folder.join(name);
            std::fs::create_dir(&target)?;
            mount_bind(directory, &target)?;
            mount_remount(&target, MountFlags::BIND | plain | access, c"")?;
        }
        mount_remount(folder, MountFlags::BIND | plain | access, c"")?;
        Ok(())
    }

    pub(crate) fn is_v2(&self) -> bool {
        self.v2
    }

    /// Directory of the group on v2; empty on v1.
    pub(crate) fn v2_directory(&self) -> &Path {
        self.directories.first().filter(|_| self.v2).map_or(Path::new(""), PathBuf::as_path)
    }

    /// Text of a controller's file; empty if there is none.
    pub(crate) fn read(&self, controller: &str, file: &str) -> String {
        self.path(controller, file).and_then(|p| std::fs::read_to_string(p).ok()).unwrap_or_default()
    }

    pub(crate) fn number(&self, controller: &str, file: &str) -> u64 {
        self.read(controller, file).trim().parse().unwrap_or(0)
    }

    /// Value of a `key value` line in a controller's file.
    pub(crate) fn field(&self, controller: &str, file: &str, key: &str) -> u64 {
        fields(&self.read(controller, file)).find(|(k, _)| *k == key).map_or(0, |(_, v)| v)
    }

    pub(crate) fn write(&self, controller: &str, file: &str, value: &str) -> std::io::Result<()> {
        let path = self.path(controller, file).ok_or_else(|| std::io::Error::from(std::io::ErrorKind::NotFound))?;
        std::fs::write(path, value)
    }

    pub(crate) fn path(&self, controller: &str, file: &str) -> Option<PathBuf> {
        if self.v2 {
            return self.directories.first().map(|d| d.join(file));
        }
        // Controllers that are mounted together have one directory: `cpu,cpuacct`.
        let of = |mount: &PathBuf| {
            let name = mount.file_name().unwrap_or_default().to_string_lossy();
            name.split(',').any(|part| part == controller)
        };
        let index = self.mounts.iter().position(of)?;
        self.directories.get(index).map(|d| d.join(file))
    }

    /// Number of processes in this group that the kernel has killed for lack of memory.
    pub(crate) fn oom_kills(&self) -> u64 {
        let file = if self.v2 { "memory.events" } else { "memory.oom_control" };
        self.field("memory", file, "oom_kill")
    }

    /// All processes of the container, including those in groups that it has created below this one.
    pub(crate) fn pids(&self) -> Vec<i32> {
        let of =
            |controller| self.path(controller, "").map(|group| members(&group, "cgroup.procs")).unwrap_or_default();
        let pids = of("pids");
        if pids.is_empty() { of("devices") } else { pids }
    }

    /// Number of processes and threads, counted here if the kernel has no pids controller.
    pub(crate) fn tasks(&self) -> u64 {
        let file = if self.v2 { "cgroup.threads" } else { "tasks" };
        let count = || self.directories.iter().map(|group| members(group, file).len()).max().unwrap_or(0);
        self.read("pids", "pids.current").trim().parse().unwrap_or_else(|_| u64::try_from(count()).unwrap_or(u64::MAX))
    }

    /// Relative path of the group below this one that a process has moved to; empty if it is in this one or elsewhere.
    /// On v2, no other process can then join this group, because only the lowest groups may have processes.
    pub(crate) fn subgroup_of(&self, pid: i32) -> String {
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        match (self.directories.first(), self.mounts.first()) {
            (Some(directory), Some(mount)) if self.v2 => {
                subgroup(&groups, directory.strip_prefix(mount).unwrap_or(directory))
            }
            _ => String::new(),
        }
    }

    /// Returns `None` on a v1 host without that controller.
    pub(crate) fn freezer(&self) -> Option<Freezer> {
        let directory = self.path("freezer", "")?;
        Some(if self.v2 { Freezer::V2(directory) } else { Freezer::V1(directory) })
    }

    /// Freezes or thaws all processes, and waits until the kernel has done so.
    pub(crate) fn freeze(&self, frozen: bool) -> std::io::Result<()> {
        let (file, value, seen) = match (self.v2, frozen) {
            (true, true) => ("cgroup.freeze", "1", "1"),
            (true, false) => ("cgroup.freeze", "0", "0"),
            (false, true) => ("freezer.state", "FROZEN", "FROZEN"),
            (false, false) => ("freezer.state", "THAWED", "THAWED"),
        };
        for _ in 0..200 {
            self.write("freezer", file, value)?;
            let now = if self.v2 {
                self.field("freezer", "cgroup.events", "frozen").to_string()
            } else {
                self.read("freezer", file).trim().to_owned()
            };
            if now == seen {
                return Ok(());
            }
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        Err(std::io::Error::other("the processes did not freeze in time"))
    }

    /// Kills all processes in the group, for a container that has lost its supervisor or shares a pid namespace.
    pub(crate) fn kill_all(&self) {
        if self.directories.iter().any(|directory| self.mounts.contains(directory)) {
            tracing::error!("refused to kill all processes of the host");
            return;
        }
        for _ in 0..100 {
            if self.killable && self.write("", "cgroup.kill", "1").is_ok() && self.pids().is_empty() {
                return;
            }
            let pids = self.pids();
            if pids.is_empty() {
                return;
            }
            for pid in pids {
                let _ = crate::sys::process::kill(pid, libc::SIGKILL);
            }
            let _ = self.freeze(false);
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
    }

    /// Removes the group, after those that the container has created below it.
    pub(crate) fn remove(&self) {
        for directory in &self.directories {
            remove_tree(directory);
        }
    }
}

/// Processes that `file` lists in this group and those below.
fn members(group: &Path, file: &str) -> Vec<i32> {
    let text = std::fs::read_to_string(group.join(file)).unwrap_or_default();
    let mut pids: Vec<i32> = text.lines().filter_map(|line| line.parse().ok()).collect();
    for entry in std::fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            pids.extend(members(&entry.path(), file));
        }
    }
    pids
}

/// Part of a process's group that is below `group`. The v2 line of `/proc/<pid>/cgroup` is
/// `0::/skep-0/<id>/init.scope`.
fn subgroup(groups: &str, group: &Path) -> String {
    let path = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    Path::new(path).strip_prefix(group).map(|below| below.to_string_lossy().into_owned()).unwrap_or_default()
}

fn remove_tree(directory: &Path) {
    let busy = |e: &std::io::Error| e.raw_os_error() == Some(libc::EBUSY);
    for attempt in 0..50 {
        match std::fs::remove_dir(directory) {
            Ok(()) => return,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return,
            Err(error) if busy(&error) && attempt == 0 => {
                for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                    if entry.file_type().is_ok_and(|t| t.is_dir()) {
                        remove_tree(&entry.path());
                    }
                }
            }
            // The last process has ended, but is still in the group.
            Err(error) if busy(&error) => std::thread::sleep(std::time::Duration::from_millis(2)),
            Err(error) => {
                tracing::debug!(%error, path = %directory.display(), "could not remove a cgroup");
                return;
            }
        }
    }
}

/// Takes the kernel's lock for moving processes between groups, before the runtime library needs it. The first holder
/// waits 3 to 15 ms for an RCU grace period; those who follow soon do not. Here the wait costs nothing, because a start
/// is still busy with other things. On v1 a start does not need the lock.
pub(crate) fn warm_up(features: &HostFeatures) {
    if features.cgroup_v2
        && let Some(own) = text_or_empty("/proc/self/cgroup").lines().find_map(|line| line.strip_prefix("0::/"))
    {
        // Moves the process to the group where it is: nothing changes.
        let _ = std::fs::write(Path::new(ROOT).join(own).join("cgroup.procs"), "0");
    }
}

/// Names of the groups below `parent`, in any hierarchy.
pub(crate) fn groups_of(features: &HostFeatures, parent: &str) -> Vec<String> {
    let mut names = std::collections::BTreeSet::new();
    for directory in Cgroup::new(features, parent).directories {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|t| t.is_dir()) {
                names.insert(entry.file_name().to_string_lossy().into_owned());
            }
        }
    }
    names.into_iter().collect()
}

/// Name of the group of the daemon's processes with a low priority, below the parent of the containers' groups.
pub(crate) const BACKGROUND: &str = "background";

/// Removes the daemon's own parent group if it is empty.
pub(crate) fn remove_parent(features: &HostFeatures, parent: &str) {
    for directory in Cgroup::new(features, parent).directories {
        let _ = std::fs::remove_dir(directory.join(BACKGROUND));
        let _ = std::fs::remove_dir(directory);
    }
}

/// Parses `key value` lines.
pub(crate) fn fields(text: &str) -> impl Iterator<Item = (&str, u64)> {
    text.lines().filter_map(|line| {
        let (key, value) = line.split_once(' ')?;
        Some((key, value.trim().parse().ok()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn v1_hierarchies_are_found_by_their_controllers() {
        let text = "30 25 0:26 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n\
                    31 25 0:27 / /sys/fs/cgroup/cpu,cpuacct rw shared:1 - cgroup cgroup rw,cpu,cpuacct\n\
                    32 25 0:28 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd\n\
                    33 25 0:29 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n";
        let mounts = v1_mounts(text);
        assert_eq!(mounts, [PathBuf::from("/sys/fs/cgroup/cpu,cpuacct"), "/sys/fs/cgroup/memory".into()]);
        let features = HostFeatures { cgroup_mounts: mounts, ..HostFeatures::default() };
        let group = Cgroup::new(&features, "/skep-0/abc");
        assert_eq!(group.path("cpuacct", "x").unwrap(), PathBuf::from("/sys/fs/cgroup/cpu,cpuacct/skep-0/abc/x"));
        assert_eq!(group.path("pids", "x"), None);
    }

    #[test]
    fn a_process_is_found_in_a_child_of_the_containers_cgroup() {
        let check = |groups: &str, expected: &str| assert_eq!(subgroup(groups, Path::new("skep-0/abc")), expected);
        check("1:name=systemd:/x\n0::/skep-0/abc/init.scope\n", "init.scope");
        check("0::/skep-0/abc\n", "");
        check("0::/\n", "");
        check("0::/skep-0/abcd/x\n", "");
    }

    /// A group on a real cgroup2 mount, removed when dropped.
    struct Group(Cgroup);

    impl Group {
        fn new(name: &str) -> Option<Self> {
            let mounts = ["/sys/fs/cgroup/unified", ROOT].map(PathBuf::from);
            let mount = mounts.into_iter().find(|mount| mount.join("cgroup.controllers").exists())?;
            let directory = mount.join(format!("skep-test-{}-{name}", std::process::id()));
            std::fs::create_dir_all(directory.join("below/deep")).unwrap();
            Some(Self(Cgroup { v2: true, killable: false, directories: vec![directory], mounts: vec![mount] }))
        }

        fn sleeper(&self, below: &str) -> std::process::Child {
            let child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
            let file = self.0.directories[0].join(below).join("cgroup.procs");
            std::fs::write(file, child.id().to_string()).unwrap();
            child
        }
    }

    impl Drop for Group {
        fn drop(&mut self) {
            self.0.kill_all();
            self.0.remove();
        }
    }

    #[test]
    fn processes_in_a_containers_child_cgroups_are_listed_and_killed() {
        for (name, killable) in [("kill", true), ("signals", false)] {
            let Some(mut group) = Group::new(name) else { return };
            group.0.killable = killable;
            let mut children = ["below", "below/deep"].map(|below| group.sleeper(below));
            let mut expected = children.each_ref().map(|child| i32::try_from(child.id()).unwrap());
            let mut seen = group.0.pids();
            seen.sort_unstable();
            expected.sort_unstable();
            assert_eq!(seen, expected);
            assert_eq!(group.0.tasks(), 2, "with and without a pids controller");
            assert_eq!(group.0.subgroup_of(i32::try_from(children[1].id()).unwrap()), "below/deep");
            let waiting =
                std::thread::spawn(move || children.each_mut().map(|child| child.wait().unwrap().to_string()));
            group.0.kill_all();
            assert_eq!(waiting.join().unwrap(), ["signal: 9 (SIGKILL)", "signal: 9 (SIGKILL)"]);
            group.0.remove();
            assert!(!group.0.directories[0].exists());
        }
    }

    #[test]
    fn the_root_cgroup_is_never_killed() {
        // A plain folder stands for the hierarchy. It lists no processes, so only the write to `cgroup.kill` shows.
        let mount = tempfile::tempdir().unwrap();
        let is_killed = |directory: PathBuf| {
            std::fs::create_dir_all(&directory).unwrap();
            let mounts = vec![mount.path().to_owned()];
            Cgroup { v2: true, killable: true, directories: vec![directory.clone()], mounts }.kill_all();
            directory.join("cgroup.kill").exists()
        };
        assert!(is_killed(mount.path().join("container")));
        assert!(!is_killed(mount.path().to_owned()));
        assert!(!is_killed(mount.path().join("")));
    }

    #[test]
    fn a_parent_is_a_slice_or_a_path_inside_the_hierarchy() {
        assert_eq!(
            ["a-b.slice", "jobs/", "../../etc", "/"].map(parent_path),
            ["/a.slice/a-b.slice", "/jobs", "/etc", ""]
        );
    }
}
