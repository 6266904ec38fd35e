//! Compares the time of `skep deploy` with that of `docker compose up --wait` on dockerd. Both commands deploy the same
//! Compose file on one host, and are timed from start to end.
//!
//! skep normally watches new tasks for a while before it reports success. Compose does not, so the benchmark passes
//! `--monitor 0s`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, ensure};

use super::lab::Lab;
use super::services::{IMAGE, give_image};
use super::{Figures, ImageTar, Options, median};

/// Number of times that the commands which change nothing are run.
const REPEATS: usize = 5;
/// Each service but the first of a group of this size depends on that first one.
const GROUP: usize = 5;

/// A folder with a Compose file, and the program that deploys it.
struct Project<'a> {
    lab: &'a Lab<'a>,
    program: &'a Path,
    folder: tempfile::TempDir,
}

impl<'a> Project<'a> {
    fn new(lab: &'a Lab<'a>, program: &'a Path, services: usize) -> anyhow::Result<Self> {
        let mut text = "name: bench\nservices:\n".to_owned();
        for number in 0..services {
            text += &format!("  s{number}:\n    image: {IMAGE}\n    command: sleep 100000\n");
            text += "    stop_signal: SIGKILL\n    environment: [VERSION]\n";
            if number % GROUP != 0 {
                text += &format!("    depends_on: [s{}]\n", number - number % GROUP);
            }
        }
        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("compose.yaml"), text)?;
        Ok(Self { lab, program, folder })
    }

    /// Runs the program, which must exit with `code`, and returns the seconds that it took.
    fn time(&self, line: &str, version: u8, code: i32) -> anyhow::Result<f64> {
        let mut command = Command::new(self.program);
        command.args(line.split(' ')).current_dir(self.folder.path()).env("VERSION", version.to_string());
        command.env("DOCKER_HOST", format!("unix://{}", self.lab.hosts[0].socket)).env_remove("DOCKER_CONTEXT");
        let begun = Instant::now();
        let output = command.output().with_context(|| format!("cannot run {}", self.program.display()))?;
        let seconds = begun.elapsed().as_secs_f64();
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(code), "{line}: {}\n{errors}", output.status);
        Ok(seconds)
    }

    fn median_time(&self, line: &str, version: u8, code: i32) -> anyhow::Result<f64> {
        Ok(median(&(0..REPEATS).map(|_| self.time(line, version, code)).collect::<anyhow::Result<Vec<_>>>()?))
    }
}

pub(super) fn measure(skep: &Path, options: &Options, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    const DEPLOY: &str = "deploy --monitor 0s";
    let mut costs = Vec::new();
    for &size in &options.services {
        // Each size has a new daemon, whose memory has not grown yet.
        let lab = Lab::up(skep, "deploy", None, 1, 0)?;
        give_image(&lab, tar)?;
        let project = Project::new(&lab, skep, size)?;
        let mut put = |name: &str, value: f64| out.entry(format!("deploy_{size}_{name}")).or_default().push(value);
        let idle_mib = daemon_memory_mib(&lab, "VmRSS")?;
        let first = project.time(DEPLOY, 1, 0)?;
        let memory = daemon_memory_mib(&lab, "VmHWM")? - idle_mib;
        put("first_s", first);
        put("first_daemon_growth_mib", memory);
        costs.push((size, first, memory));

        let before = last_write(&lab)?;
        put("unchanged_s", project.median_time(DEPLOY, 1, 0)?);
        put("plan_s", project.median_time("stack plan --monitor 0s", 2, 2)?);
        put("unchanged_writes", last_write(&lab)? - before);
        put("all_changed_s", project.time(DEPLOY, 2, 0)?);
        put("remove_s", project.time("stack rm bench", 2, 0)?);
    }
    for pair in costs.windows(2) {
        let [(small, small_time, small_memory), (large, large_time, large_memory)] = *pair else { continue };
        for (name, ratio) in [("time", large_time / small_time), ("memory", large_memory / small_memory)] {
            out.entry(format!("deploy_{large}_to_{small}_{name}_ratio")).or_default().push(ratio);
        }
    }

    // The service runs on a worker, so the command passes two hosts.
    let lab = Lab::up(skep, "run", None, 1, 1)?;
    lab.run_on(0, "docker node update --availability pause node1")?;
    measure_run(&lab, skep, DEPLOY, tar, out)
}

/// Times a one-off command, from the start of the client to its end.
fn measure_run(lab: &Lab, program: &Path, deploy: &str, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    give_image(lab, tar)?;
    let project = Project::new(lab, program, 1)?;
    project.time(deploy, 1, 0)?;
    out.entry("run_s".to_owned()).or_default().push(project.median_time("run --rm s0 /bin/busybox true", 1, 0)?);
    Ok(())
}

pub(super) fn measure_compose(
    skep: &Path,
    daemon: &str,
    options: &Options,
    tar: &ImageTar,
    out: &mut Figures,
) -> anyhow::Result<()> {
    const UP: &str = "up --wait";
    let compose = compose_program(options)?;
    for &size in &options.services {
        let lab = Lab::up(skep, "deploy-peer", Some(daemon), 1, 0)?;
        give_image(&lab, tar)?;
        let project = Project::new(&lab, &compose, size)?;
        let mut put = |name: &str, value: f64| out.entry(format!("deploy_{size}_{name}")).or_default().push(value);
        put("first_s", project.time(UP, 1, 0)?);
        put("unchanged_s", project.median_time(UP, 1, 0)?);
        put("all_changed_s", project.time(UP, 2, 0)?);
        put("remove_s", project.time("down", 2, 0)?);
    }
    measure_run(&Lab::up(skep, "run-peer", Some(daemon), 1, 0)?, &compose, UP, tar, out)
}

pub(super) fn compose_program(options: &Options) -> anyhow::Result<PathBuf> {
    if let Some(program) = &options.compose {
        return Ok(std::path::absolute(program)?);
    }
    let target = cargo_metadata::MetadataCommand::new().no_deps().exec()?.target_directory;
    let installed = target.join("compose/bin/docker-compose");
    Ok(if installed.exists() { installed.into() } else { "docker-compose".into() })
}

/// Returns a field of the daemon's `/proc/PID/status`.
fn daemon_memory_mib(lab: &Lab, field: &str) -> anyhow::Result<f64> {
    let script = format!("awk '/^{field}:/ {{ print $2 }}' /proc/$(cat /run/skep.pid)/status");
    let kib: f64 =
        lab.run("exec", &["node1", "--", "sh", "-c", &script])?.trim().parse().context("no memory figure")?;
    Ok(kib / 1024.0)
}

/// Returns the index of the last entry in the Raft log, which the first message of the overview has.
fn last_write(lab: &Lab) -> anyhow::Result<f64> {
    let mut curl = Command::new("curl");
    curl.args(["-sN", "--max-time", "2", "--unix-socket", &lab.hosts[0].socket, "http://skep/skep/watch"]);
    let messages = String::from_utf8(curl.output().context("cannot run curl")?.stdout)?;
    let first = messages.lines().find_map(|line| line.strip_prefix("data:")).context("the daemon sent no overview")?;
    serde_json::from_str::<serde_json::Value>(first)?["Index"].as_f64().context("the overview has no index")
}
