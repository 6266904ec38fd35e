//! Measures what an idle swarm costs its hosts, and what a host has to do when tasks start on other hosts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};

use super::lab::{Host, Lab};
use super::{Figures, Size};

/// Time after the last change in which delayed writes are done and all nodes are told.
const SETTLES: Duration = Duration::from_secs(10);
const LENGTH: Duration = Duration::from_secs(60);
const HOSTS: usize = 50;
const ELSEWHERE: usize = 200;

pub(super) fn measure(skep: &Path, size: Size, out: &mut Figures) -> anyhow::Result<()> {
    for (managers, workers, swarm) in [(1, 1, "small_swarm"), (3, 0, "three_managers")] {
        let lab = Lab::up(skep, "idle", None, managers, workers)?;
        let mut api = lab.api(0)?;
        let id = api.create(&published(4, None))?;
        api.await_running(&id, 4, |_| true)?;
        std::thread::sleep(SETTLES);
        let before = lab.hosts.iter().map(Work::of).collect::<anyhow::Result<Vec<_>>>()?;
        let begun = Instant::now();
        std::thread::sleep(LENGTH);
        for (host, before) in lab.hosts.iter().zip(before) {
            let (work, seconds) = (Work::of(host)?, begun.elapsed().as_secs_f64());
            let mut put = |what: &str, value: f64| {
                out.entry(format!("idle_{swarm}_{}_{what}", host.name)).or_default().push(value)
            };
            put("wakeups_per_s", work.switches_since(&before) / seconds);
            put("core_percent", (work.ms - before.ms) / seconds / 10.0);
            put("anonymous_mib", work.heap_kib / 1024.0);
            put("kib_written", (work.written - before.written) / 1024.0);
        }
    }
    elsewhere(skep, size.of(HOSTS), size.of(ELSEWHERE), out)
}

/// The last host runs no task of the service, so it only has to learn where the tasks are.
fn elsewhere(skep: &Path, hosts: usize, tasks: usize, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "idle", None, 1, hosts - 1)?;
    let host = lab.hosts.last().context("the lab has no hosts")?;
    std::thread::sleep(SETTLES);
    let at_rest = Work::of(host)?;
    std::thread::sleep(SETTLES);
    let before = Work::of(host)?;
    let ms_at_rest = (before.ms - at_rest.ms) / SETTLES.as_secs_f64();
    let mut api = lab.api(0)?;
    let begun = Instant::now();
    let id = api.create(&published(tasks as u64, Some(&host.name)))?;
    api.await_running(&id, tasks, |_| true)?;
    let seconds = begun.elapsed().as_secs_f64();
    std::thread::sleep(Duration::from_secs(1));
    let ms = Work::of(host)?.ms - before.ms - ms_at_rest * begun.elapsed().as_secs_f64();
    let mut put = |what: &str, value: f64| out.entry(format!("elsewhere_{what}")).or_default().push(value);
    put("s_to_200_published_replicas_on_50_hosts", seconds);
    put("ms_of_a_core_per_task", ms / tasks as f64);
    Ok(())
}

pub(super) fn published(replicas: u64, not_on: Option<&str>) -> Value {
    let constraints: Vec<String> = not_on.iter().map(|host| format!("node.hostname!={host}")).collect();
    json!({
        "Name": "web",
        "TaskTemplate": {
            "ContainerSpec": { "Image": "skep/whoami:latest" },
            "Placement": { "Constraints": constraints },
        },
        "Mode": { "Replicated": { "Replicas": replicas } },
        "EndpointSpec": { "Ports": [{ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080 }] },
    })
}

/// Work that a host's daemon and its companion processes have done since their start.
#[derive(Default)]
pub(super) struct Work {
    /// Number of context switches, by the path of the thread.
    switches: BTreeMap<PathBuf, f64>,
    pub(super) ms: f64,
    /// Their anonymous memory now.
    pub(super) heap_kib: f64,
    written: f64,
}

impl Work {
    /// Leaves out the threads that have ended.
    pub(super) fn switches_since(&self, before: &Self) -> f64 {
        self.switches.iter().map(|(thread, count)| (count - before.switches.get(thread).unwrap_or(&0.0)).max(0.0)).sum()
    }

    pub(super) fn of(host: &Host) -> anyhow::Result<Self> {
        let mut work = Self::default();
        let daemon = daemon_of(host)?;
        companions_of(&daemon)?.iter().chain([&daemon]).try_for_each(|process| work.add(process))?;
        Ok(work)
    }

    fn add(&mut self, process: &str) -> anyhow::Result<()> {
        let read = |name: &str| std::fs::read_to_string(format!("{process}/{name}"));
        for thread in std::fs::read_dir(format!("{process}/task"))?.flatten() {
            // A thread may have just ended. Its switches do not matter.
            let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            let count = number(&status, "voluntary_ctxt_switches:") + number(&status, "nonvoluntary_ctxt_switches:");
            self.switches.insert(thread.path(), count);
        }
        let stat = read("stat")?;
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
        let ticks = |at: usize| fields.get(at).and_then(|t| t.parse::<f64>().ok()).context("no such field in stat");
        // User and system time in hundredths of a second.
        self.ms += (ticks(11)? + ticks(12)?) * 10.0;
        self.heap_kib += number(&read("status")?, "RssAnon:");
        self.written += number(&read("io")?, "write_bytes:");
        Ok(())
    }
}

/// Value of the line that begins with `name`.
fn number(text: &str, name: &str) -> f64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    value.and_then(|value| value.trim().trim_end_matches(" kB").parse().ok()).unwrap_or_default()
}

/// The daemon's directory in `/proc`. Its arguments contain its host's directory.
fn daemon_of(host: &Host) -> anyhow::Result<String> {
    let folder = Path::new(&host.socket).ancestors().nth(2).context("a socket outside of a host's folder")?;
    let folder = format!("{}/", folder.display());
    for process in std::fs::read_dir("/proc")?.flatten() {
        let arguments = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        let arguments = String::from_utf8_lossy(&arguments);
        if arguments.split('\0').nth(1) == Some("daemon") && arguments.contains(&folder) {
            return Ok(process.path().display().to_string());
        }
    }
    anyhow::bail!("{} has no daemon", host.name)
}

/// The directories in `/proc` of a daemon's companion processes, which share its PID namespace.
fn companions_of(daemon: &str) -> anyhow::Result<Vec<String>> {
    let same_host = ["--ns", daemon.trim_start_matches("/proc/"), "--nslist", "pid"];
    let found = std::process::Command::new("pgrep").args(same_host).args(["-f", "^skep companion "]).output()?;
    Ok(String::from_utf8(found.stdout)?.lines().map(|pid| format!("/proc/{pid}")).collect())
}
