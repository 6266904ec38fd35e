//! The receiving side of a folder copy. It drives the rounds, each of which brings the copy up to date once.
//!
//! A round has two passes over the source's listing. The first pass, the survey, removes what the source no longer has,
//! and adds up the totals and the room that the copy needs. The second pass copies. The final round runs while the
//! folder's writers are stopped. To keep that pause short, the final round skips the survey if an earlier round has
//! run.

mod batch;
mod files;
mod journal;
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
use batch::Editor;
use journal::Journal;
pub use journal::recover;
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
    protection: Protection,
}

enum Protection {
    /// No update has begun, so the copy has no state to lose.
    None,
    Updating {
        journal: Box<Journal>,
        /// The latest round was a last round, and succeeded.
        is_whole: bool,
    },
    Committed,
}

impl Protection {
    fn journal(&mut self) -> Option<&mut Journal> {
        match self {
            Protection::Updating { journal, .. } => Some(journal),
            Protection::None | Protection::Committed => None,
        }
    }
}

impl<S: Read + Write> Receiver<S> {
    /// Opens `root`, and makes it if only its parent exists. Rounds remove everything in it that the source lacks.
    pub fn new(root: &Path, stream: S) -> Result<Receiver<S>> {
        Ok(Receiver { stream, replica: Replica::open(root)? })
    }

    /// Copies what has changed, and syncs it to disk. After a [`RoundKind::Last`] round the copy is exact.
    ///
    /// `progress` is called up to 20 times a second, and at the end. After an error other than [`Error::Refused`] the
    /// copy is partial and this receiver is unusable; a new one on a new connection completes the copy. In an update,
    /// drop the receiver and call [`recover`] first.
    pub fn round(&mut self, kind: RoundKind, progress: &mut dyn FnMut(Progress)) -> Result<RoundSummary> {
        self.replica.round(kind, &mut self.stream, progress)
    }

    /// Begins an update: until [`commit`](Self::commit), [`recover`] can undo all further rounds.
    ///
    /// `journal` is a folder to create, outside the copy and on its mount. `number` must be higher than that of every
    /// committed update. From now on this receiver refuses rounds outside an update.
    pub fn begin_update(&mut self, journal: &Path, number: u64) -> Result<()> {
        self.replica.begin_update(journal, number)
    }

    /// Ends the update, whose latest round must be a successful [`RoundKind::Last`] one, and removes its journal.
    ///
    /// The caller stores the update's number first. That is the moment of the commit, which several copies can share:
    /// from then on [`recover`] keeps the update, whether or not this call succeeds.
    pub fn commit(&mut self) -> Result<()> {
        self.replica.commit()
    }
}

impl Replica {
    fn open(root: &Path) -> Result<Replica> {
        match std::fs::DirBuilder::new().mode(0o700).create(root) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            made => made.context("create", root.as_os_str().as_bytes())?,
        }
        let tree = Tree::open(root)?;
        Ok(Replica { tree, ledger: Ledger::default(), totals: None, has_failed: false, protection: Protection::None })
    }

    fn begin_update(&mut self, journal: &Path, number: u64) -> Result<()> {
        if self.has_failed {
            return Err(Error::Unusable);
        }
        if self.protection.journal().is_some() {
            return Err(Error::Update("the previous update is not committed"));
        }
        if number == 0 {
            return Err(Error::Update("the numbers of updates start at 1"));
        }
        if self.tree.contains(journal)? {
            return Err(Error::Update("the journal must not be inside the copy"));
        }
        let journal = Box::new(Journal::create(journal, number)?);
        self.protection = Protection::Updating { journal, is_whole: false };
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        match std::mem::replace(&mut self.protection, Protection::Committed) {
            Protection::Updating { journal, is_whole: true } => {
                journal.discard(&mut |identity| self.ledger.forget(&self.tree, identity))
            }
            unfinished => {
                self.protection = unfinished;
                Err(Error::Update("only an update that ends with a successful last round can be committed"))
            }
        }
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
        if matches!(self.protection, Protection::Committed) {
            return Err(Error::Update("a round outside an update would spoil the committed state"));
        }
        let result = self.copy(kind, &mut Wire::new(stream), progress);
        if let Protection::Updating { is_whole, .. } = &mut self.protection {
            *is_whole = kind == RoundKind::Last && result.is_ok();
        }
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
        receive_consent(wire)?;
        let started = Instant::now();
        let expected = match self.totals {
            Some(totals) if kind == RoundKind::Last => totals,
            _ => self.survey(kind, wire)?,
        };

        let mut meter = Meter::new(expected, progress);
        self.pass(kind, Purpose::Copy, &mut meter, wire)?;
        self.ledger.unsynced.sync(&self.tree)?;
        receive_consent(wire)?;
        let summary = meter.finish(started.elapsed());
        self.totals = Some(Totals { files: summary.files, bytes: summary.total_bytes });
        Ok(summary)
    }

    fn survey(&mut self, kind: RoundKind, wire: &mut Wire<'_>) -> Result<Totals> {
        let mut unreported = |_| {};
        let mut meter = Meter::new(Totals::default(), &mut unreported);
        self.pass(kind, Purpose::Survey, &mut meter, wire)?;
        Ok(meter.done())
    }

    fn pass(&mut self, kind: RoundKind, purpose: Purpose, meter: &mut Meter<'_>, wire: &mut Wire<'_>) -> Result<()> {
        let journal = self.protection.journal();
        Pass::new(Editor { tree: &self.tree, ledger: &mut self.ledger, journal, meter, kind }, purpose).run(wire)
    }
}

/// Receives the answer of one of the source's hooks.
fn receive_consent(wire: &mut Wire<'_>) -> Result<()> {
    match wire.receive()? {
        Reply::Accepted => Ok(()),
        Reply::Refused(text) => Err(Error::Refused(shortened(&text))),
        other => Err(other.into_error()),
    }
}
