//! Runs *hooks*: shell commands in a running container whose output must arrive complete, such as a database dump for a
//! backup.
//!
//! A hook differs from `docker exec` in two ways. `docker exec` drops output that is still unread one second after the
//! command has ended, but a hook delivers all output. `docker exec` leaves the command running when the client
//! disconnects, but a hook's command is killed.

use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use skep_model::data::backup::hook_words;
use tokio::io::Interest;

use super::Engine;
use super::exec::Exec;
use crate::boxed;
use crate::container::{AsyncPipe, ExecConfig, asynchronous, read_into};
use crate::error::{EngineError, Result};

/// Bytes kept of the end of stderr.
const ERROR_BYTES: usize = 1024;
/// Time for which the output may stay open and silent after the shell has ended.
const SILENCE_AFTER_EXIT: Duration = Duration::from_secs(10);

/// A command that runs. Dropping it kills the command and the processes that it has started.
#[derive(Debug)]
pub struct Hook {
    exec: Arc<Exec>,
    stdin: Option<OwnedFd>,
    /// The pipes are `None` once they have ended.
    stdout: Option<AsyncPipe>,
    stderr: Option<AsyncPipe>,
    last_errors: Vec<u8>,
    exit_code: Option<i32>,
}

impl Engine {
    /// Starts `sh -c COMMAND` in a running container, as its user. Waits for the thaw if it is frozen.
    #[boxed]
    pub async fn start_hook(&self, key: &str, command: &str) -> Result<Hook> {
        self.start_hook_as(key, hook_words(command), String::new()).await
    }

    /// The same for a command without a shell. An empty `user` is the container's.
    #[boxed]
    pub async fn start_hook_as(&self, key: &str, cmd: Vec<String>, user: String) -> Result<Hook> {
        let config = ExecConfig { cmd, user, attach_stdout: true, attach_stderr: true, ..ExecConfig::default() };
        self.launch_hook(key, config).await
    }

    /// Runs a shell command with a file as its input, and discards its output. It must read all of the file.
    #[boxed]
    pub async fn feed_command(&self, key: &str, command: &str, mut input: tokio::fs::File) -> Result<()> {
        let config = ExecConfig {
            cmd: hook_words(command),
            attach_stdin: true,
            attach_stdout: true,
            attach_stderr: true,
            ..ExecConfig::default()
        };
        let mut hook = self.launch_hook(key, config).await?;
        let stdin = hook.stdin.take().ok_or_else(|| std::io::Error::other("the supervisor sent no pipe"));
        let feed = async {
            let mut pipe = tokio::net::unix::pipe::Sender::from_owned_fd(stdin?)?;
            tokio::io::copy_buf(&mut tokio::io::BufReader::with_capacity(1 << 18, &mut input), &mut pipe).await
        };
        let drain = async {
            while hook.next_chunk().await?.is_some() {}
            Ok::<_, EngineError>(())
        };
        // The command's own error says more than the broken pipe.
        let (fed, ()) = tokio::try_join!(async { Ok(feed.await) }, drain)?;
        fed.map(drop)
            .map_err(|error| EngineError::Conflict(format!("the command did not read all of its input: {error}")))
    }

    async fn launch_hook(&self, key: &str, config: ExecConfig) -> Result<Hook> {
        let exec = self.exec(&self.exec_create(key, config).await?)?;
        let engine = self.clone();
        // A task of its own, so that a command whose caller is cancelled during the start is killed, too.
        let starting = self.inner.tasks.spawn(async move {
            let stdio = engine.exec_launch(&exec, true).await?.stdio;
            let mut hook =
                Hook { exec, stdin: stdio.stdin, stdout: None, stderr: None, last_errors: Vec::new(), exit_code: None };
            hook.stdout = Some(readable(stdio.stdout)?);
            hook.stderr = Some(readable(stdio.stderr)?);
            Ok(hook)
        });
        starting.await.map_err(|error| EngineError::Internal(format!("failed to start the hook: {error}")))?
    }
}

fn readable(pipe: Option<OwnedFd>) -> Result<AsyncPipe> {
    let pipe = pipe.ok_or_else(|| std::io::Error::other("the supervisor sent no pipe"));
    pipe.and_then(|pipe| asynchronous(pipe, Interest::READABLE))
        .map_err(|error| EngineError::Internal(format!("failed to connect the hook's output: {error}")))
}

/// Waits until the pipe has output or has ended, without taking anything.
async fn has_news(pipe: Option<&AsyncPipe>) {
    match pipe {
        Some(pipe) => drop(pipe.readable().await),
        None => std::future::pending().await,
    }
}

/// Takes what the pipe has now. At its end, the pipe is dropped.
fn take(slot: &mut Option<AsyncPipe>) -> Result<Option<Bytes>> {
    let Some(pipe) = slot else { return Ok(None) };
    match pipe.try_io(Interest::READABLE, |pipe| read_into(pipe, Bytes::copy_from_slice)) {
        Ok(Some(data)) => Ok(Some(data)),
        Ok(None) => {
            *slot = None;
            Ok(None)
        }
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
        Err(error) => Err(EngineError::Internal(format!("failed to read the hook's output: {error}"))),
    }
}

impl Hook {
    /// Returns the next piece of stdout; the command waits while nobody asks. `None` means that the output is complete
    /// and the exit code is 0. Any other end is an error, with the end of stderr. Cancelling the call loses nothing.
    #[boxed]
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        loop {
            tokio::task::consume_budget().await;
            if let Some(data) = take(&mut self.stderr)? {
                self.keep_errors(&data);
            }
            if let Some(data) = take(&mut self.stdout)? {
                return Ok(Some(data));
            }
            match self.exit_code {
                Some(0) if self.stdout.is_none() => return Ok(None),
                Some(0) | None => {}
                Some(code) => return Err(self.failure(code)),
            }
            tokio::select! {
                () = has_news(self.stdout.as_ref()) => {}
                () = has_news(self.stderr.as_ref()) => {}
                code = self.exec.exit_code(), if self.exit_code.is_none() => self.exit_code = Some(code),
                () = tokio::time::sleep(SILENCE_AFTER_EXIT), if self.exit_code.is_some() => {
                    return Err(EngineError::Conflict(
                        "the hook has ended, but a process that it started keeps its output open; make the hook wait \
                         for that process"
                            .to_owned(),
                    ));
                }
            }
        }
    }

    fn keep_errors(&mut self, data: &[u8]) {
        self.last_errors.extend_from_slice(data);
        self.last_errors.drain(..self.last_errors.len().saturating_sub(ERROR_BYTES));
    }

    fn failure(&mut self, code: i32) -> EngineError {
        // A pipe holds 1 MiB. The limit is for a process that is left over and goes on writing.
        const MAX_READS: usize = 100;
        if let Some(pipe) = self.stderr.take() {
            // The runtime may not know yet that the pipe is readable, so it is not asked.
            let read = || read_into(pipe.get_ref(), Bytes::copy_from_slice).ok().flatten();
            std::iter::from_fn(read).take(MAX_READS).for_each(|data| self.keep_errors(&data));
        }
        EngineError::Conflict(match String::from_utf8_lossy(&self.last_errors).trim() {
            "" => format!("the hook ended with exit code {code}"),
            errors => format!("the hook ended with exit code {code}: {errors}"),
        })
    }
}

impl Drop for Hook {
    fn drop(&mut self) {
        // The runtime gives an exec a process group of its own, whose number is in use while it has members.
        let may_have_members = self.exec.is_running() || self.stdout.is_some();
        if may_have_members && let Some(group) = rustix::process::Pid::from_raw(self.exec.pid()) {
            let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        }
    }
}
