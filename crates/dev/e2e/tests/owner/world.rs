//! The test cluster of the randomized data-loss test: a manager, two workers and a laptop, or the manager alone. This
//! module runs a simulated user's commands there, and keeps a transcript of the commands.

use std::cell::RefCell;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde_json::Value;
use skep_e2e::shell::Shell;
use skep_e2e::{Lab, busybox_tar, compare, skep_binary};

use crate::owner::judge::{self, Keeper, Rule, Verdict};
use crate::owner::witness::{LAPTOP, Witness};

pub(crate) const MANAGER: usize = 1;
pub(crate) const NODES: [usize; 3] = [MANAGER, 2, 3];
/// Limit of a command, and of a wait.
const PATIENCE: Duration = Duration::from_secs(90);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Errors that ask to run the command again.
const OVERTAKEN: [&str; 2] = ["update out of sequence", "has changed since this plan was made"];
const DESCRIBE_SWARM: &str =
    "skep volume ls; skep backup status || true; docker service ls -q | xargs -rn1 skep explain";

/// Starts a host's daemon. The hosts share this machine's files, so each first gets its own `$SRV` and witness.
const BOOT: &str = r#"#!/bin/sh -e
all=$(dirname "$0"); own=$all/$(cat /etc/hostname)
mkdir -p /run/witness "$all/srv" "$own/srv"
if [ ! -e /run/witness/socket ]; then mount --bind "$own/witness" /run/witness; mount --bind "$own/srv" "$all/srv"; fi
exec "$(readlink "$all/skep")" daemon "$@"
"#;

/// The application takes a moment to stop, so a successor that does not wait for it overlaps with it.
const IMAGES: &str = r#"tar -rf image.tar -C "$(dirname "$KEEPER")" ledger-keeper
    command='CMD ["/bin/sh", "-c", "trap \"sleep 0.2; exit\" TERM; /ledger-keeper & wait"]'
    docker import -c "$command" image.tar keeper:plain
    docker import -c "$command" -c 'VOLUME /data' image.tar keeper:volume
    for tag in plain volume; do docker tag keeper:$tag rebuilt:$tag; done"#;

const SET_UP: &str = r#"mkdir bin shop
    ln -s "$SKEP" bin/skep
    printf '[user]\nname = Owner\nemail = owner@example.com\n' >.gitconfig
    docker swarm init --advertise-addr $NODE1"#;

const OTHER_CLIENTS: &str = r#"ln -s "${SKEP_COMPOSE_ORACLE:?run ./test}" bin/docker-compose
    ln -s "${SKEP_KUBE_TOOLS:?run ./test}/bin/kubectl" bin/kubectl"#;

const OTHER_HOSTS: &str = r#"token=$(docker swarm join-token -q worker)
    for host in $HOST2 $HOST3; do docker -H $host swarm join --token $token $NODE1; done
    docker save -o image.tar keeper:plain keeper:volume rebuilt:plain rebuilt:volume
    for host in $HOST2 $HOST3 $LAPTOP; do docker -H $host load -i image.tar; done"#;

pub(crate) struct Outcome {
    pub(crate) code: i32,
    /// Standard output and standard error.
    pub(crate) output: String,
}

pub(crate) struct World {
    pub(crate) shell: Shell,
    /// The folder in which commands run, below the shell's.
    pub(crate) folder: String,
    witness: Arc<Mutex<Witness>>,
    transcript: RefCell<Vec<String>>,
    /// Output of the last command, if the transcript does not have it.
    last_output: RefCell<String>,
    /// Number of tasks that the story has made exit.
    pub(crate) crashes: usize,
    hosts: tempfile::TempDir,
}

impl World {
    /// Starts all four hosts. Returns `None` on dockerd.
    pub(crate) fn new() -> Option<Self> {
        let mut world = Self::start(LAPTOP)?;
        world.shell.export("LAPTOP", &format!("unix://{}", world.shell.lab.socket(LAPTOP)));
        world.shell.sh(OTHER_CLIENTS).ok();
        world.shell.sh(OTHER_HOSTS).ok();
        Some(world)
    }

    /// Starts only the manager, and needs neither Compose nor kubectl. Returns `None` on dockerd.
    pub(crate) fn with_one_host() -> Option<Self> {
        Self::start(MANAGER)
    }

    /// Starts the hosts up to `last_host`, with a swarm and the images on the first.
    fn start(last_host: usize) -> Option<Self> {
        if skep_e2e::is_dockerd() {
            return None;
        }
        let hosts = tempfile::tempdir().expect("a folder");
        let listen = |host| {
            let folder = hosts.path().join(format!("node{host}/witness"));
            std::fs::create_dir_all(&folder).expect("a folder");
            UnixListener::bind(folder.join("socket")).expect("a socket")
        };
        let witness = Witness::start((1..=last_host).map(listen).collect());
        let boot = hosts.path().join("boot");
        std::fs::write(&boot, BOOT).expect("a script");
        std::fs::set_permissions(&boot, std::fs::Permissions::from_mode(0o755)).expect("it can be run");
        std::os::unix::fs::symlink(skep_binary(), hosts.path().join("skep")).expect("a link");
        let workers = (last_host - 1).to_string();
        let mut shell =
            Shell::of(Lab::up(&["--workers", &workers, "--no-swarm", "--daemon", &boot.to_string_lossy()]))?;
        let home = shell.folder.path().display().to_string();
        shell.export("HOME", &home);
        shell.export("PATH", &format!("{home}/bin:{}", std::env::var("PATH").expect("a PATH")));
        shell.export("KUBECONFIG", &format!("{home}/kubeconfig"));
        shell.export("NO_PROXY", "*");
        shell.export("SRV", &hosts.path().join("srv").to_string_lossy());
        shell.export("WITNESS", "--mount type=bind,src=/run/witness,dst=/run/witness,ro");
        shell.export("KEEPER", env!("CARGO_BIN_EXE_ledger-keeper"));
        std::fs::write(shell.folder.path().join("image.tar"), busybox_tar()).expect("a file");
        shell.sh(SET_UP).ok();
        shell.sh(IMAGES).ok();
        let (transcript, last_output) = Default::default();
        Some(Self { shell, folder: "shop".to_owned(), witness, transcript, last_output, crashes: 0, hosts })
    }

    pub(crate) fn srv(&self) -> String {
        self.hosts.path().join("srv").display().to_string()
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.shell.folder.path().join(&self.folder).join(file)
    }

    pub(crate) fn witness(&self) -> MutexGuard<'_, Witness> {
        self.witness.lock().expect("no panic holds it")
    }

    /// Returns the running tasks of a service, oldest first.
    pub(crate) fn tasks(&self, service: &str) -> Vec<Keeper> {
        self.witness().keepers().into_iter().filter(|keeper| keeper.is_task && keeper.service == service).collect()
    }

    pub(crate) fn note(&self, line: String) {
        if std::env::var_os("SKEP_OWNER_VERBOSE").is_some() {
            eprintln!("{line}");
        }
        self.transcript.borrow_mut().push(line);
    }

    pub(crate) fn transcript(&self) -> String {
        format!("{}\n{}", self.transcript.borrow().join("\n"), as_comment(&self.last_output.borrow()))
    }

    /// Runs a command that changes nothing, and leaves it out of the transcript.
    pub(crate) fn ask(&self, command: &str) -> Outcome {
        let script = format!("cd {}; timeout {} sh -ec \"$COMMAND\" 2>&1", self.folder, PATIENCE.as_secs());
        let ended = self.shell.script(&script).env("COMMAND", command).output().expect("sh runs");
        Outcome { code: ended.status.code().unwrap_or(-1), output: String::from_utf8_lossy(&ended.stdout).into_owned() }
    }

    /// Runs a command, which may fail. It is repeated if the leader wrote between its read and its write.
    pub(crate) fn attempt(&self, command: &str) -> Verdict<Outcome> {
        self.note(command.to_owned());
        let outcome = self.find(Rule::Consent, "the command gets its turn", || {
            let outcome = self.ask(command);
            self.last_output.replace(outcome.output.clone());
            let is_overtaken = OVERTAKEN.iter().any(|text| outcome.output.contains(text));
            (!is_overtaken).then_some(outcome)
        })?;
        if outcome.code != 0 {
            self.note(as_comment(&format!("{}exit {}", self.last_output.take(), outcome.code)));
        }
        // An unchanged deploy rightly reports the story's own crash loop. That is no refusal.
        let reports_crashes =
            ["Nothing has changed, but", "failed recently"].iter().all(|text| outcome.output.contains(text));
        Ok(if self.crashes >= 2 && reports_crashes { Outcome { code: 0, ..outcome } } else { outcome })
    }

    /// Runs a command that puts nothing at risk, and returns its output.
    pub(crate) fn run(&self, command: &str) -> Verdict<String> {
        let Outcome { code, output } = self.attempt(command)?;
        Rule::Consent.demands(code == 0, format!("`{command}` puts nothing at risk, but exited {code}"))?;
        Ok(output)
    }

    /// Runs a command that skep may refuse. Returns the refusal, which must have one of these texts.
    pub(crate) fn risk(&self, names: &[String], command: &str) -> Verdict<Option<String>> {
        let before = self.state();
        let outcome = self.attempt(command)?;
        if outcome.code == 0 {
            return Ok(None);
        }
        let is_refusal = outcome.code == 1 || !command.starts_with("skep ");
        Rule::Consent.demands(is_refusal, format!("`{command}` neither worked nor was refused"))?;
        judge::refusal(&outcome.output, names, &before, &self.state())?;
        Ok(Some(outcome.output))
    }

    /// Writes a file, unless it has this text.
    pub(crate) fn write(&self, file: &str, text: &str) -> Verdict {
        if !std::fs::read_to_string(self.path(file)).is_ok_and(|present| present == text) {
            self.run(&format!("cat >{file} <<'END'\n{text}END"))?;
        }
        Ok(())
    }

    /// Waits until `look` finds something. A fault at any container's start ends the wait.
    pub(crate) fn find<T>(&self, rule: Rule, what: &str, mut look: impl FnMut() -> Option<T>) -> Verdict<T> {
        let deadline = Instant::now() + PATIENCE;
        let mut pause = FIRST_PAUSE;
        loop {
            let found = look();
            if let Some(fault) = self.witness().fault.clone() {
                return Err(fault);
            }
            if let Some(found) = found {
                return Ok(found);
            }
            if Instant::now() > deadline {
                let state = self.ask(DESCRIBE_SWARM).output;
                rule.demands(false, format!("not within {PATIENCE:?}: {what}\n{}", as_comment(&state)))?;
            }
            std::thread::sleep(pause);
            pause = LONGEST_PAUSE.min(pause * 5 / 4);
        }
    }

    pub(crate) fn until(&self, rule: Rule, what: &str, mut is_done: impl FnMut() -> bool) -> Verdict {
        self.find(rule, what, || is_done().then_some(()))
    }

    /// Returns a list of the Docker API.
    pub(crate) fn list(&self, host: usize, path: &str) -> Vec<Value> {
        compare::get(self.shell.lab.socket(host), path).as_array().cloned().unwrap_or_default()
    }

    /// Whether this many containers run, and the swarm is about to replace none.
    pub(crate) fn runs_exactly(&self, wanted: usize) -> bool {
        if self.witness().keepers().len() != wanted {
            return false;
        }
        let mut tasks = self.list(MANAGER, "/tasks");
        tasks.retain(|task| task["DesiredState"] == "running" || task["DesiredState"] == "ready");
        tasks.len() == wanted && tasks.iter().all(|task| task["Status"]["State"] == "running")
    }

    /// Returns the rows of `skep volume ls`.
    pub(crate) fn volumes(&self) -> Vec<Value> {
        self.rows("skep volume ls")
    }

    pub(crate) fn protection(&self) -> Vec<Value> {
        self.rows("skep backup status")
    }

    fn rows(&self, command: &str) -> Vec<Value> {
        let listed = self.ask(&format!("{command} --format json")).output;
        listed.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Describes all that a refused command must leave as it is.
    pub(crate) fn state(&self) -> Vec<String> {
        let mut state = Vec::from_iter(self.list(MANAGER, "/services").iter().map(|it| it["Spec"].to_string()));
        state.extend(self.volumes().iter().map(|volume| format!("volume {} on {}", volume["Name"], volume["Home"])));
        let tasks = self.witness().keepers().into_iter().filter(|keeper| keeper.is_task);
        state.extend(tasks.map(|task| format!("container {}, {task}", task.number)));
        state
    }
}

fn as_comment(output: &str) -> String {
    Vec::from_iter(output.lines().map(|line| format!("    # {line}"))).join("\n")
}
