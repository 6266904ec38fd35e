//! Times a first backup, a backup of unchanged files and a restore, with skep and with restic on the same files.
//!
//! restic reads the volume at normal priority while a container writes to it. skep does more: it pauses the container,
//! saves the swarm's state, and flushes restored files to disk. To match the flush, the benchmark runs `sync` after
//! restic's restore.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use skep_e2e::targets::{ACCESS_KEY, SECRET_KEY};

use super::far_targets::{self, Start, Target};
use super::lab::Lab;
use super::services::ImageTar;
use super::volumes::{FILES_PER_FOLDER, LOG, VOLUME, mountpoint, peak_memory_mib, start_writer};
use super::{Figures, Options};

/// 1,000 and 10,000 folders, with the default number of files.
const FAR_FILES_PER_FOLDER: [u64; 2] = [10, 1];
const RESTORED: &str = "restored";
/// Period in which the memory of jobs is read. The kernel keeps the peak, so only a job's last growth can be missed.
const SAMPLE_PERIOD: Duration = Duration::from_millis(50);
const UPKEEP_LIMIT: Duration = Duration::from_hours(1);

pub(super) fn measure(skep: &Path, options: &Options, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    let mut cases: Vec<(String, Start, u64)> = vec![("volume".to_owned(), far_targets::folder, FILES_PER_FOLDER)];
    for (kind, start) in [("s3", far_targets::s3 as Start), ("sftp", far_targets::sftp)] {
        let case = |files: u64| (format!("volume_{kind}_{}_folders", options.volume_files / files), start, files);
        cases.extend(FAR_FILES_PER_FOLDER.map(case));
    }
    for (prefix, start, files_per_folder) in cases {
        let disk = tempfile::tempdir_in("/var/tmp")?;
        let lab = Lab::up(skep, "backups", None, 1, 0)?;
        let target = start(&lab, disk.path())?;
        let (_, folder) = start_writer(&lab, options, tar, files_per_folder)?;
        Case { lab: &lab, disk: disk.path(), folder, target, prefix, out }.measure()?;
    }
    Ok(())
}

/// The measurement of a volume with one target.
struct Case<'a> {
    lab: &'a Lab<'a>,
    disk: &'a Path,
    /// The volume's files.
    folder: PathBuf,
    target: Target,
    prefix: String,
    out: &'a mut Figures,
}

impl Case<'_> {
    fn measure(&mut self) -> anyhow::Result<()> {
        let restic = format!("restic --cache-dir cache {}", self.target.for_restic);
        self.time(&format!("{restic} init; $SKEP backup target set {}", self.target.for_skep))?;
        for step in ["first_backup", "unchanged_backup"] {
            let pause = self.compare(
                step,
                &format!("{restic} backup {}", self.folder.display()),
                &format!("$SKEP backup now {VOLUME}"),
            )?;
            self.note(step, "pause_s", pause);
        }
        let theirs = format!("{restic} restore latest --target copy; sync --file-system copy");
        self.compare("restore", &theirs, &format!("$SKEP backup restore {VOLUME} --as {RESTORED} --force"))?;
        self.note("backup", "daemon_peak_mib", peak_memory_mib(self.lab, 0)?);
        let restored = mountpoint(self.lab, 0, RESTORED)?;
        let compared = Command::new("diff").args(["-rq", "-x", LOG]).arg(&self.folder).arg(restored).output()?;
        ensure!(
            compared.status.success(),
            "the restored volume differs: {}",
            String::from_utf8_lossy(&compared.stdout)
        );
        Ok(())
    }

    /// Runs restic's script and skep's, and returns the writer's longest pause under skep's.
    fn compare(&mut self, step: &str, theirs: &str, ours: &str) -> anyhow::Result<f64> {
        let sync = format!("sync --file-system . {}", self.folder.display());
        self.time(&sync)?;
        far_targets::take_requests(self.disk)?;
        let theirs = self.time(theirs)?;
        self.time(&sync)?;
        let their_requests = far_targets::take_requests(self.disk)?.len() as f64;
        let logged = fs::read_to_string(self.folder.join(LOG))?.lines().count();
        let (ours, job_mib) = with_peak_of_jobs(|| self.time(ours))?;
        let log = fs::read_to_string(self.folder.join(LOG))?;
        let ((), upkeep_mib) = with_peak_of_jobs(|| await_upkeep(self.lab))?;
        self.note(step, "s", ours);
        self.note(step, "restic_s", theirs);
        self.note(step, "to_restic_ratio", ours / theirs);
        self.note(step, "job_peak_mib", job_mib.max(upkeep_mib));
        let requests = far_targets::take_requests(self.disk)?;
        if !requests.is_empty() {
            let of_volume = far_targets::of_first_job(&requests, VOLUME) as f64;
            self.note(step, "requests", of_volume);
            self.note(step, "requests_to_restic_ratio", of_volume / their_requests);
            self.note(step, "requests_with_state_and_upkeep", requests.len() as f64);
        }
        Ok(longest_gap(log.lines().skip(logged)))
    }

    fn note(&mut self, step: &str, name: &str, value: f64) {
        self.out.entry(format!("{}_{step}_{name}", self.prefix)).or_default().push(value);
    }

    fn time(&self, script: &str) -> anyhow::Result<f64> {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(self.disk).env("SKEP", std::path::absolute(self.lab.skep)?);
        command.env("DOCKER_HOST", format!("unix://{}", self.lab.hosts[0].socket)).env("RESTIC_PASSWORD", "bench");
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY).env("NO_PROXY", "*");
        seconds_of(&mut command)
    }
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
