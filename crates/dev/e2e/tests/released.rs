//! This build and released ones: it opens their data, and replaces them in a swarm host by host.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skep_e2e::api::{Answer, call};
use skep_e2e::compare::changed;
use skep_e2e::load::{self, Load};
use skep_e2e::{LATER, Lab, Ran, SOON, eventually, skep_binary};

/// Path of the data root when `released/make` made it.
const MADE_AT: &str = "/var/lib/skep-lab/released/node1/data";

fn get(socket: &str, path: &str) -> Value {
    match call(socket, "GET", &format!("/v1.47{path}"), &Value::Null, SOON) {
        Answer::Given(200, body) => body,
        other => Value::String(format!("{path}: {other:?}")),
    }
}

/// Waits until the API returns everything in `then`, by path, again. It may return other things, too.
#[track_caller]
fn await_unchanged(socket: &str, then: &BTreeMap<String, Value>, ignored: &[&str]) {
    let mut wrong = Vec::new();
    let deadline = std::time::Instant::now() + LATER;
    loop {
        let before = std::mem::take(&mut wrong);
        for (path, then) in then {
            wrong.extend(changed(then, &get(socket, path), ignored).into_iter().map(|what| format!("{path} {what}")));
        }
        if wrong.is_empty() {
            return;
        }
        assert!(std::time::Instant::now() < deadline, "read differently:\n{}", wrong.join("\n"));
        if before != wrong {
            eprintln!("not yet as it was: {} differences", wrong.len());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Starts a host after a power failure with this build.
#[test]
fn a_data_root_of_each_released_build_opens_whole() {
    let lab = Lab::hosts(1);
    if lab.is_dockerd() {
        return;
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("released");
    for release in ["a661f51"] {
        lab.lab(&["kill", "node1"]).ok();
        let data = lab.data_root(1);
        std::fs::remove_dir_all(&data).expect("the old data root goes");
        std::fs::create_dir(&data).expect("a folder");
        let archive = folder.join(format!("{release}.tar.xz"));
        let unpacked = Command::new("tar").arg("-C").arg(&data).arg("-xJf").arg(archive).status().expect("tar runs");
        assert!(unpacked.success());
        let here = data.to_str().expect("a plain path");
        for container in std::fs::read_dir(data.join("containers")).expect("containers") {
            let config = container.expect("a folder").path().join("config.json");
            let text = std::fs::read_to_string(&config).expect("a container's record");
            std::fs::write(&config, text.replace(MADE_AT, here)).expect("the same with its new place");
        }
        lab.lab(&["start", "node1"]).ok();

        let said = std::fs::read_to_string(folder.join(format!("{release}.json"))).expect("what it said");
        let said = serde_json::from_str(&said.replace(MADE_AT, here)).expect("JSON");
        // Ignore properties of the host, which are not stored.
        await_unchanged(
            lab.socket(1),
            &said,
            &["Addr", "Resources", "EngineVersion", "IPAddress", "Version", "UpdatedAt"],
        );

        assert_eq!(std::fs::read_to_string(data.join("volumes/data/_data/file")).expect("a file"), "kept\n");
        assert_eq!(lab.docker(1, "logs writer").ok(), "said");
        lab.await_running("web", 2);
        let task = lab.docker(1, "ps -q --filter label=com.docker.swarm.service.name=web").ok();
        let task = task.lines().next().expect("two tasks").to_owned();
        let read = |file: &str| lab.docker(1, &format!("exec {task} /busybox cat {file}")).ok();
        assert_eq!((read("/etc/pass"), read("/etc/settings")), ("hidden".into(), "listen node1".into()));
    }
}

/// The released program: `SKEP_RELEASED`, or the path where `./test` keeps it.
fn released_binary() -> Option<PathBuf> {
    let given = std::env::var_os("SKEP_RELEASED").filter(|path| !path.is_empty()).map(PathBuf::from);
    let kept = || Some(Path::new(&std::env::var_os("HOME")?).join(".cache/skep/released/skep-a661f51"));
    given.or_else(|| kept().filter(|path| path.exists()))
}

/// Hosts whose program can be replaced.
struct Upgrade {
    lab: Lab,
    folder: tempfile::TempDir,
}

impl Upgrade {
    fn new(old: &Path) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let start = folder.path().join("start");
        // Like a unit with `Restart=always`: the daemon starts again, from the program that is installed at that time.
        std::fs::write(&start, "#!/bin/sh\nwhile :; do \"$0-$(cat /etc/hostname)\" daemon \"$@\"; done\n")
            .expect("a script");
        std::fs::set_permissions(&start, std::fs::Permissions::from_mode(0o755)).expect("it can be run");
        for node in 1..=4 {
            symlink(old, folder.path().join(format!("start-node{node}"))).expect("a link");
        }
        let lab = Lab::up(&["--managers", "3", "--workers", "1", "--daemon", start.to_str().expect("a plain path")]);
        Self { lab, folder }
    }

    fn program(&self, node: usize) -> PathBuf {
        self.lab.on(node, &["sh", "-c", "readlink /proc/$(cat /run/skep.pid)/exe"]).stdout.trim().into()
    }

    /// Installs the new program and restarts the daemon. The containers go on running.
    fn upgrade(&self, node: usize, new: &Path) {
        let (link, next) = (self.folder.path().join(format!("start-node{node}")), self.folder.path().join("next"));
        symlink(new, &next).expect("a link");
        std::fs::rename(next, link).expect("the link is replaced");
        self.lab.on(node, &["sh", "-c", "kill $(cat /run/skep.pid)"]).ok();
        eventually(LATER, "the new daemon answers", || {
            self.program(node) == new && self.lab.docker(node, "version").code == 0
        });
    }

    /// Whether its daemon was away for more than three seconds, as on a busy machine. Then its tasks were moved.
    fn was_given_up(&self, node: usize) -> bool {
        let id = self.lab.docker(1, &format!("node inspect --format {{{{.ID}}}} node{node}")).ok();
        let said = format!("node is down node.id={id}");
        (1..=3).any(|manager| {
            let log = self.lab.data_root(manager).with_file_name("daemon.log");
            std::fs::read_to_string(log).expect("a daemon's log").contains(&said)
        })
    }
}

#[test]
fn a_released_swarm_is_upgraded_host_by_host_under_load() {
    if std::env::var("SKEP_E2E_DAEMON").is_ok_and(|daemon| !daemon.is_empty()) {
        return;
    }
    let Some(old) = released_binary() else {
        eprintln!("SKIPPED: no released build to upgrade from; name one with SKEP_RELEASED");
        return;
    };
    let new = skep_binary().canonicalize().expect("the program under test");
    let hosts = Upgrade::new(&old);
    let lab = &hosts.lab;
    lab.give_busybox();
    lab.docker_with_input(1, &["secret", "create", "password", "-"], b"hidden").ok();
    lab.docker_with_input(1, &["config", "create", "settings", "-"], b"as they were").ok();
    lab.docker(1, "network create -d overlay --attachable front").ok();
    lab.docker(1, "service create --detach --name web --replicas 4 --network front --publish 8080:80 skep/whoami").ok();
    lab.docker_words(
        1,
        &[
            "service",
            "create",
            "--detach",
            "--name",
            "db",
            "--mode",
            "global",
            "--stop-grace-period",
            "100ms",
            "--network",
            "front",
            "--secret",
            "password",
            "--config",
            "settings",
            "--mount",
            "type=volume,src=data,dst=/data",
            "--env",
            "A=1",
            "busybox",
            "sh",
            "-c",
            "cat /run/secrets/password >/data/file; exec sleep 100000",
        ],
    )
    .ok();
    lab.docker(4, "run -d --name plain --network front -v own:/own busybox sleep 100000").ok();
    lab.await_running("web", 4);
    lab.await_running("db", 4);

    let said =
        ["/services", "/secrets", "/configs", "/networks/front"].map(|path| (path.into(), get(lab.socket(1), path)));
    let said = BTreeMap::from(said);
    let containers: Vec<_> = (1..=4).map(|node| containers(lab, node)).collect();
    let ports = (1..=4).map(|node| format!("{}:8080", lab.address(node)).parse().expect("an address"));
    let load = Load::start(2, Duration::from_millis(20), &ports.collect::<Vec<SocketAddr>>(), load::get);

    // Workers come first and the leader last, as in docs/howto/upgrading.md.
    let leader = lab.await_leader(1);
    let mut tokens = Vec::new();
    let followers = (1..=3).filter(|node| *node != leader);
    for node in [4].into_iter().chain(followers).chain([leader]) {
        hosts.upgrade(node, &new);
        eventually(LATER, "all hosts are there again", || {
            let listed = lab.docker_words(1, &["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"]).stdout;
            let count = |words: &str| listed.lines().filter(|line| line.trim() == words).count();
            (count("Ready Leader"), count("Ready Reachable"), count("Ready")) == (1, 2, 1)
        });
        // Writes through old and new managers are visible on all of them, and earlier objects are unchanged.
        for through in 1..=3 {
            let name = format!("after-{node}-through-{through}");
            lab.docker_with_input(through, &["config", "create", &name, "-"], name.as_bytes()).ok();
            for reader in 1..=3 {
                eventually(SOON, "it is read", || lab.docker(reader, &format!("config inspect {name}")).code == 0);
            }
        }
        // Managers of both releases store a token, also under an old leader.
        if node != 4 {
            let host = format!("--host=unix://{}", lab.socket(node));
            let created = Command::new(&new).args(["token", "create", &format!("t{node}"), &host]).output();
            tokens.push(Ran::new("skep token create".into(), created.expect("skep runs")).ok());
        }
        // Ignore a network's containers, because each host lists its own.
        (1..=3).for_each(|reader| await_unchanged(lab.socket(reader), &said, &["Containers"]));
    }

    let (answered, lost) = load.so_far();
    // A host that leaves a661f51 connects to the ingress network in another way. This breaks connections that are open
    // through its mesh at that moment.
    assert!(lost.len() <= 4 && answered > 100, "{answered} answered, lost: {lost:?}");
    for node in 1..=4 {
        let moved = hosts.was_given_up(node);
        let kept = |all: &[String]| -> Vec<String> {
            all.iter().filter(|container| !moved || container.starts_with("/plain ")).cloned().collect()
        };
        assert_eq!(kept(&self::containers(lab, node)), kept(&containers[node - 1]), "containers of node{node} went on");
        let db = lab.docker(node, "ps -q --filter label=com.docker.swarm.service.name=db").ok();
        let read = lab.docker(node, &format!("exec {db} cat /run/secrets/password /data/file /settings")).ok();
        assert_eq!(read, "hiddenhiddenas they were");
    }
    for (node, token) in (1..=3).flat_map(|node| tokens.iter().map(move |token| (node, token))) {
        let curl = ["curl", "-s", "--unix-socket", "/run/skep/readonly.sock", "--oauth2-bearer", token];
        assert!(lab.on(node, &[&curl[..], &["http://d/skep/session"]].concat()).ok().contains("token t"));
    }
    // All objects can still be changed.
    lab.docker(leader, "service update --detach --env-add B=2 db").ok();
    lab.scale(1, "web", 6);
    lab.await_running("web", 6);
    eventually(LATER, "the update is done", || {
        let state = lab.docker(1, "service inspect db --format {{.UpdateStatus.State}}").stdout;
        state.trim() == "completed"
    });
}

/// Running containers, with their start times.
fn containers(lab: &Lab, node: usize) -> Vec<String> {
    let ids = lab.docker(node, "ps -q --no-trunc").ok();
    let inspect = ["inspect", "--format", "{{.Name}} {{.Id}} {{.State.StartedAt}} {{.RestartCount}}"];
    let words: Vec<&str> = inspect.into_iter().chain(ids.lines()).collect();
    let mut all: Vec<String> = lab.docker_words(node, &words).ok().lines().map(str::to_owned).collect();
    all.sort();
    all
}
