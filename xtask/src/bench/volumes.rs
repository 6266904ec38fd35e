//! Times the move of a volume while a task writes to it, and the import of a folder into a volume.
//!
//! For comparison, the benchmark times rsync followed by `sync`, with the same files and the same two hosts. rsync has
//! two advantages: it talks to its own daemon without encryption, and it does not stop or start a task.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::lab::Lab;
use super::services::{IMAGE, ImageTar, give_image};
use super::{Figures, Options};

pub(super) const VOLUME: &str = "data";
pub(super) const FILES_PER_FOLDER: u64 = 100;
pub(super) const LOG: &str = "log";
/// Appends the time to the log 100 times a second, after a line that marks the task's start.
const WRITER: &str = "trap exit TERM; exec >>/data/log; echo start
    while read now idle </proc/uptime; do echo $now; sleep 0.01; done";
/// A move reads files that are younger than two seconds twice. The files of a real volume are older.
const AGE_OF_FILES: Duration = Duration::from_secs(3);
/// Period of the looks at the importing command's memory.
const SAMPLE_PERIOD: Duration = Duration::from_millis(10);

pub(super) fn measure(skep: &Path, options: &Options, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "volumes", None, 1, 1)?;
    let (source, folder) = start_writer(&lab, options, tar, FILES_PER_FOLDER)?;
    let target = 1 - source;
    let (rsync_seconds, rsync_copy) = rsync(&lab, source, target, &folder)?;
    let move_seconds = move_volume(&lab, target)?;
    let moved = mountpoint(&lab, target, VOLUME)?;
    let mut pause = None;
    lab.api(0)?.until(|_| {
        pause = pause_seconds(&fs::read_to_string(moved.join(LOG))?);
        Ok(pause.is_some())
    })?;
    let compared = Command::new("diff").args(["-rq", "-x", LOG]).arg(&rsync_copy).arg(&moved).output()?;
    ensure!(compared.status.success(), "the moved volume differs: {}", String::from_utf8_lossy(&compared.stdout));

    for (name, value) in [
        ("volume_move_s", move_seconds),
        ("volume_rsync_s", rsync_seconds),
        ("volume_move_to_rsync_ratio", move_seconds / rsync_seconds),
        ("volume_move_pause_s", pause.context("no pause in the log")?),
        ("volume_source_daemon_peak_mib", peak_memory_mib(&lab, source)?),
        ("volume_target_daemon_peak_mib", peak_memory_mib(&lab, target)?),
    ] {
        out.entry(name.into()).or_default().push(value);
    }
    drop(lab);
    measure_import(skep, options, out)
}

/// Imports a folder through the manager to the worker. The lab is new, so that its daemons' peaks are the import's.
fn measure_import(skep: &Path, options: &Options, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "import", None, 1, 1)?;
    let folder = data_root(&lab, 0)?.join("laptop");
    fs::create_dir(&folder)?;
    fill(&folder, options.volume_mib << 20, options.volume_files, FILES_PER_FOLDER)?;
    lab.shell(&folder, "sync")?;
    let (rsync_seconds, _) = rsync(&lab, 0, 1, &folder)?;
    let (import_seconds, client_mib) = import(&lab, &folder, 1)?;
    let compared = Command::new("diff").arg("-rq").arg(&folder).arg(mountpoint(&lab, 1, VOLUME)?).output()?;
    ensure!(compared.status.success(), "the imported volume differs: {}", String::from_utf8_lossy(&compared.stdout));

    for (name, value) in [
        ("volume_import_s", import_seconds),
        ("volume_import_rsync_s", rsync_seconds),
        ("volume_import_to_rsync_ratio", import_seconds / rsync_seconds),
        ("volume_import_client_peak_mib", client_mib),
        ("volume_import_manager_peak_mib", peak_memory_mib(&lab, 0)?),
        ("volume_import_worker_peak_mib", peak_memory_mib(&lab, 1)?),
    ] {
        out.entry(name.into()).or_default().push(value);
    }
    Ok(())
}

/// Returns the seconds until the volume has its home, and the command's highest resident size in MiB.
fn import(lab: &Lab, folder: &Path, target: usize) -> anyhow::Result<(f64, f64)> {
    let mut command = Command::new(lab.skep);
    command.env("DOCKER_HOST", format!("unix://{}", lab.hosts[0].socket)).stdout(Stdio::null());
    command.args(["volume", "import", "--quiet", "--node", &lab.hosts[target].name, VOLUME]).arg(folder);
    let begun = Instant::now();
    let mut child = command.spawn()?;
    let mut peak_kib = 0.0;
    loop {
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "volume import: {status}");
            return Ok((begun.elapsed().as_secs_f64(), peak_kib / 1024.0));
        }
        let facts = fs::read_to_string(format!("/proc/{}/status", child.id()))?;
        let peak = facts.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
        peak_kib = peak.unwrap_or(peak_kib);
        std::thread::sleep(SAMPLE_PERIOD);
    }
}

fn data_root(lab: &Lab, host: usize) -> anyhow::Result<PathBuf> {
    let info = lab.api(host)?.call("GET", "/info", None)?;
    Ok(info["DockerRootDir"].as_str().context("no data root")?.into())
}

/// Starts the writer and fills its volume. Returns the volume's host and folder.
pub(super) fn start_writer(
    lab: &Lab,
    options: &Options,
    tar: &ImageTar,
    files_per_folder: u64,
) -> anyhow::Result<(usize, PathBuf)> {
    give_image(lab, tar)?;
    let mut api = lab.api(0)?;
    let service = api.create(&json!({
        "Name": "writer",
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": IMAGE,
                "Command": ["/bin/sh", "-c", WRITER],
                "Mounts": [{ "Type": "volume", "Source": VOLUME, "Target": "/data" }],
            },
        },
    }))?;
    api.await_running(&service, 1, |_| true)?;
    let home = if mountpoint(lab, 0, VOLUME).is_ok() { 0 } else { 1 };
    let folder = mountpoint(lab, home, VOLUME)?;
    fill(&folder, options.volume_mib << 20, options.volume_files, files_per_folder)?;
    lab.shell(&folder, "sync")?;
    std::thread::sleep(AGE_OF_FILES);
    Ok((home, folder))
}

/// Returns a volume's folder. Lab hosts keep their data on this machine's disk, so the path is valid here, too.
pub(super) fn mountpoint(lab: &Lab, host: usize, name: &str) -> anyhow::Result<PathBuf> {
    let volume = lab.api(host)?.call("GET", &format!("/volumes/{name}"), None)?;
    Ok(volume["Mountpoint"].as_str().context("no mountpoint")?.into())
}

/// Writes random files of equal size.
fn fill(folder: &Path, bytes: u64, files: u64, files_per_folder: u64) -> anyhow::Result<()> {
    let mut random = File::open("/dev/urandom")?;
    for number in 0..files {
        let subfolder = folder.join((number / files_per_folder).to_string());
        if number.is_multiple_of(files_per_folder) {
            fs::create_dir(&subfolder)?;
        }
        let mut file = File::create(subfolder.join(format!("file-{number}")))?;
        std::io::copy(&mut random.by_ref().take(bytes / files), &mut file)?;
    }
    Ok(())
}

/// Copies the folder to the target host. Returns the seconds that it took, and the copy.
fn rsync(lab: &Lab, source: usize, target: usize, folder: &Path) -> anyhow::Result<(f64, PathBuf)> {
    // The copy is removed with the lab. Removing it earlier would slow down the move's new files.
    let copy = data_root(lab, target)?.join("rsync");
    fs::create_dir(&copy)?;
    let settings = copy.with_extension("conf");
    fs::write(&settings, format!("[copy]\npath = {}\nread only = no\nuid = 0\ngid = 0\n", copy.display()))?;
    let listed: Vec<Value> = serde_json::from_str(&lab.run("ls", &["--format", "json"])?)?;
    let address = listed[target]["address"].as_str().context("no address")?;
    let module = format!("rsync://{address}/copy/");

    let on =
        |host: usize, command: &[&str]| lab.run("exec", &[&[lab.hosts[host].name.as_str(), "--"], command].concat());
    let start_daemon = "rsync --daemon --config \"$0\" </dev/null >/dev/null 2>&1";
    on(target, &["sh", "-c", start_daemon, &settings.to_string_lossy()]).context("rsync is needed")?;
    lab.api(target)?.until(|_| Ok(on(source, &["rsync", &module]).is_ok()))?;

    let begun = Instant::now();
    on(source, &["rsync", "-aHAXS", "--numeric-ids", &format!("{}/", folder.display()), &module])?;
    on(target, &["sync", "--file-system", &copy.to_string_lossy()])?;
    Ok((begun.elapsed().as_secs_f64(), copy))
}

/// Returns the seconds until the command has reported the end of the move.
fn move_volume(lab: &Lab, target: usize) -> anyhow::Result<f64> {
    let mut command = Command::new(lab.skep);
    command.env("DOCKER_HOST", format!("unix://{}", lab.hosts[0].socket));
    command.args(["volume", "move", VOLUME, &lab.hosts[target].name]);
    let begun = Instant::now();
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    // After its line about the move, the command waits for the services.
    let mut stdout = BufReader::new(child.stdout.take().context("volume move has no output")?);
    stdout.read_line(&mut String::new())?;
    let seconds = begun.elapsed().as_secs_f64();
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "volume move: {}", String::from_utf8_lossy(&output.stderr));
    Ok(seconds)
}

/// Returns the time between the last write of the first task and the first write of the second.
fn pause_seconds(log: &str) -> Option<f64> {
    let (before, after) = log.split_once("\nstart\n")?;
    let stopped: f64 = before.lines().last()?.parse().ok()?;
    let resumed: f64 = after.split_once('\n')?.0.parse().ok()?;
    Some(resumed - stopped)
}

/// Returns the highest resident size that the host's daemon has had.
pub(super) fn peak_memory_mib(lab: &Lab, host: usize) -> anyhow::Result<f64> {
    let script = "awk '/^VmHWM:/ { print $2 }' /proc/$(cat /run/skep.pid)/status";
    let answer = lab.run("exec", &[&lab.hosts[host].name, "--", "sh", "-c", script])?;
    let kib: f64 = answer.trim().parse().context("no memory figure")?;
    Ok(kib / 1024.0)
}
