//! Test setup: simulates a host that has only cgroup v2, in a mount namespace. The cgroups are real, but the test
//! machine may lack some of their controllers.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind, mount_change};

use crate::host::Host;

pub(crate) const ROOT: &str = "/sys/fs/cgroup";

/// State of the hierarchy before the test.
pub(crate) struct V2 {
    controllers: String,
    groups: Vec<PathBuf>,
    /// These tests take turns, because each ends by switching off the controllers that it has switched on.
    _turn: File,
}

impl V2 {
    /// Runs a test on such a host.
    pub(crate) fn test(work: impl AsyncFnOnce(&Host)) {
        let mut v2 = Self::enter();
        // Created here, so that its threads are in the namespace.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(async {
            let host = Host::new().await;
            v2.groups.push(Path::new(ROOT).join(host.cgroup_parent()));
            work(&host).await;
        });
    }

    /// Applies to this thread and the threads and processes that it starts.
    fn enter() -> Self {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).unwrap();
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).unwrap();
        let mounts = std::fs::read_to_string("/proc/thread-self/mounts").unwrap();
        let mut fields = mounts.lines().map(|line| Vec::from_iter(line.split(' ')));
        match fields.find(|fields| fields[2] == "cgroup2") {
            // A new mount would reset the hierarchy's options, such as `nsdelegate`, for the whole machine.
            Some(present) => mount_bind(present[1], ROOT).unwrap(),
            None => mount(c"cgroup2", ROOT, c"cgroup2", MountFlags::empty(), c"").unwrap(),
        }
        let turn = File::open(ROOT).unwrap();
        turn.lock().unwrap();
        Self { controllers: controllers(), groups: Vec::new(), _turn: turn }
    }
}

fn controllers() -> String {
    std::fs::read_to_string(Path::new(ROOT).join("cgroup.subtree_control")).unwrap()
}

impl Drop for V2 {
    fn drop(&mut self) {
        for group in &self.groups {
            let _ = std::fs::write(group.join("cgroup.kill"), "1");
            // A killed process does not leave its group at once.
            let deadline = Instant::now() + Duration::from_secs(20);
            while group.exists() && Instant::now() < deadline {
                for child in std::fs::read_dir(group).into_iter().flatten().flatten() {
                    let _ = std::fs::remove_dir(child.path());
                }
                let _ = std::fs::remove_dir(group);
                std::thread::sleep(Duration::from_millis(5));
            }
        }
        for name in controllers().split_whitespace().filter(|name| !self.controllers.contains(name)) {
            let _ = std::fs::write(Path::new(ROOT).join("cgroup.subtree_control"), format!("-{name}"));
        }
    }
}
