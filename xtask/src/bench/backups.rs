//! Times of a first backup, an unchanged backup and a restore by skep's commands, beside restic on the same files.
//!
//! restic reads the volume while it is in use and at a normal priority. skep also pauses the writer, saves the swarm's
//! state and syncs what it restores; restic's restore is followed by a sync.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::lab::Lab;
use super::services::ImageTar;
use super::volumes::{LOG, VOLUME, mountpoint, peak_memory_mib, start_writer};
use super::{Figures, Options};

const RESTORED: &str = "restored";
/// Period in which the memory of jobs is read. The kernel keeps the peak, so only a job's last growth can be missed.
const SAMPLE_PERIOD: Duration = Duration::from_millis(50);
const UPKEEP_LIMIT: Duration = Duration::from_hours(1);

pub(super) fn measure(skep: &Path, options: &Options, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    let disk = tempfile::tempdir_in("/var/tmp")?;
    let lab = Lab::up(skep, "backups", None, 1, 0)?;
    let (_, folder) = start_writer(&lab, options, tar)?;
    let mut note = |name: &str, value: f64| out.entry(format!("volume_{name}")).or_default().push(value);

    let restic = |arguments: &[&str]| {
        let mut command = Command::new("restic");
        command.env("RESTIC_PASSWORD", "bench").env("RESTIC_CACHE_DIR", disk.path().join("cache"));
        seconds_of(command.arg("--repo").arg(disk.path().join("restic")).args(arguments)).context("restic is needed")
    };
    let client = |arguments: &[&str]| {
        let mut command = Command::new(skep);
        seconds_of(command.env("DOCKER_HOST", format!("unix://{}", lab.hosts[0].socket)).args(arguments))
    };
    let sync = || seconds_of(Command::new("sync").arg("--file-system").arg(disk.path()).arg(&folder));
    let target = disk.path().join("target");
    fs::create_dir(&target)?;
    restic(&["init"])?;
    client(&["backup-target", "set", &target.to_string_lossy()])?;

    for step in ["first_backup", "unchanged_backup"] {
        sync()?;
        let theirs = restic(&["backup", &folder.to_string_lossy()])?;
        sync()?;
        let logged = fs::read_to_string(folder.join(LOG))?.lines().count();
        let (ours, job_mib) = with_peak_of_jobs(|| client(&["volume", "backup", VOLUME]))?;
        let log = fs::read_to_string(folder.join(LOG))?;
        let ((), upkeep_mib) = with_peak_of_jobs(|| await_upkeep(&lab))?;
        compare(step, ours, theirs, job_mib, &mut note);
        note(&format!("{step}_pause_s"), longest_gap(log.lines().skip(logged)));
        note(&format!("{step}_upkeep_job_peak_mib"), upkeep_mib);
    }

    let copy = disk.path().join("copy");
    sync()?;
    let theirs = restic(&["restore", "latest", "--target", &copy.to_string_lossy()])? + sync()?;
    let (ours, job_mib) = with_peak_of_jobs(|| client(&["volume", "restore", VOLUME, "--as", RESTORED, "--force"]))?;
    compare("restore", ours, theirs, job_mib, &mut note);
    note("backup_daemon_peak_mib", peak_memory_mib(&lab, 0)?);
    let restored = mountpoint(&lab, 0, RESTORED)?;
    let compared = Command::new("diff").args(["-rq", "-x", LOG]).arg(&folder).arg(restored).output()?;
    ensure!(compared.status.success(), "the restored volume differs: {}", String::from_utf8_lossy(&compared.stdout));
    Ok(())
}

fn compare(step: &str, ours: f64, theirs: f64, job_mib: f64, note: &mut impl FnMut(&str, f64)) {
    note(&format!("{step}_s"), ours);
    note(&format!("{step}_restic_s"), theirs);
    note(&format!("{step}_to_restic_ratio"), ours / theirs);
    note(&format!("{step}_job_peak_mib"), job_mib);
}

fn seconds_of(command: &mut Command) -> anyhow::Result<f64> {
    let begun = Instant::now();
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(begun.elapsed().as_secs_f64())
}

/// Waits for the test restore and the retention that follow a backup, so that they slow down no other step.
fn await_upkeep(lab: &Lab) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut api = lab.api(0)?;
    // The leader starts the upkeep just after the backup has ended.
    let mut idle_polls = 0;
    while idle_polls < 5 {
        ensure!(begun.elapsed() < UPKEEP_LIMIT, "the upkeep after the backup does not end");
        let runs = api.call("GET", "/skep/backup-runs", None)?;
        let runs = runs.as_array().context("no list of runs")?;
        let have_ended = runs.iter().all(|run| run["EndedAt"].as_str().is_some_and(|time| !time.is_empty()));
        idle_polls = if have_ended { idle_polls + 1 } else { 0 };
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

/// Returns the longest time between two lines of the writer's log.
fn longest_gap<'a>(lines: impl Iterator<Item = &'a str>) -> f64 {
    let times: Vec<f64> = lines.filter_map(|line| line.parse().ok()).collect();
    times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
}

/// Returns the result of `work`, and the highest resident size in MiB that a backup job on this machine had meanwhile.
fn with_peak_of_jobs<T>(work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<(T, f64)> {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sampler = scope.spawn(|| {
            let mut misses = BTreeMap::new();
            let mut peak: f64 = 0.0;
            while !is_done.load(Ordering::Relaxed) {
                peak = peak.max(peak_of_jobs(&mut misses));
                std::thread::sleep(SAMPLE_PERIOD);
            }
            peak
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        Ok((result?, sampler.join().ok().context("the sampler panicked")?))
    })
}

/// `misses` counts how often a process was no job. A new one gets three looks: it is a copy of the daemon at first.
fn peak_of_jobs(misses: &mut BTreeMap<u32, u32>) -> f64 {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut peak: f64 = 0.0;
    for pid in processes.filter_map(|process| process.file_name().to_str()?.parse::<u32>().ok()) {
        let missed = misses.entry(pid).or_default();
        if *missed >= 3 || !fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.ends_with(b"\0backup-job\0"))
        {
            *missed += 1;
            continue;
        }
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
        peak = peak.max(kib.unwrap_or(0.0) / 1024.0);
    }
    peak
}
