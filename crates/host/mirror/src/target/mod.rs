//! The target's side: drives the rounds.
//!
//! A round has two passes over the source's listing. The survey removes what the source no longer has, and adds up the
//! totals and the room that the copy needs. The second pass copies. A last round that follows another round skips the
//! survey, to keep the pause short.

mod files;
mod ledger;
mod meter;
mod pass;
mod remove;
mod room;
mod unsynced;

use std::io::{ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::Instant;

use crate::error::{Context, Error, Result};
use crate::protocol::{Reply, Request, VERSION, shortened};
use crate::round::{Progress, RoundKind, RoundSummary};
use crate::tree::Tree;
use crate::wire::{Stream, Wire};
use ledger::Ledger;
use meter::{Meter, Totals};
use pass::{Pass, Purpose};

/// The target of a copy, for one connection to a source.
///
/// It remembers the files that it has copied, so that a later round reads only the changed ones. Nothing else may write
/// to the folder while it exists. A new `Receiver` trusts nothing that it finds there, and compares it by hashes.
pub struct Receiver<S> {
    stream: S,
    replica: Replica,
}

/// The part of a receiver that does not depend on the stream's type.
struct Replica {
    tree: Tree,
    ledger: Ledger,
    /// Totals of the latest round.
    totals: Option<Totals>,
    has_failed: bool,
}

impl<S: Read + Write> Receiver<S> {
    /// Opens `root`, and makes it if only its parent exists. Rounds remove everything in it that the source lacks.
    pub fn new(root: &Path, stream: S) -> Result<Receiver<S>> {
        Ok(Receiver { stream, replica: Replica::open(root)? })
    }

    /// Copies what has changed, and syncs it to disk. After a [`RoundKind::Last`] round the copy is exact.
    ///
    /// `progress` is called up to 20 times a second, and at the end. After an error other than [`Error::Refused`] the
    /// copy is partial and this receiver is unusable; a new one on a new connection completes the copy.
    pub fn round(&mut self, kind: RoundKind, progress: &mut dyn FnMut(Progress)) -> Result<RoundSummary> {
        self.replica.round(kind, &mut self.stream, progress)
    }
}

impl Replica {
    fn open(root: &Path) -> Result<Replica> {
        match std::fs::DirBuilder::new().mode(0o700).create(root) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            made => made.context("create", root.as_os_str().as_bytes())?,
        }
        Ok(Replica { tree: Tree::open(root)?, ledger: Ledger::default(), totals: None, has_failed: false })
    }

    fn round(
        &mut self,
        kind: RoundKind,
        stream: &mut dyn Stream,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<RoundSummary> {
        if self.has_failed {
            return Err(Error::Unusable);
        }
        let result = self.copy(kind, &mut Wire::new(stream), progress);
        self.has_failed = !matches!(result, Ok(_) | Err(Error::Refused(_)));
        result
    }

    fn copy(
        &mut self,
        kind: RoundKind,
        wire: &mut Wire<'_>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<RoundSummary> {
        wire.send(&Request::Begin { version: VERSION, kind })?;
        match wire.receive()? {
            Reply::Accepted => {}
            Reply::Refused(text) => return Err(Error::Refused(shortened(&text))),
            other => return Err(other.into_error()),
        }
        let started = Instant::now();
        let expected = match self.totals {
            Some(totals) if kind == RoundKind::Last => totals,
            _ => self.survey(kind, wire)?,
        };

        let mut meter = Meter::new(expected, progress);
        Pass::new(&self.tree, &mut self.ledger, &mut meter, kind, Purpose::Copy).run(wire)?;
        self.ledger.unsynced.sync(&self.tree)?;
        let summary = meter.finish(started.elapsed());
        self.totals = Some(Totals { files: summary.files, bytes: summary.total_bytes });
        Ok(summary)
    }

    fn survey(&mut self, kind: RoundKind, wire: &mut Wire<'_>) -> Result<Totals> {
        let mut unreported = |_| {};
        let mut meter = Meter::new(Totals::default(), &mut unreported);
        Pass::new(&self.tree, &mut self.ledger, &mut meter, kind, Purpose::Survey).run(wire)?;
        Ok(meter.done())
    }
}
