//! Starts a backup job as a child process of the daemon (`PROGRAM backup-job`), and exchanges messages with that
//! process.
//!
//! The child sets its own priorities and limits (`limits.rs`). The child cancels its job when the daemon's end of its
//! output pipe closes, which also happens when the daemon dies.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use skep_boxed::boxed;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::error::{Error, ErrorKind, Result};
use crate::job::{Event, Job, Outcome, Signal};
use crate::limits::{CANCEL_GRACE, STALL_LIMIT};
use crate::{hook, scratch};

/// Limit of an event. The longest is the catalog of a target.
const MAX_EVENT_BYTES: u64 = 256 << 20;
/// Length of the end of the child's standard error that explains a crash.
const MAX_LOG_BYTES: usize = 512;
/// Writes that wait for the child's input. The job and both signals fit.
const QUEUED_WRITES: usize = 4;
/// Time that a child gets to end by itself after its own limits have passed.
const MARGIN: Duration = Duration::from_secs(2);

/// A running job. Dropping it cancels the job, which removes its lock and its scratch files or is killed after 30 s.
pub struct Child {
    events: mpsc::UnboundedReceiver<Event>,
    input: mpsc::Sender<Vec<u8>>,
    supervisor: JoinHandle<()>,
    last: Option<Event>,
}

type OnStart = Box<dyn FnOnce(u32) + Send>;

/// The way of a hook's output into its job. If it is dropped before [`Self::end`], drop the [`Child`] too.
pub struct HookInput(mpsc::Sender<Vec<u8>>);

/// Runs a job that needs no signal and no hook.
#[boxed]
pub async fn perform(program: &Path, job: &Job) -> Result<Outcome> {
    let mut child = Child::spawn(program, job);
    loop {
        match child.next().await {
            Event::Progress(_) => {}
            Event::Done(outcome) => return Ok(outcome),
            Event::Failed(error) => return Err(error),
            Event::Prepared | Event::Captured => return Err(Error::internal("a paused backup needs its signals")),
        }
    }
}

impl Child {
    /// Starts the job. It must be called in a runtime. If the process cannot be started, the first event is `Failed`.
    pub fn spawn(program: &Path, job: &Job) -> Self {
        Self::spawn_with(program, job, Box::new(drop))
    }

    /// The same, but `on_start` gets the process's id before the process gets its job.
    pub fn spawn_with(program: &Path, job: &Job, on_start: OnStart) -> Self {
        let mut command = Command::new(program);
        command.arg("backup-job").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A terminal's Ctrl-C must reach only the daemon, so that the job can remove its lock.
        command.process_group(0);
        // glibc's default of eight arenas for each core would keep the free memory of every thread apart.
        command.env("MALLOC_ARENA_MAX", "2");
        // rustic_core looks up the time zone for every time that it writes, and hosts should write the same trees.
        command.env("TZ", "UTC0");
        command.envs(skep_outbound::environment());

        let (input, writes) = mpsc::channel(QUEUED_WRITES);
        let (sender, events) = mpsc::unbounded_channel();
        let job = job.clone();
        let supervisor = tokio::spawn(async move {
            let last = match supervise(command, on_start, line_of(&job), writes, &sender).await {
                Ok(last) => last,
                Err(error) => {
                    let error = error.in_job(&job.description());
                    let removal = skep_os::in_background("backup", move || scratch::remove_leftovers(&job.action));
                    let _ = timeout(CANCEL_GRACE, removal).await;
                    Event::Failed(error)
                }
            };
            let _ = sender.send(last);
        });
        Self { events, input, supervisor, last: None }
    }

    /// Returns the next event, and loses none if it is cancelled. `Done` or `Failed` comes when the process has ended,
    /// and is returned by all later calls. A crash and a job without progress for 10 minutes are `Failed`.
    #[boxed]
    pub async fn next(&mut self) -> Event {
        if let Some(last) = &self.last {
            return last.clone();
        }
        let event = self.events.recv().await;
        let event = event.unwrap_or_else(|| Event::Failed(Error::internal("the job's supervisor has ended")));
        if matches!(event, Event::Done(_) | Event::Failed(_)) {
            self.last = Some(event.clone());
        }
        event
    }

    /// Sends a signal to a paused backup. A job that has ended ignores it, and [`Self::next`] has the reason.
    pub fn signal(&self, signal: Signal) {
        let _ = self.input.try_send(line_of(&signal));
    }

    /// Returns the input of a hook's backup. It can be used while [`Self::next`] waits.
    pub fn hook_input(&self) -> HookInput {
        HookInput(self.input.clone())
    }

    /// Cancels the job as dropping does, and waits until the process has ended.
    #[boxed]
    pub async fn cancel(self) {
        let Self { events, input, supervisor, .. } = self;
        drop((events, input));
        let _ = supervisor.await;
    }
}

impl HookInput {
    /// Passes on a part of the output, and waits while the job is behind. Returns false if the job has ended.
    #[boxed]
    pub async fn write(&self, output: &[u8]) -> bool {
        self.0.send(hook::frames(output)).await.is_ok()
    }

    /// Ends the output. Any exit code but 0 fails the backup.
    #[boxed]
    pub async fn end(self, exit_code: i32) {
        let _ = self.0.send(hook::end(exit_code)).await;
    }
}

/// A value that cannot be written, such as a path that is not UTF-8, gives an empty line, which the child refuses.
fn line_of(value: &impl serde::Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).unwrap_or_default();
    line.push(b'\n');
    line
}

/// Runs the process to its end, and returns its last event.
async fn supervise(
    mut command: Command,
    on_start: OnStart,
    job: Vec<u8>,
    writes: mpsc::Receiver<Vec<u8>>,
    events: &mpsc::UnboundedSender<Event>,
) -> Result<Event> {
    let mut process = command.spawn().map_err(|error| crashed(format!("its process did not start: {error}")))?;
    if let Some(pid) = process.id() {
        on_start(pid);
    }
    let pipes = (process.stdin.take(), process.stdout.take(), process.stderr.take());
    let (Some(input), Some(output), Some(errors)) = pipes else { return Err(Error::internal("the job has no pipes")) };
    let feeder = tokio::spawn(feed(input, job, writes));
    let log = tokio::spawn(end_of_log(errors));
    let last = tokio::select! {
        last = forward(output, events) => last,
        () = events.closed() => Ok(None),
    };

    // With both pipes closed, a job that still runs cancels itself.
    feeder.abort();
    let status = timeout(CANCEL_GRACE + MARGIN, process.wait()).await;
    if status.is_err() {
        // A process that waits for a dead disk ends only when the disk answers, so nothing waits for it.
        let _ = process.start_kill();
    }
    match last? {
        Some(event) => Ok(event),
        None => {
            let log = timeout(MARGIN, log).await.ok().and_then(|joined| joined.ok()).unwrap_or_default();
            Err(crashed(describe_end(status.ok().and_then(|waited| waited.ok()), &log)))
        }
    }
}

async fn feed(mut input: ChildStdin, job: Vec<u8>, mut writes: mpsc::Receiver<Vec<u8>>) {
    let mut next = Some(job);
    while let Some(bytes) = next {
        if input.write_all(&bytes).await.is_err() {
            return;
        }
        next = writes.recv().await;
    }
}

/// Passes on all events but the last, which it returns. Returns `None` if the output ends before it.
async fn forward(output: ChildStdout, events: &mpsc::UnboundedSender<Event>) -> Result<Option<Event>> {
    let mut output = BufReader::new(output);
    let mut reported = None;
    loop {
        let mut line = Vec::new();
        let mut limited = (&mut output).take(MAX_EVENT_BYTES);
        // A child reports four times a second, even without progress, and ends a stalled job by itself.
        let read = timeout(STALL_LIMIT, limited.read_until(b'\n', &mut line)).await;
        let read = read.map_err(|_| Error::new(ErrorKind::Stalled, "its process sent nothing for 10 minutes"))?;
        if read.is_err() || (!line.ends_with(b"\n") && (line.len() as u64) < MAX_EVENT_BYTES) {
            return Ok(None);
        }
        match serde_json::from_slice(&line).map_err(|_| crashed("its process sent an invalid or overlong line"))? {
            last @ (Event::Done(_) | Event::Failed(_)) => return Ok(Some(last)),
            Event::Progress(progress) if reported.replace(progress) == Some(progress) => {}
            event => drop(events.send(event)),
        }
    }
}

async fn end_of_log(mut errors: ChildStderr) -> String {
    let mut log = Vec::new();
    while errors.read_buf(&mut log).await.is_ok_and(|length| length > 0) {
        log.drain(..log.len().saturating_sub(MAX_LOG_BYTES));
    }
    Vec::from_iter(String::from_utf8_lossy(&log).split_whitespace()).join(" ")
}

fn describe_end(status: Option<ExitStatus>, log: &str) -> String {
    let end = match status.map(|status| (status.signal(), status.code())) {
        Some((Some(libc::SIGKILL), _)) => {
            "was killed, perhaps because the host ran out of memory: a backup goes before the services do".to_owned()
        }
        Some((Some(signal), _)) => format!("ended by signal {signal}"),
        Some((None, Some(code))) => format!("exited with code {code} and no result"),
        _ => "gave no result".to_owned(),
    };
    if log.is_empty() { format!("its process {end}") } else { format!("its process {end} ({log})") }
}

fn crashed(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Crashed, message)
}
