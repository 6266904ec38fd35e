//! Implements `docker logs` and `docker attach`, which stream a container's past and new output.

use std::sync::Arc;

use futures_util::StreamExt;
use skep_os::{locked, try_blocking};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::Engine;
use crate::boxed;
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::handle::Container;
use crate::logs::LogReader;

/// Blocks of records queued for a slow client.
const LOG_QUEUE: usize = 2;

impl Engine {
    #[boxed]
    pub async fn logs(&self, key: &str, request: LogsRequest) -> Result<LogStream> {
        let container = self.find(key)?;
        if !request.stdout && !request.stderr {
            return Err(EngineError::Invalid("You must choose at least one stream".to_owned()));
        }
        if request.follow && container.record().state.status == Status::Created {
            // Waits for a start that is under way, whose output the client wants.
            drop(container.operation.lock().await);
        }
        let record = container.record();
        // A user's container may never be started. The agent is about to start that of a task.
        let is_idle = match record.state.status {
            Status::Created => record.task.is_none(),
            status => matches!(status, Status::Exited | Status::Dead),
        };
        if !crate::logs::readable(&record.host_config.log_config) {
            return Err(EngineError::NotImplemented("configured logging driver does not support reading".to_owned()));
        }
        // Subscribed before reading, so that nothing written in between is missed.
        let mut grown = container.log_grown.subscribe();
        let mut run_state = container.run_state.subscribe();
        let path = record.log_path.clone();
        let wanted = request.clone();
        let mut reader =
            try_blocking(move || LogReader::open(&path, wanted).map_err(EngineError::file("failed to read", path)))
                .await?;
        let (sender, receiver) = mpsc::channel(LOG_QUEUE);
        let closing = self.inner.closing.clone();
        let follow = async move {
            loop {
                // Checked before reading, so that everything written before the end is read.
                let over = {
                    let run_state = run_state.borrow_and_update();
                    let ended = match record.pod() {
                        Some(_) => run_state.has_pod_ended,
                        None => is_idle || run_state.exits > 0 || !run_state.error.is_empty(),
                    };
                    run_state.removed || (ended && !run_state.alive && !run_state.restarting)
                };
                grown.mark_unchanged();
                let read = try_blocking(move || {
                    let mut records = Vec::new();
                    let more = reader
                        .next(&mut records)
                        .map_err(|error| EngineError::Internal(format!("failed to read the log: {error}")))?;
                    Ok((reader, records, more))
                });
                let (records, more);
                (reader, records, more) = match read.await {
                    Ok(read) => read,
                    Err(error) => return drop(sender.send(vec![Err(error)]).await),
                };
                if !matches!(
                    closing.run_until_cancelled(sender.send(records.into_iter().map(Ok).collect())).await,
                    Some(Ok(()))
                ) {
                    return;
                }
                if more {
                    continue;
                }
                if over || !request.follow {
                    return;
                }
                tokio::select! {
                    changed = grown.changed() => if changed.is_err() { return },
                    changed = run_state.changed() => if changed.is_err() { return },
                    () = sender.closed() => return,
                    () = closing.cancelled() => return,
                }
            }
        };
        self.inner.tasks.spawn(follow);
        Ok(ReceiverStream::new(receiver).flat_map(futures_util::stream::iter).boxed())
    }

    /// Attaches to a container that runs or is about to start.
    #[boxed]
    pub async fn attach(&self, key: &str, request: AttachRequest) -> Result<Attached> {
        let container = self.find(key)?;
        let record = container.record();
        match record.state.status {
            Status::Paused => {
                return Err(EngineError::Conflict(format!(
                    "container {} is paused, unpause the container before attach",
                    record.id
                )));
            }
            Status::Restarting => {
                return Err(EngineError::Conflict(format!(
                    "container {} is restarting, wait until the container is running",
                    record.id
                )));
            }
            _ => {}
        }
        // Subscribed before the log is read: a line may then come twice, but none gets lost.
        let live = request.stream.then(|| container.hub.subscribe());
        let replay: OutputStream = if request.logs {
            let logs = LogsRequest { stdout: request.stdout, stderr: request.stderr, ..LogsRequest::default() };
            let records = self.logs(key, logs).await?;
            records.map(|r| r.map(|r| OutputChunk { stream: r.stream, data: r.data })).boxed()
        } else {
            futures_util::stream::empty().boxed()
        };
        let (stdout, stderr) = (request.stdout, request.stderr);
        let output = match live {
            Some(receiver) => {
                let asked = move |chunk: &OutputChunk| if chunk.stream == StdStream::Stderr { stderr } else { stdout };
                let live = receiver.filter(move |c| std::future::ready(asked(c))).map(Ok);
                replay.chain(live).boxed()
            }
            None => replay,
        };
        let stdin = (request.stdin && request.stream && record.config.open_stdin).then(|| self.stdin_of(&container));
        self.emit(&record, "attach", &[]);
        Ok(Attached { tty: record.config.tty, stdin, output })
    }

    fn stdin_of(&self, container: &Arc<Container>) -> StdinWriter {
        let config = &container.record().config;
        let closes = config.stdin_once && !config.tty;
        let on_close = closes.then(|| {
            let engine = self.clone();
            let container = Arc::clone(container);
            let runtime = tokio::runtime::Handle::current();
            Box::new(move || {
                container.stdin.set(StdinState::Closed);
                let id = container.id.to_string();
                let tasks = engine.inner.tasks.clone();
                // The supervisor also has the pipe open, for the next daemon.
                tasks.spawn_on(
                    async move {
                        if let Ok(connection) = engine.connection() {
                            let _ = connection.close_stdin(&id).await;
                        }
                    },
                    &runtime,
                );
            }) as Box<dyn FnOnce() + Send>
        });
        StdinWriter::of_container(Arc::clone(&container.stdin), on_close)
    }

    #[boxed]
    pub async fn resize(&self, key: &str, height: u16, width: u16) -> Result<()> {
        let container = self.find(key)?;
        let pty = locked(&container.run).pty.clone();
        let Some(pty) = pty else {
            if container.record().state.status.is_alive() {
                return Ok(());
            }
            return Err(EngineError::NotRunning(container.id.to_string()));
        };
        resize(&*pty, height, width).map_err(|e| EngineError::Internal(format!("failed to resize tty: {e}")))?;
        let size = [("height", height.to_string()), ("width", width.to_string())];
        self.emit(&container.record(), "resize", &size);
        Ok(())
    }
}
