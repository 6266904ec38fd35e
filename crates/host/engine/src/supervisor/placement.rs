//! Moves the supervisor, which is the parent process of all containers, out of the daemon's cgroup. A service manager
//! stops the daemon by killing every process in that cgroup.
//!
//! systemd tracks a unit's processes in the cgroup v2 tree and, on hosts with v1 controllers, in the hierarchy
//! `name=systemd`. The container runtime does not touch `name=systemd`, so in that hierarchy containers inherit the
//! supervisor's cgroup.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use skep_os::file::text_or_empty;

/// Name of the group, below the parent of the containers' groups.
pub(crate) const NAME: &str = "supervisor";

/// Cgroup of a process in a hierarchy that service managers use.
#[derive(Debug, PartialEq, Eq)]
struct Group {
    /// Mount point of the hierarchy.
    mount: PathBuf,
    /// Path of the group below the mount point, without a leading slash.
    path: PathBuf,
}

/// Moves the supervisor, and the processes that it has started in the same group, below `parent`. This includes a
/// supervisor that an earlier daemon has started.
pub fn leave_daemon_cgroup(supervisor: i32, parent: &str) {
    let groups = text_or_empty(format!("/proc/{supervisor}/cgroup"));
    let mounts = text_or_empty("/proc/self/mountinfo");
    for group in groups_to_leave(&groups, &mounts, parent) {
        let target = group.mount.join(parent.trim_start_matches('/')).join(NAME);
        match move_all(supervisor, &group.mount.join(&group.path), &target) {
            Ok(moved) => {
                tracing::debug!(moved, to = %target.display(), "moved the supervisor out of the daemon's cgroup")
            }
            Err(error) => tracing::warn!(
                %error, from = %group.path.display(), to = %target.display(),
                "could not move the supervisor out of the daemon's cgroup: stopping that cgroup would kill all containers"
            ),
        }
    }
}

/// Removes the supervisor's groups after it has ended.
pub(crate) fn remove(parent: &str) {
    let mounts = text_or_empty("/proc/self/mountinfo");
    for (mount, _, _) in hierarchies(&mounts) {
        let group = mount.join(parent.trim_start_matches('/'));
        // The last process may have ended, but still be in the group.
        for _ in 0..50 {
            match std::fs::remove_dir(group.join(NAME)) {
                Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy => {
                    std::thread::sleep(std::time::Duration::from_millis(2));
                }
                _ => break,
            }
        }
        let _ = std::fs::remove_dir(group);
    }
}

/// Groups of a process (`/proc/<pid>/cgroup`) that a service manager might stop. The root of a hierarchy and groups
/// below `parent` are not among them.
fn groups_to_leave(groups: &str, mountinfo: &str, parent: &str) -> Vec<Group> {
    let group_in = |(mount, root, name): (PathBuf, PathBuf, &str)| {
        let path = groups.lines().find_map(|line| {
            let (_, rest) = line.split_once(':')?;
            let (controllers, path) = rest.split_once(':')?;
            (controllers == name).then_some(path)
        })?;
        let (path, parent) = (Path::new(path), Path::new(parent));
        if path == Path::new("/") || path.starts_with(parent) {
            return None;
        }
        Some(Group { mount, path: path.strip_prefix(root).ok()?.to_owned() })
    };
    hierarchies(mountinfo).into_iter().filter_map(group_in).collect()
}

/// Hierarchies that service managers use: mount point, the group that is visible there, and name in
/// `/proc/<pid>/cgroup` (`name=systemd`, or empty for v2).
fn hierarchies(mountinfo: &str) -> Vec<(PathBuf, PathBuf, &str)> {
    let mut found: Vec<(PathBuf, PathBuf, &str)> = Vec::new();
    for line in mountinfo.lines() {
        let Some((left, right)) = line.split_once(" - ") else { continue };
        let mut left = left.split(' ').skip(3);
        let (Some(root), Some(mount)) = (left.next(), left.next()) else { continue };
        let mut right = right.split(' ');
        let name = match right.next() {
            Some("cgroup2") => Some(""),
            Some("cgroup") => right.nth(1).and_then(|options| options.split(',').find(|o| o.starts_with("name="))),
            _ => None,
        };
        if let Some(name) = name
            && !found.iter().any(|(_, _, known)| *known == name)
        {
            found.push((mount.into(), root.into(), name));
        }
    }
    found
}

/// Moves the processes and returns their number. The supervisor goes first, so that everything it starts from now on is
/// in the new group.
fn move_all(supervisor: i32, from: &Path, to: &Path) -> std::io::Result<usize> {
    std::fs::create_dir_all(to)?;
    let target = to.join("cgroup.procs");
    std::fs::write(&target, supervisor.to_string())?;
    let members = std::fs::read_to_string(from.join("cgroup.procs")).unwrap_or_default();
    let members: Vec<i32> = members.lines().filter_map(|line| line.parse().ok()).collect();
    let descendants = descendants(supervisor, &members, parent_of);
    // A process that has ended meanwhile does not matter.
    Ok(1 + descendants.into_iter().filter(|pid| std::fs::write(&target, pid.to_string()).is_ok()).count())
}

/// Members that descend from the supervisor.
fn descendants(supervisor: i32, members: &[i32], parent_of: impl Fn(i32) -> Option<i32>) -> BTreeSet<i32> {
    let descends = |pid: &i32| {
        let ancestors = std::iter::successors(parent_of(*pid), |pid| parent_of(*pid));
        ancestors.take_while(|pid| *pid > 1).any(|pid| pid == supervisor)
    };
    members.iter().copied().filter(descends).collect()
}

fn parent_of(pid: i32) -> Option<i32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name is in parentheses and may contain anything.
    stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
    const HYBRID: &str = "33 32 0:30 / /sys/fs/cgroup/unified rw shared:1 - cgroup2 cgroup2 rw\n\
                          34 32 0:31 / /sys/fs/cgroup/systemd rw shared:2 - cgroup cgroup rw,xattr,name=systemd\n\
                          35 32 0:32 / /sys/fs/cgroup/memory rw shared:3 - cgroup cgroup rw,memory\n";

    fn leaves(groups: &str, mountinfo: &str) -> Vec<(String, String)> {
        let text = |path: &Path| path.to_string_lossy().into_owned();
        groups_to_leave(groups, mountinfo, "/skep-1").iter().map(|g| (text(&g.mount), text(&g.path))).collect()
    }

    #[test]
    fn the_supervisor_leaves_the_units_cgroup_on_v2() {
        let unit = ("/sys/fs/cgroup".to_owned(), "system.slice/docker.service".to_owned());
        assert_eq!(leaves("0::/system.slice/docker.service\n", V2), [unit]);
        assert!(leaves("0::/skep-1/supervisor\n", V2).is_empty());
        assert!(leaves("0::/\n", V2).is_empty());
    }

    #[test]
    fn on_v1_the_supervisor_leaves_only_systemds_hierarchy() {
        let groups = "4:memory:/system.slice/docker.service\n9:name=systemd:/system.slice/docker.service\n\
                      0::/system.slice/docker.service\n";
        let unit = |mount: &str| (format!("/sys/fs/cgroup/{mount}"), "system.slice/docker.service".to_owned());
        assert_eq!(leaves(groups, HYBRID), [unit("unified"), unit("systemd")]);
    }

    #[test]
    fn in_a_container_paths_start_at_its_own_cgroup() {
        let mounts = "34 32 0:31 /docker/abc /sys/fs/cgroup/systemd ro - cgroup cgroup rw,xattr,name=systemd\n";
        let inner = ("/sys/fs/cgroup/systemd".to_owned(), "init".to_owned());
        assert_eq!(leaves("9:name=systemd:/docker/abc/init\n", mounts), [inner]);
    }

    #[test]
    fn containers_and_helpers_move_with_the_supervisor_but_not_the_daemon() {
        // 10 is the supervisor, 20 the daemon that started it, 30 a container with the children 31 and 32.
        let parent = |pid| match pid {
            10 | 20 => Some(1),
            30 => Some(10),
            31 => Some(30),
            32 => Some(31),
            21 => Some(20),
            _ => None,
        };
        assert_eq!(descendants(10, &[10, 20, 21, 30, 32], parent), BTreeSet::from([30, 32]));
    }
}
