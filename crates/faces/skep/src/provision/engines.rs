//! Calls, starts and stops the host's engine, which is dockerd or skep. At most one of them is enabled at any moment.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use http_body_util::{BodyExt, Full};
use serde::de::DeserializeOwned;
use serde_json::Value;
use skep_client::Client;
use skep_os::file::{Durability, write_private};
use skep_provision::docker::{Info, ListedContainer, parse, parse_list};
use skep_provision::json::remove;
use tokio::runtime::Runtime;

use crate::options::{OptionFlags, Options};

pub(super) const SOCKET: &str = "unix:///run/docker.sock";
pub(super) const START_LIMIT: Duration = Duration::from_mins(3);
const CALL_LIMIT: Duration = Duration::from_mins(15);
/// Limit of a script. apt alone may wait ten minutes for its lock.
const SCRIPT_MINUTES: u32 = 20;
/// The exit code of `timeout` at its limit.
const TIMED_OUT: i32 = 124;

/// dockerd makes all of this again when it starts. Its rules would send published ports to addresses that are gone, and
/// its namespaces hold the ids of overlays.
const REMOVE_LEFTOVERS: &str = r#"set +e
umount -l /run/docker/netns/*
for link in /sys/class/net/docker0 /sys/class/net/docker_gwbridge; do ip link delete "${link##*/}"; done
for link in $(ls /sys/class/net | grep -Ex 'br-[0-9a-f]{12}'); do ip link delete $link; done
for tables in iptables ip6tables; do
    for chain in DOCKER DOCKER-INGRESS; do $tables -w -t nat -F $chain; done
    for chain in DOCKER DOCKER-FORWARD DOCKER-INGRESS DOCKER-ISOLATION-STAGE-1; do $tables -w -F $chain; done
done
nft delete table ip docker-bridges; nft delete table ip6 docker-bridges
true"#;

pub(super) struct Engine {
    pub(super) client: Client,
    pub(super) runtime: Runtime,
}

impl Engine {
    pub(super) fn of_host() -> anyhow::Result<Self> {
        Self::at(SOCKET)
    }

    pub(super) fn at(socket: &str) -> anyhow::Result<Self> {
        Ok(Self {
            client: Client::new(socket),
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
        })
    }

    pub(super) fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.call("GET", path, &Value::Null)
    }

    pub(super) fn inspect<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        Ok(parse(path, &self.get(path)?)?)
    }

    pub(super) fn list<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<Vec<T>> {
        Ok(parse_list(path, &self.get(path)?)?)
    }

    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.send(hyper::Request::builder().method(method).uri(path), body)
    }

    pub(super) fn send(&self, head: hyper::http::request::Builder, body: &Value) -> anyhow::Result<Value> {
        let body =
            Full::from(if body.is_null() { String::new() } else { body.to_string() }).map_err(|never| match never {});
        let request =
            head.header("host", "skep").header("content-type", "application/json").body(body.boxed_unsync())?;
        // Other answers may be empty, plain text or a stream. An unreadable list must not pass for an empty one.
        let path = request.uri().path().to_owned();
        let must_be_json = request.method() == hyper::Method::GET && path != "/_ping";
        self.runtime.block_on(async {
            match tokio::time::timeout(CALL_LIMIT, self.client.send(request))
                .await
                .context("the daemon did not answer")?
            {
                Err(skep_client::Error::Refused { status: hyper::StatusCode::NOT_MODIFIED, .. }) => Ok(Value::Null),
                response => match serde_json::from_slice(&response?.collect().await?.to_bytes()) {
                    Err(_) if !must_be_json => Ok(Value::Null),
                    answer => answer.with_context(|| format!("cannot parse the answer from {path}")),
                },
            }
        })
    }
}

pub(super) fn retry<T>(limit: Duration, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < limit => std::thread::sleep(Duration::from_millis(50)),
            result => return result,
        }
    }
}

pub(super) fn shell(script: &str) -> anyhow::Result<String> {
    let mut command = Command::new("timeout");
    command.args([&format!("{SCRIPT_MINUTES}m"), "sh", "-ec", script]);
    let output = command.stdin(Stdio::null()).output().context("cannot run timeout and sh")?;
    ensure!(output.status.code() != Some(TIMED_OUT), "this has not ended in {SCRIPT_MINUTES} minutes: {script:.200}");
    ensure!(output.status.success(), "{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn dockerd_runs() -> bool {
    shell("grep -qsx dockerd /proc/[0-9]*/comm").is_ok()
}

/// Whether a folder is the data root of dockerd.
fn is_dockerds(root: &Path) -> bool {
    root.join("volumes/metadata.db").exists()
}

fn configured_root() -> PathBuf {
    Options::read(OptionFlags::default()).map(|options| options.config).unwrap_or_default().data_root
}

/// skep's data root. If dockerd's `daemon.json` names one, skep gets the folder beside it.
pub(super) fn data_root() -> PathBuf {
    let root = configured_root();
    if is_dockerds(&root) { root.with_added_extension("skep") } else { root }
}

/// Gives skep a `daemon.json` of its own, if it would otherwise write into dockerd's folders.
pub(super) fn separate_configuration() -> anyhow::Result<()> {
    if is_dockerds(&configured_root())
        && let Some(file) = Options::default_file()
    {
        let mut options: Value = serde_json::from_slice(&std::fs::read(&file)?)
            .with_context(|| format!("cannot parse {}", file.display()))?;
        options["data-root"] = serde_json::to_value(data_root())?;
        ["exec-root", "pidfile"].iter().for_each(|key| remove(&mut options, key));
        std::fs::create_dir_all("/etc/skep")?;
        write_private("/etc/skep/daemon.json".as_ref(), format!("{options:#}\n").as_bytes(), Durability::Synced)?;
    }
    Ok(())
}

pub(super) fn stop_docker() -> anyhow::Result<()> {
    // With live-restore, containers outlive dockerd.
    if dockerd_runs()
        && let Ok(info) = Engine::of_host()?.get("/info")
        && parse::<Info>("/info", &info)?.live_restore_enabled
    {
        let running: Vec<ListedContainer> = Engine::of_host()?.list("/containers/json")?;
        let stop = |container: &ListedContainer| {
            Engine::of_host()?.call("POST", &format!("/containers/{}/stop", container.id), &Value::Null)
        };
        std::thread::scope(|scope| running.iter().for_each(|container| drop(scope.spawn(|| stop(container)))));
    }
    shell("systemctl disable --now docker.socket || true; systemctl disable --now docker.service; sync -f /etc")?;
    ensure!(!dockerd_runs(), "dockerd still runs, outside docker.service: stop it");
    separate_configuration()?;
    shell(REMOVE_LEFTOVERS).map(drop)
}

pub(super) fn start_docker() -> anyhow::Result<()> {
    shell(
        "systemctl enable docker.socket || true; systemctl reset-failed docker.service || true; systemctl \
         enable --now docker.service",
    )?;
    retry(START_LIMIT, || Engine::of_host()?.get("/_ping"))
        .map(drop)
        .context("dockerd does not start: see `journalctl -u docker`")
}

pub(super) fn start_skep() -> anyhow::Result<()> {
    ensure!(!dockerd_runs(), "dockerd runs, so skep was not started");
    separate_configuration()?;
    let started = shell(
        "groupadd -rf docker; systemctl enable skep.socket skep.service; timeout 300 systemctl start skep.service",
    );
    let answers = started.and_then(|_| retry(START_LIMIT, || Engine::of_host()?.get("/_ping")));
    answers.map(drop).context("skep does not start: see `journalctl -u skep`")
}

pub(super) fn stop_skep() -> anyhow::Result<()> {
    shell("systemctl disable --now skep.socket skep.service; sync -f /etc").map(drop)
}

pub(super) fn tear_down() -> anyhow::Result<()> {
    // The bridges are dockerd's then.
    if dockerd_runs() { Ok(()) } else { shell("skep teardown").map(drop) }
}
