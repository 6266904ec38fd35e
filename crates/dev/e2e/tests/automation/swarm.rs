//! The fixture of the automation tests: a test cluster that deploys Compose files from `examples/automation` as the
//! stack `app`.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;
use skep_e2e::load::Load;
use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, eventually};

pub(crate) const DEPLOY: &str = "cd app; skep deploy --monitor 500ms";
/// Replaces the examples' server by one that can be slow and can fail: see `src/bin/echo-server.rs`.
pub(crate) const ECHO: (&str, &str) =
    ("image: skep/whoami", concat!("image: echo\n    command: ", env!("CARGO_BIN_EXE_echo-server")));

pub(crate) struct Swarm(Shell);

impl std::ops::Deref for Swarm {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.0
    }
}

impl Swarm {
    /// Returns `None` on dockerd.
    pub(crate) fn of(lab: Lab) -> Option<Self> {
        let shell = Shell::of(lab)?;
        shell.lab.give_busybox();
        shell.lab.give_program("echo", env!("CARGO_BIN_EXE_echo-server"));
        shell.sh("skep settings set alerts.delay=1s").ok();
        Some(Self(shell))
    }

    /// Copies an example, replaces some texts in it, and deploys it. Returns the warnings.
    #[track_caller]
    pub(crate) fn deploy(&self, example: &str, edits: &[(&str, &str)]) -> String {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../examples/automation");
        self.sh(&format!("mkdir app; cp '{folder}/{example}.yaml' app/compose.yaml")).ok();
        edits.iter().for_each(|(old, new)| self.edit(old, new));
        self.sh(&format!("{DEPLOY} 2>&1")).ok()
    }

    #[track_caller]
    pub(crate) fn edit(&self, old: &str, new: &str) {
        let text = std::fs::read_to_string(self.folder.path().join("app/compose.yaml")).expect("the file was copied");
        assert!(text.contains(old), "no {old:?} in:\n{text}");
        self.write("app/compose.yaml", &text.replace(old, new));
    }

    /// Returns a list of `GET /skep/services/NAME/automation`. It is empty while the manager cannot answer.
    pub(crate) fn list(&self, service: &str, list: &str) -> Vec<Value> {
        let (_, detail) = self.lab.api("GET", &format!("/skep/services/{service}/automation"), &Value::Null);
        detail[list].as_array().cloned().unwrap_or_default()
    }

    /// Returns the decisions that have this text, the newest first.
    pub(crate) fn decisions(&self, service: &str, text: &str) -> Vec<String> {
        let all = self.list(service, "Decisions").into_iter().map(|row| row["Decision"].to_string());
        all.filter(|decision| decision.contains(text)).collect()
    }

    #[track_caller]
    pub(crate) fn await_decision(&self, service: &str, text: &str) {
        self.soon(&format!("sleep 0.2; skep automation history {service}"), text);
    }

    /// Returns the value of a series, which is a name with its labels, in the first manager's metrics.
    pub(crate) fn metric(&self, series: &str) -> Option<u64> {
        let page = self.sh(&format!("curl -sSf --unix-socket {} http://d/metrics", self.lab.socket(1))).ok();
        page.lines().find_map(|line| line.strip_prefix(series)).map(|value| value.trim().parse().expect("an integer"))
    }

    #[track_caller]
    pub(crate) fn await_metric(&self, series: &str, value: u64) {
        eventually(LATER, &format!("{series} is {value}"), || self.metric(series) == Some(value));
    }

    pub(crate) fn proxies(&self, nodes: &[usize]) -> Vec<SocketAddr> {
        nodes.iter().map(|node| SocketAddr::new(self.lab.address(*node).parse().expect("an address"), 80)).collect()
    }

    /// Starts clients, once these nodes' proxies have the route.
    pub(crate) fn load(
        &self,
        clients: usize,
        pace_ms: u64,
        nodes: &[usize],
        request: fn(SocketAddr) -> io::Result<()>,
    ) -> Load {
        let proxies = self.proxies(nodes);
        eventually(LATER, "the route", || proxies.iter().all(|proxy| get(*proxy, "/").is_ok()));
        Load::start(clients, Duration::from_millis(pace_ms), &proxies, request)
    }

    /// Restarts the leader's daemon. Its containers and its proxy go on.
    pub(crate) fn change_leader(&self) {
        self.lab.lab(&["restart", &format!("node{}", self.lab.await_leader(1))]).ok();
        self.lab.await_leader(1);
    }
}

/// Asks a proxy for a path of `web.test`. Any status but 200 is an error.
pub(crate) fn get(proxy: SocketAddr, path: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect(proxy)?;
    stream.set_read_timeout(Some(LATER))?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: web.test\r\nConnection: close\r\n\r\n").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    if answer.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(io::Error::other(format!("{answer:.40}"))) }
}

/// Waits until this many more requests are answered.
#[track_caller]
pub(crate) fn await_answers(load: &Load, count: usize) {
    let wanted = load.so_far().0 + count;
    eventually(LATER, "answers", || load.so_far().0 >= wanted);
}
