//! Tests the daemon as systemd runs it. The tests imitate systemd's socket activation, notifications, signals and
//! cgroups, so they need no systemd.

use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use skep_e2e::{LATER, Lab, SOON, eventually, skep_binary};

/// cgroup hierarchies in which systemd tracks the processes of a unit: cgroup v2, or `name=systemd` beside the v1
/// controllers.
fn hierarchies() -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    if root.join("cgroup.procs").exists() {
        return vec![root.to_owned()];
    }
    ["systemd", "unified"].map(|name| root.join(name)).into_iter().filter(|p| p.join("cgroup.procs").exists()).collect()
}

/// A unit on host 1 that replaces the lab's own daemon and uses the same data.
struct Unit<'a> {
    lab: &'a Lab,
    folder: tempfile::TempDir,
    listener: UnixListener,
    notices: UnixDatagram,
    daemon: Option<Child>,
    group: String,
}

impl Drop for Unit<'_> {
    fn drop(&mut self) {
        if let Some(mut daemon) = self.daemon.take() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
        if std::thread::panicking() {
            eprintln!("{}", std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default());
        }
        for hierarchy in hierarchies() {
            // A group with processes cannot be removed. These end with the lab.
            for pid in self.processes() {
                let _ = std::fs::write(hierarchy.join("cgroup.procs"), pid);
            }
            let _ = std::fs::remove_dir(hierarchy.join(&self.group));
        }
    }
}

impl<'a> Unit<'a> {
    fn new(lab: &'a Lab) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let listener = UnixListener::bind(folder.path().join("docker.sock")).expect("a socket");
        let notices = UnixDatagram::bind(folder.path().join("notify")).expect("a socket");
        notices.set_read_timeout(Some(LATER)).expect("a limit");
        let group = skep_e2e::unique_name("skep-e2e-unit");
        hierarchies().iter().for_each(|h| std::fs::create_dir_all(h.join(&group)).expect("a control group"));
        // Replaces systemctl, which reports the host's state.
        let systemctl = folder.path().join("systemctl");
        std::fs::write(&systemctl, format!("#!/bin/sh\ncat {}/state\n", folder.path().display())).expect("a file");
        Command::new("chmod").arg("755").arg(&systemctl).status().expect("chmod runs");
        lab.on(1, &["mkdir", "-p", "/run/systemd/system"]).ok();
        let unit = Self { lab, folder, listener, notices, daemon: None, group };
        unit.set_state("running");
        unit.configure("{}");
        unit
    }

    fn configure(&self, text: &str) {
        std::fs::write(self.folder.path().join("daemon.json"), text).expect("a file");
    }

    fn set_state(&self, state: &str) {
        std::fs::write(self.folder.path().join("state"), state).expect("a file");
    }

    /// Processes of the unit, by their pids on this machine.
    fn processes(&self) -> Vec<String> {
        let listed = hierarchies().into_iter().filter_map(|h| {
            let text = std::fs::read_to_string(h.join(&self.group).join("cgroup.procs")).ok()?;
            Some(text.lines().map(str::to_owned).collect::<Vec<_>>())
        });
        let mut all: Vec<String> = listed.flatten().collect();
        all.sort();
        all.dedup();
        all
    }

    fn start(&mut self) {
        let folder = self.folder.path().display();
        let into_group: Vec<String> =
            hierarchies().iter().map(|h| format!("echo $$ > {}/{}/cgroup.procs", h.display(), self.group)).collect();
        let script = format!(
            "{}; exec 3<&0 < /dev/null > {folder}/log 2>&1; export PATH={folder}:$PATH NOTIFY_SOCKET={folder}/notify LISTEN_PID=$$ \
             LISTEN_FDS=1 LISTEN_FDNAMES=docker.socket; exec {} daemon -H fd:// --containerd=/run/containerd/containerd.sock \
             --config-file {folder}/daemon.json --data-root {} --exec-root /run/skep --pidfile /run/skep.pid \
             --cgroup-parent /skep-lab/{}/node1",
            into_group.join("; "),
            skep_binary().display(),
            self.lab.data_root(1).display(),
            self.lab.name(),
        );
        let listener: OwnedFd = self.listener.try_clone().expect("a descriptor").into();
        let mut command = Command::new(skep_binary());
        command.args(["lab", "exec", "--name", self.lab.name(), "node1", "--", "sh", "-c", &script]);
        self.daemon = Some(command.stdin(listener).stdout(Stdio::null()).spawn().expect("skep runs"));
        self.hears("READY=1");
    }

    /// Waits for a notification, and skips others before it.
    #[track_caller]
    fn hears(&self, wanted: &str) {
        let mut buffer = [0; 4096];
        loop {
            let read = self.notices.recv(&mut buffer).unwrap_or_else(|error| panic!("no {wanted}: {error}"));
            if String::from_utf8_lossy(&buffer[..read]).lines().any(|line| line.starts_with(wanted)) {
                return;
            }
        }
    }

    fn signal(&self, signal: &str) {
        self.lab.on(1, &["sh", "-c", &format!("kill -{signal} $(cat /run/skep.pid)")]).ok();
    }

    #[track_caller]
    fn ends(&mut self) {
        let daemon = self.daemon.as_mut().expect("it was started");
        eventually(LATER, "the daemon's end", || daemon.try_wait().expect("a child").is_some());
        self.daemon = None;
    }

    fn docker(&self, words: &[&str]) -> String {
        let socket = format!("unix://{}/docker.sock", self.folder.path().display());
        let output = Command::new("docker").args(["-H", &socket]).args(words).output().expect("docker runs");
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
    }

    fn pid(&self, container: &str) -> String {
        self.docker(&["inspect", "--format", "{{.State.Pid}}", container])
    }
}

fn end_own_daemon(lab: &Lab) {
    let own = lab.on(1, &["cat", "/run/skep.pid"]).ok();
    lab.on(1, &["kill", &own]).ok();
    eventually(SOON, "the lab's daemon is gone", || lab.on(1, &["kill", "-0", &own]).code != 0);
}

#[test]
fn a_unit_starts_reloads_and_restarts_the_daemon_without_harm_to_containers() {
    let lab = Lab::hosts(1);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    lab.docker(1, "run -d --name web busybox sleep 1000").ok();
    end_own_daemon(&lab);

    // conformance: works | dockerd -H fd:// and systemd's notifications
    let mut unit = Unit::new(&lab);
    // A released daemon leaves supervisor and container in the group of the unit that started it.
    let found =
        "for p in /proc/[0-9]*; do grep -q skep-supervisor $p/comm 2> /dev/null && echo ${p#/proc/}; done; true";
    let supervisor = lab.on(1, &["sh", "-c", found]).ok();
    let inner = lab.on(1, &["sh", "-c", &format!("cat /proc/{supervisor}/task/*/children")]).ok();
    for pid in std::iter::once(supervisor.as_str()).chain(inner.split_whitespace()) {
        let into = hierarchies()
            .iter()
            .map(|h| format!("echo {pid} > {}/{}/cgroup.procs;", h.display(), unit.group))
            .collect::<String>();
        lab.on(1, &["sh", "-c", &into]).ok();
    }
    assert!(unit.processes().len() >= 2, "they are in the unit");
    unit.start();
    let web = unit.pid("web");
    assert_eq!(unit.processes().len(), 1, "only the daemon stays in the unit");

    // conformance: works | dockerd, SIGHUP
    unit.configure(r#"{"labels": ["site=a"], "debug": true, "registry-mirrors": ["http://mirror.invalid/"]}"#);
    unit.signal("HUP");
    unit.hears("RELOADING=1");
    unit.hears("READY=1");
    let shown = || unit.docker(&["info", "--format", "{{.Labels}} {{.Debug}} {{.RegistryConfig.Mirrors}}"]);
    assert_eq!(shown(), "[site=a] true [http://mirror.invalid/]");
    eventually(SOON, "the event tells it", || {
        let words = ["events", "--since", "1h", "--until", "0s", "--filter", "event=reload"];
        unit.docker(&words).contains(r#"labels=["site=a"]"#)
    });
    unit.configure("{broken");
    unit.signal("HUP");
    unit.hears("RELOADING=1");
    unit.hears("READY=1");
    assert_eq!(shown(), "[site=a] true [http://mirror.invalid/]");
    unit.configure("{}");

    // `KillMode=control-group`: every process left in the unit's group is killed.
    unit.signal("TERM");
    unit.hears("STOPPING=1");
    unit.ends();
    assert!(unit.processes().is_empty(), "nothing is left in the unit");
    unit.start();
    assert_eq!(unit.pid("web"), web);

    // The host shuts down.
    let script = "trap 'echo INT > /d/signal; exit 0' INT; trap 'echo TERM > /d/signal' TERM; touch /d/ready; while :; do sleep 0.1; done";
    let written = |policy: &str, file: &str| lab.volume_data(1, policy).join(file);
    for policy in ["always", "on-failure", "no"] {
        let volume = format!("{policy}:/d");
        let words =
            ["run", "-d", "--name", policy, "--restart", policy, "--stop-signal", "INT", "-v", &volume, "busybox"];
        unit.docker(&[&words[..], &["sh", "-c", script]].concat());
        eventually(SOON, "it listens to signals", || written(policy, "ready").exists());
    }
    unit.set_state("stopping");
    unit.signal("TERM");
    unit.hears("EXTEND_TIMEOUT_USEC=");
    unit.ends();
    for policy in ["always", "on-failure", "no"] {
        assert_eq!(std::fs::read_to_string(written(policy, "signal")).unwrap_or_default(), "INT\n", "{policy}");
    }

    // The host is up again.
    unit.set_state("running");
    unit.start();
    for policy in ["always", "on-failure"] {
        eventually(SOON, "it is back", || {
            unit.docker(&["inspect", "--format", "{{.State.Running}}", policy]) == "true"
        });
    }
    assert_eq!(unit.docker(&["inspect", "--format", "{{.State.Status}} {{.State.ExitCode}}", "no"]), "exited 0");
}

#[test]
fn a_pod_stops_in_order_with_its_host_and_comes_back() {
    let lab = Lab::swarm(1, 0);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    end_own_daemon(&lab);
    let mut unit = Unit::new(&lab);
    unit.start();
    eventually(LATER, "the swarm is back", || unit.docker(&["info", "-f", "{{.Swarm.ControlAvailable}}"]) == "true");
    let create = |name: &str, options: &[&str]| {
        let script =
            format!("trap 'echo {name} stopped >>/d/log; exit 0' TERM; echo {name} runs >>/d/starts; sleep 1d & wait");
        let command = ["service", "create", "-d", "--no-resolve-image", "--mount=src=dd,dst=/d", "--name", name];
        unit.docker(&[&command, options, &["busybox", "sh", "-c", &script]].concat());
    };
    create("side", &["--replicas=0"]);
    // Its exit code is 0, which this condition would not restart.
    create(
        "main",
        &[
            "--restart-condition=on-failure",
            "--restart-delay=100ms",
            "--label=skep.sidecars=side",
            "--label=skep.hook.pre-stop=echo hook >>/d/log",
        ],
    );
    let read = |file: &str| std::fs::read_to_string(lab.volume_data(1, "dd").join(file)).unwrap_or_default();
    eventually(LATER, "both listen to signals", || read("starts").lines().count() == 2);

    unit.set_state("stopping");
    unit.signal("TERM");
    unit.ends();
    assert_eq!(read("log"), "hook\nmain stopped\nside stopped\n");

    unit.set_state("running");
    unit.start();
    eventually(LATER, "both are back", || read("starts").lines().count() == 4);
}
