//! The two entries: a job in this process, and the main function of a child process.

use std::io::{BufRead, BufReader, Read, Write};
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use crate::error::{Error, ErrorKind, Result};
use crate::job::{Action, Event, Job, Outcome, Progress};
use crate::repository::Session;
use crate::watch::Watch;
use crate::{backup, forget, restore, store};

const MAX_JOB_BYTES: u64 = 1 << 20;
const PROGRESS_PERIOD: Duration = Duration::from_millis(250);

/// Reads a [`Job`] as one line of JSON of at most 1 MiB, runs it, and writes each [`Event`] as a line of JSON.
///
/// Closing the output cancels the job, which then removes its lock and its unfinished files.
pub fn run(input: impl Read + Send + 'static, mut output: impl Write) -> ExitCode {
    let mut send = |event: &Event| -> std::io::Result<()> {
        let mut line = serde_json::to_vec(event)?;
        line.push(b'\n');
        output.write_all(&line)?;
        output.flush()
    };
    let mut input = BufReader::new(input);
    let result = read_job(&mut input).and_then(|job| {
        execute(&job, input, &mut |progress| match send(&Event::Progress(progress)) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        })
    });
    let succeeded = result.is_ok();
    let delivered = send(&result.map_or_else(Event::Failed, Event::Done)).is_ok();
    if succeeded && delivered { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn read_job(input: &mut impl BufRead) -> Result<Job> {
    let mut line = Vec::new();
    let read = input.take(MAX_JOB_BYTES).read_until(b'\n', &mut line);
    read.map_err(|error| Error::invalid(format!("cannot read the backup job: {error}")))?;
    // serde's message can quote a value, which may be a secret.
    serde_json::from_slice(&line).map_err(|error| {
        Error::invalid(format!("invalid backup job at byte {}: send one line of JSON, at most 1 MiB", error.column()))
    })
}

/// Runs a job. Only the backup of a hook reads `hook_output`.
///
/// `report` is called at the start and then four times a second, on this thread. It cancels the job by `Break`.
pub fn execute(
    job: &Job,
    hook_output: impl Read + Send + 'static,
    report: &mut dyn FnMut(Progress) -> ControlFlow<()>,
) -> Result<Outcome> {
    execute_boxed(job, Box::new(hook_output), report)
}

/// Has no type parameter, so that the job's code is compiled in this crate and not in the caller's.
fn execute_boxed(
    job: &Job,
    hook_output: Box<dyn Read + Send>,
    report: &mut dyn FnMut(Progress) -> ControlFlow<()>,
) -> Result<Outcome> {
    let watch = &Watch::default();
    let mut tick = || {
        if report(watch.progress()).is_break() {
            watch.fail(Error::new(ErrorKind::Cancelled, "the job was cancelled"));
        }
    };
    tick();
    let (running, ended) = mpsc::channel::<()>();
    let result = std::thread::scope(|scope| {
        let worker = scope.spawn(move || {
            let _running = running;
            perform(job, hook_output, watch)
        });
        while ended.recv_timeout(PROGRESS_PERIOD) == Err(RecvTimeoutError::Timeout) {
            tick();
        }
        worker.join().unwrap_or_else(|_| Err(Error::internal("the job panicked")))
    });
    // Later errors are consequences of the first.
    result.map_err(|error| watch.fail(error).in_job(&job.description()))
}

fn perform(job: &Job, hook_output: Box<dyn Read + Send>, watch: &Watch) -> Result<Outcome> {
    watch.check()?;
    let store = store::connect(&job.target)?;
    match &job.action {
        Action::Repositories => Ok(Outcome::Repositories { names: store::repositories(&*store)? }),
        Action::Backup { repository, backup } => backup::save(store, repository, backup, hook_output, watch),
        Action::Snapshots { repository } => {
            let (snapshots, damaged) = Session::open(store, repository, watch)?.snapshots()?;
            Ok(Outcome::Snapshots { snapshots, damaged })
        }
        Action::Restore { repository, snapshot, folder } => {
            let session = Session::open(store, repository, watch)?;
            Ok(Outcome::Restored { snapshot: restore::restore(&session, snapshot, folder)? })
        }
        Action::Verify { repository, snapshot, scratch } => {
            let session = Session::open(store, repository, watch)?;
            Ok(Outcome::Verified { snapshot: restore::verify(&session, snapshot, scratch.as_deref())? })
        }
        Action::Forget { repository, retention, keep } => {
            forget::forget(&Session::open(store, repository, watch)?, retention, keep)
        }
    }
}
