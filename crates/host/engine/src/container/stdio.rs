//! Stdio of containers: output is read from their pipes or terminals, and goes to the log and to attached clients.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use skep_os::locked;

use super::{OutputChunk, StdStream};
use crate::boxed;
use crate::error::{EngineError, Result};

/// Bytes per read.
const CHUNK: usize = 16 * 1024;
/// Chunks queued for an attached client before the container has to wait for it.
const ATTACH_QUEUE: usize = 64;
/// Chunks that the pipes of an ended process can still hold, with a margin. A pipe has up to 1 MiB.
pub(crate) const LAST_CHUNKS: usize = 256;

/// A pipe or pty that is read or written without blocking.
pub(crate) type AsyncPipe = AsyncFd<OwnedFd>;

pub(crate) fn asynchronous(fd: OwnedFd, interest: Interest) -> std::io::Result<AsyncPipe> {
    rustix::io::ioctl_fionbio(&fd, true)?;
    crate::sys::watch::watch(fd, interest)
}

/// Waits for output and reads it; returns `None` at its end. A terminal returns EIO once its last process has closed
/// it.
pub(crate) async fn take_output<T>(
    pipe: &AsyncPipe,
    mut take: impl FnMut(&OwnedFd) -> std::io::Result<Option<T>>,
) -> Option<T> {
    loop {
        let mut ready = pipe.readable().await.ok()?;
        match ready.try_io(|pipe| take(pipe.get_ref())) {
            Ok(Ok(some)) => {
                // Reading a ready descriptor uses no budget, so a process with endless output would keep this thread
                // for itself.
                tokio::task::yield_now().await;
                return some;
            }
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Ok(Err(_)) => return None,
            Err(_would_block) => {}
        }
    }
}

/// Reads the next chunk of output into memory.
pub(crate) async fn read_chunk<T>(pipe: &AsyncPipe, mut see: impl FnMut(&[u8]) -> T) -> Option<T> {
    take_output(pipe, |fd| read_into(fd, &mut see)).await
}

pub(crate) fn read_into<T>(fd: &OwnedFd, see: impl FnOnce(&[u8]) -> T) -> std::io::Result<Option<T>> {
    // One buffer per thread, not per pipe: a host may have hundreds of silent pipes.
    thread_local!(static BUFFER: std::cell::RefCell<Vec<u8>> = std::cell::RefCell::new(vec![0; CHUNK]));
    BUFFER.with_borrow_mut(|buffer| {
        let got = rustix::io::read(fd, &mut buffer[..])?;
        Ok((got > 0).then(|| see(&buffer[..got])))
    })
}

async fn write_all(pipe: &AsyncPipe, mut data: &[u8]) -> std::io::Result<()> {
    while !data.is_empty() {
        let written =
            pipe.async_io(Interest::WRITABLE, |fd| Ok(rustix::io::write(fd, &data[..data.len().min(CHUNK)])?)).await?;
        data = &data[written..];
    }
    Ok(())
}

/// Clients that are attached to a container's output.
#[derive(Debug, Default)]
pub(crate) struct Hub {
    attached: Mutex<Clients>,
}

#[derive(Debug, Default)]
struct Clients {
    senders: Vec<mpsc::Sender<OutputChunk>>,
    /// Has a token for each stream that a client still reads.
    reading: TaskTracker,
    /// Cancelled once the process has ended.
    exited: CancellationToken,
}

impl Hub {
    /// Returns the output from now on. It counts as read when it is dropped.
    pub(crate) fn subscribe(&self) -> impl Stream<Item = OutputChunk> + Send + use<> {
        let (sender, receiver) = mpsc::channel(ATTACH_QUEUE + LAST_CHUNKS);
        let mut clients = self.clients();
        clients.senders.retain(|other| !other.is_closed());
        clients.senders.push(sender);
        let token = clients.reading.token();
        ReceiverStream::new(receiver).inspect(move |_| {
            let _held_by_the_stream = &token;
        })
    }

    fn clients(&self) -> std::sync::MutexGuard<'_, Clients> {
        locked(&self.attached)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.clients().senders.is_empty()
    }

    /// Waits for the slowest client, as Docker does, because the output of `docker run` must be complete.
    pub(crate) async fn publish(&self, stream: StdStream, data: Bytes) {
        let senders = self.clients().senders.clone();
        let exited = self.exited();
        let mut gone = false;
        for sender in senders {
            // Until the process ends, a part of the queue is kept free for its last output.
            drop(exited.run_until_cancelled(sender.reserve_many(LAST_CHUNKS)).await);
            gone |= sender.send(OutputChunk { stream, data: data.clone() }).await.is_err();
        }
        if gone {
            self.clients().senders.retain(|s| !s.is_closed());
        }
    }

    /// Returns a token that is cancelled when the present process has ended.
    pub(crate) fn exited(&self) -> CancellationToken {
        self.clients().exited.clone()
    }

    /// Lets the rest of the output be queued for slow clients, so that the run can end without them.
    pub(crate) fn process_has_exited(&self) {
        self.clients().exited.cancel();
    }

    /// Ends the output of all attached clients.
    pub(crate) fn end(&self) {
        drop(std::mem::take(&mut *self.clients()));
    }

    /// Ends the output of all attached clients, and waits until they have everything.
    pub(crate) async fn finish(&self) {
        let Clients { senders, reading, .. } = std::mem::take(&mut *self.clients());
        drop(senders);
        reading.close();
        reading.wait().await;
    }
}

/// A container's stdin, which is open only while it runs.
#[derive(Debug)]
pub(crate) struct StdinSlot {
    state: watch::Sender<StdinState>,
}

#[derive(Clone, Debug)]
pub(crate) enum StdinState {
    /// Not started yet: writers wait.
    Waiting,
    Open(Arc<AsyncPipe>),
    Closed,
}

impl Default for StdinSlot {
    fn default() -> Self {
        Self { state: watch::channel(StdinState::Waiting).0 }
    }
}

impl StdinSlot {
    pub(crate) fn set(&self, state: StdinState) {
        self.state.send_replace(state);
    }

    async fn wait(&self) -> Result<Arc<AsyncPipe>> {
        let mut receiver = self.state.subscribe();
        let state = receiver
            .wait_for(|s| !matches!(s, StdinState::Waiting))
            .await
            .map_err(|_| EngineError::Conflict("the container is gone".to_owned()))?
            .clone();
        match state {
            StdinState::Open(pipe) => Ok(pipe),
            StdinState::Waiting | StdinState::Closed => Err(EngineError::Conflict("stdin is closed".to_owned())),
        }
    }
}

/// The writing end of a process's stdin.
pub struct StdinWriter {
    ends_on_drop: bool,
    target: Target,
    /// Called when the input ends.
    on_close: Option<Box<dyn FnOnce() + Send>>,
    /// Called when it is dropped after [`Self::keep_open_on_drop`], before its pipe closes.
    on_cut: Option<Box<dyn FnOnce() + Send>>,
}

enum Target {
    Container(Arc<StdinSlot>),
    Own(Arc<AsyncPipe>),
}

impl std::fmt::Debug for StdinWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StdinWriter")
    }
}

impl StdinWriter {
    pub(crate) fn of_container(slot: Arc<StdinSlot>, on_close: Option<Box<dyn FnOnce() + Send>>) -> Self {
        Self { target: Target::Container(slot), on_close, on_cut: None, ends_on_drop: true }
    }

    pub(crate) fn own(pipe: Arc<AsyncPipe>) -> Self {
        Self { target: Target::Own(pipe), on_close: None, on_cut: None, ends_on_drop: true }
    }

    /// An exec's pipe cannot outlive its writer. So `on_cut` must end the process before that reads an end of file.
    pub(crate) fn with_on_cut(mut self, on_cut: impl FnOnce() + Send + 'static) -> Self {
        self.on_cut = Some(Box::new(on_cut));
        self
    }

    /// Writes all of it; waits while the process does not read.
    #[boxed]
    pub async fn write_all(&mut self, data: &[u8]) -> Result<()> {
        let failed = |e: std::io::Error| EngineError::Conflict(format!("failed to write to stdin: {e}"));
        match &self.target {
            Target::Container(slot) => write_all(&*slot.wait().await?, data).await.map_err(failed),
            Target::Own(pipe) => write_all(pipe, data).await.map_err(failed),
        }
    }

    /// From now on only [`Self::close`] ends the input. Without that, a container waits, and an exec is killed.
    pub fn keep_open_on_drop(&mut self) {
        self.ends_on_drop = false;
    }

    /// Ends the input: the process reads end of file (a tty gets nothing).
    #[boxed]
    pub async fn close(mut self) -> Result<()> {
        self.ends_on_drop = true;
        if let Target::Container(slot) = &self.target {
            // If the input ends before the container starts, it is closed after the start.
            let _ = slot.wait().await;
        }
        Ok(())
    }
}

impl Drop for StdinWriter {
    fn drop(&mut self) {
        if let Some(call) = if self.ends_on_drop { self.on_close.take() } else { self.on_cut.take() } {
            call();
        }
    }
}

/// Sets the window size of a pty.
pub(crate) fn resize(pty: impl AsFd, height: u16, width: u16) -> std::io::Result<()> {
    let size = rustix::termios::Winsize { ws_row: height, ws_col: width, ws_xpixel: 0, ws_ypixel: 0 };
    Ok(rustix::termios::tcsetwinsize(pty, size)?)
}

/// Gives a terminal its size if it has started without one: the client was late, or the supervisor is an older one.
pub(crate) fn set_first_size(pty: &OwnedFd, [height, width]: [u16; 2]) {
    if rustix::termios::tcgetwinsize(pty).is_ok_and(|size| size.ws_row == 0) {
        let _ = resize(pty, height, width);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_have_left_a_silent_container_are_forgotten() {
        let hub = Hub::default();
        (0..100).for_each(|_| drop(hub.subscribe()));
        assert_eq!(hub.clients().senders.len(), 1);
    }

    #[tokio::test]
    async fn output_is_finished_when_every_client_has_dropped_it() {
        let hub = Hub::default();
        let mut output = Box::pin(hub.subscribe());
        hub.publish(StdStream::Stdout, Bytes::from_static(b"last")).await;
        let mut finished = Box::pin(hub.finish());
        assert!(futures_util::poll!(&mut finished).is_pending());
        assert_eq!(output.next().await.map(|chunk| chunk.data), Some(Bytes::from_static(b"last")));
        assert!(output.next().await.is_none() && futures_util::poll!(&mut finished).is_pending());
        drop(output);
        finished.await;
    }
}
