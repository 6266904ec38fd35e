//! Tests a database's backup: gives it to a temporary server that the leader has started, and sees whether that opens
//! it (ADR 0063).
//!
//! Only the server's own refusal speaks against the backup. Any error here means that the test has found out nothing.

use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use skep_backup::Action;
use skep_engine::EngineError;
use skep_engine::container::{ContainerRecord, Status};
use skep_model::data::backup::{DatabaseTest, JobResult};
use skep_model::data::volume::database::START_FILE;
use skep_model::error::sentence;
use skep_model::nodes::disk::{Mark, Space, is_named_in};
use skep_model::size::format_bytes;
use skep_model::text::plain;
use skep_os::blocking;
use tokio::time::{sleep, timeout};

use super::process::{CANCELLED, Input};
use super::restore::only_file;
use super::work::{Result, Work};

/// Time after which a test is given up, so that a load that hangs does not keep the other tests waiting.
const LONGEST_TEST: Duration = Duration::from_hours(12);
/// Time in which the engine has seen the end of a container whose command has just failed.
const EXIT_SEEN_WITHIN: Duration = Duration::from_secs(5);
const CHECK_PERIOD: Duration = Duration::from_millis(100);
/// The exit code after SIGKILL, which a reboot, a removal or a lack of memory sends.
const KILLED: i64 = 137;
const MAX_OUTPUT_BYTES: usize = 500;

impl Work {
    pub(super) async fn test_database(&self, test: &DatabaseTest) -> Result<JobResult> {
        let scratch = self.scratch_folder().await?;
        check_room(scratch.path(), test.disk_bytes, test.memory_bytes)?;
        let fetched = scratch.data();
        let action =
            Action::Restore { repository: self.repository(), snapshot: test.snapshot.clone(), folder: fetched.clone() };
        self.processes.perform(action, Input::Nothing).await?;
        let opened = self.processes.cancel.run_until_cancelled(timeout(LONGEST_TEST, self.open(test, &fetched))).await;
        opened.ok_or(CANCELLED)?.map_err(|_| "the test took too long")?
    }

    async fn open(&self, test: &DatabaseTest, fetched: &Path) -> Result<JobResult> {
        let (server, load) = (self.started_loader(&self.processes.reporter.run).await?, &test.loader.load);
        let failed = |error: io::Error| format!("cannot give the backup to the temporary database: {error}");
        let (reason, is_refusal) = if test.is_dump {
            let dump = only_file(fetched).map_err(failed)?;
            self.output_of(&server, &format!(": >{START_FILE}")).await?;
            let load = async {
                self.await_setup(&server, crate::clock::now()).await?;
                self.feed_dump(&server, &dump, load).await
            };
            let Err(reason) = load.await else { return Ok(JobResult::Opened) };
            (reason, true)
        } else {
            let (from, subpath, to) = (fetched.to_owned(), load.subpath.clone(), self.volume_of_loader(&server, load)?);
            blocking(move || replace_files(&from, &subpath, &to)).await.map_err(failed)?;
            match self.output_of(&server, &load.command).await {
                Ok(damage) if damage.is_empty() => return Ok(JobResult::Opened),
                Ok(damage) => (format!("it has started, but cannot read its data: {damage}"), true),
                Err(reason) => (reason, false),
            }
        };

        let exit_code = self.exit_code_of(&server).await?;
        let output = self.last_lines(&server).await;
        check_room(fetched.parent().unwrap_or(fetched), 0, 0)?;
        match exit_code {
            Some(KILLED) => Err("the temporary database was killed, perhaps for lack of memory".to_owned()),
            _ if is_named_in(&reason) || is_named_in(&output) => Err(reason),
            _ if is_refusal => Ok(JobResult::NotOpened(reason)),
            Some(code) => Ok(JobResult::NotOpened(format!("it exited with code {code}{output}"))),
            None => Err(reason),
        }
    }

    /// Runs a command in the server's container, and returns the beginning of its output as one line.
    async fn output_of(&self, server: &ContainerRecord, command: &str) -> Result<String> {
        let run = async {
            let (mut hook, mut output) = (self.engine.start_hook(server.id.as_str(), command).await?, Vec::new());
            while let Some(chunk) = hook.next_chunk().await? {
                output.extend(chunk);
                output.truncate(MAX_OUTPUT_BYTES);
            }
            Ok(plain(&Vec::from_iter(String::from_utf8_lossy(&output).split_whitespace()).join(" ")))
        };
        run.await.map_err(|error: EngineError| sentence(&error).replacen("the hook", "the test's command", 1))
    }

    /// Returns `None` if the server goes on running.
    async fn exit_code_of(&self, server: &ContainerRecord) -> Result<Option<i64>> {
        let exit = async {
            loop {
                let record = self.engine.inspect(server.id.as_str()).map_err(|error| sentence(&error))?;
                if record.state.status == Status::Exited {
                    return Ok(if record.state.oom_killed { KILLED } else { i64::from(record.state.exit_code) });
                }
                sleep(CHECK_PERIOD).await;
            }
        };
        timeout(EXIT_SEEN_WITHIN, exit).await.ok().transpose()
    }
}

/// A test must not take the room that production needs.
fn check_room(folder: &Path, disk_bytes: u64, memory_bytes: u64) -> Result<()> {
    let disk = skep_os::du::file_system(folder);
    let space = Space::new(disk.used.bytes.saturating_add(disk.free.bytes), disk.free.bytes);
    if space.falls_below(Mark::Recovered, disk_bytes) {
        return Err(format!("the disk has too little room for a copy of the database ({space})"));
    }
    if skep_os::memory::available_bytes() < memory_bytes {
        return Err(format!("the host lacks {} of free memory for a copy of the database", format_bytes(memory_bytes)));
    }
    Ok(())
}

/// Makes the restored files the content of a volume that is mounted already.
fn replace_files(restored: &Path, subpath: &str, volume: &Path) -> io::Result<()> {
    let from = restored.join(subpath).canonicalize()?;
    // A link in the backup could lead anywhere.
    if !from.starts_with(restored.canonicalize()?) {
        return Err(io::Error::other("the subpath leads out of the volume"));
    }
    for entry in fs::read_dir(volume)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() { fs::remove_dir_all(entry.path())? } else { fs::remove_file(entry.path())? }
    }
    for entry in fs::read_dir(&from)? {
        let entry = entry?;
        fs::rename(entry.path(), volume.join(entry.file_name()))?;
    }
    let root = fs::metadata(&from)?;
    chown(volume, Some(root.uid()), Some(root.gid()))?;
    fs::set_permissions(volume, root.permissions())
}
