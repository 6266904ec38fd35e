//! The two entry points for running a backup job: `execute` runs it in the calling process, and `run` is the main
//! function of a child process.

use std::io::{BufRead, BufReader, Read, Write};
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::context::Context;
use crate::error::{Error, ErrorKind, Result};
use crate::input::Input;
use crate::job::{Action, Event, Job, Outcome};
use crate::limits::{self, Watchdog};
use crate::series::Series;
use crate::watch::Watch;
use crate::{backup, catalog, forget, key_change, restore, store};

const MAX_JOB_BYTES: u64 = 1 << 20;
const PROGRESS_PERIOD: Duration = Duration::from_millis(250);

/// Reads a [`Job`] as one line of JSON of at most 1 MiB, runs it, and writes each [`Event`] as a line of JSON.
///
/// Closing the output cancels the job, which then removes its lock and its unfinished files. The function sets limits
/// for the whole process, and leaves a thread behind if the job hangs, so the process must end after it.
pub fn run(input: impl Read + Send + 'static, mut output: impl Write) -> ExitCode {
    serve(Box::new(input), &mut output)
}

/// Has no type parameter, so that its code is compiled in this crate and not in the caller's.
fn serve(input: Box<dyn Read + Send>, output: &mut dyn Write) -> ExitCode {
    limits::confine_process();
    let mut send = |event: &Event| -> std::io::Result<()> {
        let mut line = serde_json::to_vec(event)?;
        line.push(b'\n');
        output.write_all(&line)?;
        output.flush()
    };
    let mut input = BufReader::new(input);
    let result = read_job(&mut input).and_then(|job| {
        supervise(job, Box::new(input), true, &mut |event| match send(event) {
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

/// Runs a job in this process, without its limits. `input` has the signals of a paused backup, or a hook's output.
///
/// `report` gets every event but the last, and the progress four times a second, on this thread. It cancels the job by
/// `Break`.
pub fn execute(
    job: Job,
    input: Box<dyn Read + Send>,
    report: &mut dyn FnMut(&Event) -> ControlFlow<()>,
) -> Result<Outcome> {
    supervise(job, input, false, report)
}

fn supervise(
    job: Job,
    input: Box<dyn Read + Send>,
    is_child: bool,
    report: &mut dyn FnMut(&Event) -> ControlFlow<()>,
) -> Result<Outcome> {
    let watch = Watch::default();
    let description = job.description();
    let (sender, events) = mpsc::channel();
    let context = Context { watch: watch.clone(), events: sender, is_child };
    // Nothing joins the thread: it may wait for a dead disk for ever.
    std::thread::spawn(move || {
        let result = perform(&job, Input::new(input, &context.watch), &context);
        context.announce(result.map_or_else(Event::Failed, Event::Done));
    });

    let mut watchdog = Watchdog::new(Instant::now());
    let result = loop {
        let event = match events.recv_timeout(PROGRESS_PERIOD) {
            Ok(Event::Done(outcome)) => break Ok(outcome),
            Ok(Event::Failed(error)) => break Err(error),
            Ok(event) => event,
            Err(RecvTimeoutError::Timeout) => Event::Progress(watch.progress()),
            Err(RecvTimeoutError::Disconnected) => break Err(Error::internal("the job panicked")),
        };
        if report(&event).is_break() {
            watchdog.stop(&watch, Error::new(ErrorKind::Cancelled, "the job was cancelled"), Instant::now());
        }
        if let Err(error) = watchdog.observe(&watch, Instant::now()) {
            break Err(error);
        }
    };
    // Later errors are consequences of the first.
    result.map_err(|error| watch.fail(error).in_job(&description))
}

fn perform(job: &Job, input: Input, context: &Context) -> Result<Outcome> {
    let watch = &context.watch;
    let patience = match job.action {
        Action::Init { .. } => store::Patience::NEW_TARGET,
        Action::Catalog { .. }
        | Action::Browse { .. }
        | Action::AddKey { .. }
        | Action::RemoveOtherKeys { .. }
        | Action::FormerKeys { .. } => store::Patience::LISTING,
        Action::Backup { .. }
        | Action::Restore { .. }
        | Action::Extract { .. }
        | Action::Verify { .. }
        | Action::Forget { .. } => store::Patience::JOB,
    };
    let store = context.in_background(|| store::connect(&job.target, patience, watch))?;
    let open = |repository| Series::open(&store, repository, watch);
    match &job.action {
        Action::Init { repository } => catalog::initialize(&store, repository, watch),
        Action::Catalog { key, names } => {
            context.in_background(|| catalog::list(&store, &job.target, key, names, watch))
        }
        Action::AddKey { old, new } => key_change::add(&store, old, new, watch),
        Action::RemoveOtherKeys { key } => key_change::remove_others(&store, key, watch),
        Action::FormerKeys { key } => key_change::former_keys(&*store, key).map(Outcome::FormerKeys),
        Action::Backup { repository, backup } => backup::save(store.clone(), repository, backup, input, context),
        Action::Restore { repository, snapshot, folder } => {
            context.in_background(|| restore::restore(open(repository)?.holder_of(snapshot)?, snapshot, folder))
        }
        Action::Extract { repository, snapshot, path, folder } => {
            context.in_background(|| restore::extract(open(repository)?.holder_of(snapshot)?, snapshot, path, folder))
        }
        Action::Browse { repository, snapshot, path } => {
            context.in_background(|| restore::browse(open(repository)?.holder_of(snapshot)?, snapshot, path))
        }
        Action::Verify { repository, snapshot, scratch } => context
            .in_background(|| restore::verify(open(repository)?.holder_of(snapshot)?, snapshot, scratch.as_deref())),
        Action::Forget { repository, expiry } => {
            context.in_background(|| forget::forget(&open(repository)?, &repository.name, expiry))
        }
    }
}
