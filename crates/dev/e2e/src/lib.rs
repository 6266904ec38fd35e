//! End-to-end tests, which drive the real skep binary with the stock docker CLI. skep runs in a *lab*: a test cluster
//! whose hosts are made of Linux namespaces.
//!
//! The same tests run against real dockerd, to prove that they assert Docker's behaviour and not ours:
//! `SKEP_E2E_DAEMON=dockerd cargo nextest run -p skep-e2e`. Tests of features that only skep has check
//! [`Lab::is_dockerd`] and return early. Tests of the routing mesh also return early, because dockerd's mesh passes no
//! traffic on a kernel without IPVS.
//!
//! A test states what it proves in comments of the form `// conformance: works | docker run --rm | note`. From these
//! comments, `cargo xtask conformance` makes docs/contributing/conformance.md.

pub mod api;
pub mod build;
mod clients;
mod cluster;
pub mod compare;
pub mod database;
mod following;
pub mod kept;
mod leftovers;
pub mod linear;
pub mod load;
pub mod plugin;
mod registry;
pub mod service;
pub mod shell;
pub mod targets;
pub mod token;

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

pub use clients::Clients;
pub use following::Following;
pub use registry::Registry;

/// Result of a command.
#[derive(Debug)]
pub struct Ran {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
    line: String,
}

impl Ran {
    /// Returns false if the command's error says to repeat it. Any other error fails the test.
    fn has_changed(&self) -> bool {
        let again = ["update out of sequence", "The swarm does not have a leader"];
        assert!(self.code == 0 || again.iter().any(|words| self.stderr.contains(words)), "{self:?}");
        self.code == 0
    }

    pub fn new(line: String, output: Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            line,
        }
    }

    /// Returns the trimmed standard output. The command must have succeeded.
    #[track_caller]
    pub fn ok(self) -> String {
        assert!(
            self.code == 0,
            "`{}` exited {}\nstdout: {}\nstderr: {}",
            self.line,
            self.code,
            self.stdout,
            self.stderr
        );
        self.stdout.trim_end().to_owned()
    }

    /// Returns the standard error, which must contain `text`. The command must have failed.
    #[track_caller]
    pub fn fails(self, text: &str) -> String {
        assert!(self.code != 0, "`{}` succeeded: {}", self.line, self.stdout);
        assert!(self.stderr.contains(text), "`{}` said {:?}, expected {text:?} in it", self.line, self.stderr);
        self.stderr
    }

    /// Like [`Self::fails`], for the daemon's text of a 404. Debian 12's CLI, 20.10, prints its own in that place.
    #[track_caller]
    pub fn finds_nothing(self, text: &str) -> String {
        const OLD_CLI: &str = "Error: No such ";
        if self.stderr.contains(OLD_CLI) { self.fails(OLD_CLI) } else { self.fails(text) }
    }
}

/// Returns how many times longer work takes because other tests wait for the same processors, from 1 to 3.
fn crowding() -> f64 {
    let load = std::fs::read_to_string("/proc/loadavg").ok().and_then(|text| text.split(' ').next()?.parse().ok());
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    (load.unwrap_or(0.0) / processors as f64).clamp(1.0, 3.0)
}

/// Polls `done` until it is true. Panics after `limit`, with `what` in the message. The limit is for an idle
/// machine, and grows with the load.
#[track_caller]
pub fn eventually(limit: Duration, what: &str, mut done: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !done() {
        let waited = begun.elapsed();
        assert!(waited < limit || waited < limit.mul_f64(crowding()), "{what}: not within {waited:.0?}");
        // Most polls start a client, so a long wait polls less often.
        std::thread::sleep((waited / 10).clamp(Duration::from_millis(50), Duration::from_millis(200)));
    }
}

/// Ten seconds: far longer than any operation takes, far shorter than a hang.
pub const SOON: Duration = Duration::from_secs(10);
/// For waits that include the time until a dead host is noticed, on either daemon.
pub const LATER: Duration = Duration::from_secs(40);

/// The binary under test: `SKEP_BIN`, or the one built with this test.
pub fn skep_binary() -> PathBuf {
    if let Some(path) = std::env::var_os("SKEP_BIN") {
        return path.into();
    }
    let test = std::env::current_exe().expect("a test has a file");
    let beside = test.parent().and_then(Path::parent).expect("tests lie in target/<profile>/deps").join("skep");
    assert!(
        beside.exists(),
        "{} is missing: build it with `cargo build -p skep`, or name another with SKEP_BIN",
        beside.display()
    );
    beside
}

/// The client without the daemon: `SKEP_CLIENT_BIN`, or the one beside [`skep_binary`].
pub fn client_binary() -> PathBuf {
    std::env::var_os("SKEP_CLIENT_BIN").map_or_else(|| skep_binary().with_file_name("skep-remote"), Into::into)
}

/// The daemon that the hosts run, if it is not skep.
fn other_daemon() -> Option<String> {
    std::env::var("SKEP_E2E_DAEMON").ok().filter(|d| !d.is_empty())
}

/// Whether the hosts run dockerd in the place of skep.
pub fn is_dockerd() -> bool {
    other_daemon().is_some()
}

/// Returns a name that no other lab has, also if several tests share this process, as under `cargo test`.
pub fn unique_name(prefix: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("{prefix}-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// A lab for one test. It is removed when the value is dropped, also if the test fails.
pub struct Lab {
    name: String,
    skep: PathBuf,
    /// (name, address, socket path)
    hosts: Vec<(String, String, String)>,
    clients: Clients,
}

/// Returns the log of the daemon with this socket, or nothing if it has none.
fn daemon_log(socket: &Path) -> String {
    let log = socket.parent().and_then(Path::parent).map(|host| host.join("daemon.log"));
    log.and_then(|log| std::fs::read_to_string(log).ok()).unwrap_or_default()
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (name, _, socket) in &self.hosts {
                eprintln!("--- the end of {name}'s daemon log\n{}", last_lines(&daemon_log(Path::new(socket))));
            }
        }
        let links = self.hosts.first().map(|(_, address, _)| leftovers::links(address)).unwrap_or_default();
        let _ = Command::new(&self.skep).args(["lab", "down", "--name", &self.name]).output();
        let left = || leftovers::of(&self.name, &links);
        if !std::thread::panicking() {
            // The kernel removes a namespace's links some time after its end.
            eventually(SOON, &format!("the lab leaves nothing, but left {:?}", left()), || left().is_empty());
        }
    }
}

impl Lab {
    /// Starts a swarm.
    pub fn swarm(managers: u8, workers: u8) -> Self {
        Self::up(&["--managers", &managers.to_string(), "--workers", &workers.to_string()])
    }

    /// Starts hosts that are in no swarm.
    pub fn hosts(count: u8) -> Self {
        Self::up(&["--managers", "1", "--workers", &(count - 1).to_string(), "--no-swarm"])
    }

    /// Starts one host in no swarm, with the image `busybox`. `flags` are for its daemon.
    pub fn host(flags: &[&str]) -> Self {
        let lab = Self::up(&[&["--workers", "0", "--no-swarm", "--"], flags].concat());
        lab.give_busybox();
        lab
    }

    /// Drives the lab with other clients.
    #[must_use]
    pub fn with(mut self, clients: Clients) -> Self {
        self.clients = clients;
        self
    }

    /// This machine's address in the lab's network.
    pub fn machine_address(&self) -> String {
        format!("{}.254", self.address(1).rsplit_once('.').expect("an IPv4 address").0)
    }

    /// Sends a request to the first host, and returns status and body.
    pub fn api(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        match api::call(self.socket(1), method, path, body, LATER) {
            api::Answer::Given(status, answer) => (status, answer),
            other => panic!("{method} {path}: {other:?}"),
        }
    }

    /// Starts one host whose daemon uses no optional kernel feature, as on the oldest kernel that works.
    pub fn old_kernel() -> Self {
        Self::launch(&["--managers", "1", "--workers", "0", "--no-swarm"], &[("SKEP_KERNEL_WITHOUT", "all")])
    }

    /// Runs `skep lab up` with these arguments.
    pub fn up(arguments: &[&str]) -> Self {
        Self::launch(arguments, &[])
    }

    /// The same, with environment variables for the daemons.
    pub fn launch(arguments: &[&str], environment: &[(&str, &str)]) -> Self {
        Self::start(unique_name("e2e"), other_daemon(), arguments, environment)
    }

    /// Starts a second lab for the same test, whose hosts run another daemon.
    pub fn peer(daemon: &str, arguments: &[&str]) -> Self {
        Self::start(unique_name("peer"), Some(daemon.to_owned()), arguments, &[])
    }

    fn start(name: String, other: Option<String>, arguments: &[&str], environment: &[(&str, &str)]) -> Self {
        assert!(std::env::var_os("SKEP_URL").is_none(), "unset SKEP_URL: the test's commands would go to that swarm");
        let mut lab = Self { name, skep: skep_binary(), hosts: Vec::new(), clients: Clients::Newest };
        let mut words = vec!["lab", "up", "--isolated", "--name", &lab.name];
        if let Some(daemon) = &other {
            words.extend(["--daemon", daemon]);
        }
        words.extend(arguments);
        let mut command = Command::new(&lab.skep);
        let output = command.args(&words).envs(environment.iter().copied()).output().expect("skep runs");
        Ran::new(format!("skep {}", words.join(" ")), output).ok();
        let listed = lab.lab(&["ls", "--format", "json"]).ok();
        let rows: Vec<Value> = serde_json::from_str(&listed).expect("lab ls prints JSON");
        for row in rows {
            let text = |key: &str| row[key].as_str().expect("a text").to_owned();
            lab.hosts.push((
                text("name"),
                text("address"),
                text("docker_host").trim_start_matches("unix://").to_owned(),
            ));
        }
        lab
    }

    pub fn is_dockerd(&self) -> bool {
        is_dockerd()
    }

    /// Whether a test of this version of the API can run. Only a dockerd may be too old for it.
    #[track_caller]
    pub fn can_test(&self, minor: u32) -> bool {
        let is_spoken = self.speaks(minor);
        assert!(is_spoken || self.is_dockerd(), "this test needs a docker CLI with the API 1.{minor}: run ./test");
        is_spoken
    }

    /// Whether CLI and daemon both support this version of the API. Debian 12 has 1.41 for both.
    pub fn speaks(&self, minor: u32) -> bool {
        let version = self.docker_words(1, &["version", "--format", "{{.Client.APIVersion}}"]).ok();
        version.strip_prefix("1.").and_then(|v| v.parse().ok()).is_some_and(|spoken: u32| spoken >= minor)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn size(&self) -> usize {
        self.hosts.len()
    }

    /// Address of host `node`, counted from 1.
    pub fn address(&self, node: usize) -> &str {
        &self.hosts[node - 1].1
    }

    pub fn socket(&self, node: usize) -> &str {
        &self.hosts[node - 1].2
    }

    /// A host's `--data-root`, which has the same path on this machine.
    pub fn data_root(&self, node: usize) -> PathBuf {
        Path::new(self.socket(node)).ancestors().nth(2).expect("<lab>/<node>/run/docker.sock").join("data")
    }

    /// The folder with the files of a volume on a host.
    pub fn volume_data(&self, node: usize, volume: &str) -> PathBuf {
        self.data_root(node).join("volumes").join(volume).join("_data")
    }

    /// Runs `skep lab VERB --name … arguments`.
    pub fn lab(&self, words: &[&str]) -> Ran {
        let mut all = vec!["lab", words[0], "--name", &self.name];
        all.extend(&words[1..]);
        let output = Command::new(&self.skep).args(&all).stdin(Stdio::null()).output().expect("skep runs");
        Ran::new(format!("skep {}", all.join(" ")), output)
    }

    /// Runs a command on a host.
    pub fn on(&self, node: usize, command: &[&str]) -> Ran {
        let mut words = vec!["exec", self.hosts[node - 1].0.as_str(), "--"];
        words.extend(command);
        self.lab(&words)
    }

    /// Prepares a `docker` command without running it, for commands that need a terminal or go on running.
    pub fn docker_command(&self, node: usize, words: &[&str]) -> Command {
        let mut command = Command::new(self.clients.docker());
        command.arg("-H").arg(format!("unix://{}", self.socket(node))).args(words);
        command.env_remove("DOCKER_HOST").env_remove("DOCKER_CONTEXT").stdin(Stdio::null());
        command
    }

    /// Runs `docker …` on host `node`, counted from 1. The line is split at spaces.
    pub fn docker(&self, node: usize, line: &str) -> Ran {
        self.docker_words(node, &line.split_whitespace().collect::<Vec<_>>())
    }

    /// Repeats an update that the leader's own write has overtaken, as a user would. That write can come at any time.
    pub fn docker_words(&self, node: usize, words: &[&str]) -> Ran {
        const ATTEMPTS: usize = 5;
        let attempt = || {
            let output = self.docker_command(node, words).output().expect("the docker CLI is installed");
            Ran::new(format!("docker {}", words.join(" ")), output)
        };
        let mut early = std::iter::repeat_with(attempt).take(ATTEMPTS - 1);
        early.find(|ran| !ran.stderr.contains("update out of sequence")).unwrap_or_else(attempt)
    }

    /// Runs `docker …` with this standard input.
    pub fn docker_with_input(&self, node: usize, words: &[&str], input: &[u8]) -> Ran {
        use std::io::Write;
        let mut child = self
            .docker_command(node, words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the docker CLI is installed");
        child.stdin.take().expect("piped").write_all(input).expect("docker reads its input");
        Ran::new(format!("docker {}", words.join(" ")), child.wait_with_output().expect("docker ends"))
    }

    /// Gives every host the image `busybox:latest`, made from Debian's busybox-static.
    pub fn give_busybox(&self) {
        let tar = busybox_tar();
        for node in 1..=self.size() {
            self.docker_with_input(node, &["import", "--change", "CMD [\"/bin/sh\"]", "-", "busybox:latest"], &tar)
                .ok();
        }
    }

    /// Gives every host an image with busybox, a program of this machine, and the libraries that the program is linked
    /// to.
    pub fn give_program(&self, image: &str, program: &str) {
        let folder = busybox_folder();
        copy_program(folder.path(), program);
        let tar = tar_of(&folder);
        for node in 1..=self.size() {
            self.docker_with_input(node, &["import", "-", image], &tar).ok();
        }
    }

    /// Makes sure that every host has `skep/whoami:latest`. skep includes it; dockerd gets one with the same binary.
    pub fn give_whoami(&self) {
        if !self.is_dockerd() {
            return;
        }
        let folder = tempfile::tempdir().expect("a temporary folder");
        std::fs::copy(&self.skep, folder.path().join("skep")).expect("the binary is copied");
        let tar =
            Command::new("tar").arg("-C").arg(folder.path()).args(["-cf", "-", "."]).output().expect("tar runs").stdout;
        for node in 1..=self.size() {
            let entry = "ENTRYPOINT [\"/skep\", \"whoami\"]";
            self.docker_with_input(node, &["import", "--change", entry, "-", "skep/whoami:latest"], &tar).ok();
        }
    }

    /// Running tasks of a service with desired state running, as `(node, task name)`.
    pub fn running(&self, service: &str) -> Vec<(String, String)> {
        let format = "{{.Node}} {{.Name}} {{.CurrentState}}";
        let listed =
            self.docker_words(1, &["service", "ps", service, "--filter", "desired-state=running", "--format", format]);
        listed
            .stdout
            .lines()
            .filter_map(|line| {
                let mut words = line.split_whitespace();
                let row = (words.next()?.to_owned(), words.next()?.to_owned());
                (words.next() == Some("Running")).then_some(row)
            })
            .collect()
    }

    #[track_caller]
    pub fn await_running(&self, service: &str, count: usize) {
        let mut seen = String::new();
        eventually(LATER, &format!("{count} running tasks of {service}"), || {
            let running = self.running(service);
            let done = running.len() == count;
            if !done {
                let now = self.docker(1, &format!("service ps --no-trunc {service}")).stdout;
                if now != seen {
                    eprintln!("{now}");
                    seen = now;
                }
            }
            done
        });
    }

    /// Runs `curl` on this machine.
    pub fn curl(&self, url: &str) -> Ran {
        let words = ["-sS", "--noproxy", "*", "--max-time", "5", url];
        Ran::new(format!("curl {url}"), Command::new("curl").args(words).output().expect("curl is installed"))
    }
}

/// The part of a log that a failed test prints.
fn last_lines(text: &str) -> String {
    const SHOWN: usize = 30;
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(SHOWN)..].join("\n")
}

/// Tar archive of a root file system with one static busybox, and links for its applets.
pub fn busybox_tar() -> Vec<u8> {
    tar_of(&busybox_folder())
}

pub fn busybox_folder() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let bin = folder.path().join("bin");
    for name in ["bin", "etc", "tmp", "root", "var", "usr/bin"] {
        std::fs::create_dir_all(folder.path().join(name)).expect("a folder");
    }
    std::fs::copy("/bin/busybox", bin.join("busybox")).expect("busybox-static is installed");
    let applets = Command::new("/bin/busybox").arg("--list").output().expect("busybox runs");
    for applet in String::from_utf8_lossy(&applets.stdout).lines().filter(|a| *a != "busybox") {
        std::os::unix::fs::symlink("busybox", bin.join(applet)).expect("a link");
    }
    std::fs::write(
        folder.path().join("etc/passwd"),
        "root:x:0:0:root:/root:/bin/sh\nalice:x:1000:1000::/tmp:/bin/sh\n",
    )
    .expect("a file");
    std::fs::write(folder.path().join("etc/group"), "root:x:0:\nalice:x:1000:\nwheel:x:10:alice\n").expect("a file");
    folder
}

/// Copies a program of this machine into a root file system, with the libraries that it is linked to.
pub fn copy_program(root: &Path, program: &str) {
    let linked = Command::new("ldd").arg(program).output().expect("ldd is installed").stdout;
    let linked = String::from_utf8_lossy(&linked).into_owned();
    for file in linked.split_whitespace().filter(|word| word.starts_with('/')).chain([program]) {
        let inside = root.join(file.trim_start_matches('/'));
        std::fs::create_dir_all(inside.parent().expect("a folder")).expect("a folder");
        std::fs::copy(file, inside).unwrap_or_else(|error| panic!("{file}: {error}"));
    }
}

fn tar_of(folder: &tempfile::TempDir) -> Vec<u8> {
    let tar =
        Command::new("tar").arg("-C").arg(folder.path()).args(["--owner=0", "--group=0", "-cf", "-", "."]).output();
    tar.expect("tar is installed").stdout
}

/// Returns the value of a line in the answer of `skep/whoami`, such as `Hostname:`. It is empty if the line is missing.
pub fn field<'a>(answer: &'a str, name: &str) -> &'a str {
    answer.lines().find_map(|line| line.strip_prefix(name)).map(str::trim).unwrap_or_default()
}
