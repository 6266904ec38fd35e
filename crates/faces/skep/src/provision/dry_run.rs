//! Dry run of `skep takeover`, which moves a swarm from Docker to skep. It starts a temporary skep daemon, and checks
//! that this daemon accepts the services, networks and other objects to be moved.
//!
//! Because a real daemon does the checking, the dry run needs no copy of the validation rules. The temporary daemon has
//! its own namespaces, keeps its files in memory, and runs no task.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, bail};
use nix::mount::{MsFlags, mount};
use serde_json::{Value, json};
use skep_provision::docker::{Container, Whole};
use skep_provision::json::remove;
use skep_provision::raft_files::Vault;
use skep_provision::takeover::Objects;

use super::engines::{Engine, START_LIMIT, retry, shell};
use super::objects;

/// Any address will do in a namespace that leads nowhere.
const ADDRESS: &str = "198.18.0.1";

pub(super) fn run(
    init: Value,
    objects: &Objects,
    containers: &[Whole<Container>],
    vault: &Vault,
) -> anyhow::Result<Vec<String>> {
    let mut unshare = Command::new("unshare");
    unshare
        .args(["--mount", "--net", "--pid", "--mount-proc", "--kill-child"])
        .arg(std::env::current_exe()?)
        .args(["provision", "--rehearse"]);
    let mut daemon = unshare
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run unshare")?;
    let refusals = Engine::at(&format!("unix:///proc/{}/root/run/rehearsal.sock", daemon.id())).and_then(|skep| {
        retry(START_LIMIT, || if daemon.try_wait()?.is_some() { Ok(Value::Null) } else { skep.get("/_ping") })?;
        ask(&skep, init, objects, containers, vault)
    });
    daemon.kill()?;
    let log = daemon.wait_with_output()?.stderr;
    refusals.with_context(|| format!("the rehearsal has failed. {}", String::from_utf8_lossy(&log).trim()))
}

fn ask(
    skep: &Engine,
    mut init: Value,
    objects: &Objects,
    containers: &[Whole<Container>],
    vault: &Vault,
) -> anyhow::Result<Vec<String>> {
    (init["ListenAddr"], init["AdvertiseAddr"], init["Availability"]) =
        (ADDRESS.into(), ADDRESS.into(), "drain".into());
    skep.call("POST", "/swarm/init", &init)?;
    let mut stand_ins = Vault::default();
    stand_ins.secrets.extend(vault.secrets.keys().map(|id| (id.clone(), b"-".to_vec())));
    let mut refusals = objects::create(skep, objects, BTreeMap::new(), &stand_ins)?;
    for container in containers {
        let mut settings = container.host_config.json().clone();
        // These name things of the container's own host.
        for key in [
            "NetworkMode",
            "PidMode",
            "IpcMode",
            "Binds",
            "Mounts",
            "VolumesFrom",
            "Links",
            "NanoCpus",
            "CpusetCpus",
            "StorageOpt",
            "SecurityOpt",
        ] {
            remove(&mut settings, key);
        }
        let created =
            skep.call("POST", "/containers/create", &json!({ "Image": "skep/whoami", "HostConfig": settings }));
        refusals.extend(created.err().map(|error| format!("container {}: {error:#}", container.name())));
    }
    Ok(refusals)
}

/// The first process in the namespaces.
pub(super) fn become_daemon() -> anyhow::Result<ExitCode> {
    anyhow::ensure!(std::process::id() == 1, "only `skep takeover` starts a rehearsal");
    mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), Some("mode=0700"))?;
    // Without AppArmor's files, the daemon loads no profile into the host's kernel.
    let _ = nix::mount::umount2("/sys/kernel/security", nix::mount::MntFlags::MNT_DETACH);
    shell(&format!("ip link set lo up; ip address add {ADDRESS}/32 dev lo; touch /run/daemon.json"))?;
    let flags = [
        "--host=unix:///run/rehearsal.sock",
        "--data-root=/run/data",
        "--config-file=/run/daemon.json",
        "--log-level=fatal",
    ];
    bail!(Command::new(std::env::current_exe()?).arg("daemon").args(flags).exec())
}
