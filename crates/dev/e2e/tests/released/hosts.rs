//! The fixture of the upgrade tests: hosts on which one build of the skep binary can be replaced by another build.

use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use skep_e2e::load::{self, Load};
use skep_e2e::{Clients, LATER, Lab, eventually, skep_binary};

/// The two releases that call themselves 0.1.0, by their commit.
pub(crate) const NOVEMBER: &str = "a661f51";
pub(crate) const DECEMBER: &str = "f09d92d";
/// Release 0.2.0.
pub(crate) const SECOND: &str = "4dc5f3f";
/// Release 0.3.0.
pub(crate) const THIRD: &str = "1392117";
/// Release 0.4.0.
pub(crate) const FOURTH: &str = "3e07f9f";

/// Returns the path of a released program.
pub(crate) fn released(commit: &str) -> PathBuf {
    let default = || PathBuf::from(std::env::var_os("HOME").expect("a home folder")).join(".cache/skep/released");
    let folder = std::env::var_os("SKEP_RELEASED_DIR").map_or_else(default, PathBuf::from);
    let path = folder.join(format!("skep-{commit}"));
    path.canonicalize()
        .unwrap_or_else(|error| panic!("{}: {error}; see docs/contributing/adding-a-field.md", path.display()))
}

pub(crate) fn new_program() -> PathBuf {
    skep_binary().canonicalize().expect("the program under test")
}

/// Whether a manager's state has the format of this build.
pub(crate) fn is_converted(lab: &Lab, manager: usize) -> bool {
    let log = std::fs::read_to_string(lab.data_root(manager).with_file_name("daemon.log"));
    log.expect("a daemon's log").contains("state format 5 is in use")
}

/// Starts requests to port 8080 of the four hosts. It first waits until all answer reliably: a task is reported as
/// running before it listens, and before every host knows it.
pub(crate) fn load_on_all_hosts(lab: &Lab) -> Load {
    let port = |node| format!("{}:8080", lab.address(node)).parse().expect("an address");
    let ports: Vec<SocketAddr> = (1..=4).map(port).collect();
    eventually(LATER, "all hosts answer", || ports.iter().cycle().take(64).all(|port| load::get(*port).is_ok()));
    Load::start(2, Duration::from_millis(20), &ports, load::get)
}

/// The folder with a link to the program of each host.
pub(crate) struct Upgrade(tempfile::TempDir);

impl Upgrade {
    /// Starts three managers and a worker of a release. Returns `None` if the tests are run against dockerd.
    pub(crate) fn of(commit: &str) -> Option<(Self, Lab)> {
        Self::with_size(commit, 3, 1)
    }

    pub(crate) fn with_size(commit: &str, managers: u8, workers: u8) -> Option<(Self, Lab)> {
        if skep_e2e::is_dockerd() {
            return None;
        }
        let folder = tempfile::tempdir().expect("a folder");
        let start = folder.path().join("start");
        // Like a unit with `Restart=always`: the daemon starts again, from the program that is installed at that time.
        std::fs::write(&start, "#!/bin/sh\nwhile :; do \"$0-$(cat /etc/hostname)\" daemon \"$@\"; done\n")
            .expect("a script");
        std::fs::set_permissions(&start, std::fs::Permissions::from_mode(0o755)).expect("it can be run");
        for node in 1..=managers + workers {
            symlink(released(commit), folder.path().join(format!("start-node{node}"))).expect("a link");
        }
        let start = start.to_str().expect("a plain path");
        let lab = Lab::up(&["--managers", &managers.to_string(), "--workers", &workers.to_string(), "--daemon", start]);
        // Releases up to 0.3.0 refuse the updates of CLI 29.
        Some((Self(folder), lab.with(Clients::Debian12)))
    }

    /// Installs a program and restarts the daemon. The containers go on running.
    pub(crate) fn install(&self, lab: &Lab, node: usize, program: &Path) {
        let next = self.0.path().join("next");
        symlink(program, &next).expect("a link");
        std::fs::rename(next, self.0.path().join(format!("start-node{node}"))).expect("the link is replaced");
        lab.on(node, &["sh", "-c", "kill $(cat /run/skep.pid)"]).ok();
        eventually(LATER, "the new daemon answers", || {
            let running = lab.on(node, &["sh", "-c", "readlink /proc/$(cat /run/skep.pid)/exe"]).stdout;
            Path::new(running.trim()) == program && lab.docker(node, "version").code == 0
        });
    }

    /// Installs the program under test on one of the hosts of [`Self::of`], and waits until all are there again.
    pub(crate) fn upgrade(&self, lab: &Lab, node: usize) {
        self.install(lab, node, &new_program());
        eventually(LATER, "all hosts are there again", || {
            let listed = lab.docker_words(1, &["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"]).stdout;
            let count = |words: &str| listed.lines().filter(|line| line.trim() == words).count();
            (count("Ready Leader"), count("Ready Reachable"), count("Ready")) == (1, 2, 1)
        });
    }
}
