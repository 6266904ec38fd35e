//! Makes a consistent point-in-time copy of a volume that is in use, in a folder on the same host.
//!
//! The files are copied in several passes, as for a volume's standby copy on another node (ADR 0031). The containers
//! that write to the volume are frozen only for the last pass, which copies just the latest changes.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use skep_engine::{Engine, Frozen};
use skep_mirror::{Hooks, Receiver, RoundKind, serve};
use skep_model::error::sentence;
use tokio::runtime::Handle;

/// After a longer first round, a second one takes up its changes before the freeze.
const SHORT_ROUND: Duration = Duration::from_secs(1);

/// Freezes a volume's writers for the last round. Dropping it thaws.
pub(super) struct Freezer<'a> {
    engine: &'a Engine,
    runtime: &'a Handle,
    volume: &'a str,
    max_pause: Duration,
    frozen: Option<Frozen>,
}

impl<'a> Freezer<'a> {
    pub(super) fn new(engine: &'a Engine, runtime: &'a Handle, volume: &'a str, max_pause: Duration) -> Self {
        Self { engine, runtime, volume, max_pause, frozen: None }
    }
}

impl Hooks for Freezer<'_> {
    fn before_round(&mut self, kind: RoundKind) -> Result<(), String> {
        if kind == RoundKind::Last {
            let freeze = self.engine.freeze([self.volume.to_owned()].into(), self.max_pause);
            self.frozen = Some(self.runtime.block_on(freeze).map_err(|error| sentence(&error))?);
        }
        Ok(())
    }

    fn after_reading(&mut self, _: RoundKind) -> Result<(), String> {
        let Some(frozen) = self.frozen.take() else { return Ok(()) };
        self.runtime.block_on(frozen.thaw()).map(drop).map_err(|error| sentence(&error))
    }
}

/// Creates `to`, and returns when it is synced. Blocks.
pub(super) fn copy(from: &Path, to: &Path, freezer: Freezer<'_>, progress: &dyn Fn(u64, u64)) -> Result<(), String> {
    let (reading_end, writing_end) = UnixStream::pair().map_err(|error| error.to_string())?;
    std::thread::scope(|scope| {
        // The receiver gets the errors of this thread, which ends when the receiver closes its stream.
        let reader = std::thread::Builder::new().name("volume-reader".to_owned());
        reader.spawn_scoped(scope, move || serve(from, reading_end, freezer)).map_err(|error| error.to_string())?;
        receive(to, writing_end, progress).map_err(|error| error.to_string())
    })
}

fn receive(to: &Path, stream: UnixStream, progress: &dyn Fn(u64, u64)) -> skep_mirror::Result<()> {
    let mut receiver = Receiver::new(to, stream)?;
    let first = receiver.round(RoundKind::Live, &mut |state| progress(state.bytes_done, state.bytes_total))?;
    if first.duration > SHORT_ROUND {
        receiver.round(RoundKind::Live, &mut drop)?;
    }
    receiver.round(RoundKind::Last, &mut drop).map(drop)
}
