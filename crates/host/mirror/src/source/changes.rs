//! Detects source files that change while they are copied. In the final round of copying, when all writers should have
//! stopped, such a change is an error.
//!
//! The next round may skip an unchanged file only if the file has a *stamp*, which is its inode number and ctime. A
//! file gets a stamp only if any later write is sure to change its ctime (see `settled.rs`). Files without a stamp are
//! read again in the next round.

use std::num::NonZeroU64;
use std::time::Duration;

use crate::error::{Context, Error, Result};
use crate::metadata::Status;
use crate::protocol::Stamp;
use crate::round::RoundKind;
use crate::settled::{ChangeTimes, now};
use crate::tree::Tree;

pub(super) struct Changes {
    times: ChangeTimes,
    /// Start of the round in nanoseconds, if it is a last round.
    forbidden_since: Option<i64>,
}

impl Changes {
    pub(super) fn new(tree: &Tree, margin: Duration) -> Result<Changes> {
        let times = ChangeTimes::settling_in(margin, tree.root()).context("examine the file system of", b"")?;
        Ok(Changes { times, forbidden_since: None })
    }

    /// A last round needs no sync: the stamps that it compares rest on the sync of an earlier round.
    pub(super) fn begin_round(&mut self, kind: RoundKind, tree: &Tree) -> Result<()> {
        self.forbidden_since = (kind == RoundKind::Last).then(now);
        if kind == RoundKind::Live {
            self.times.sync(tree.root()).context("sync the file system of", b"")?;
        }
        Ok(())
    }

    pub(super) fn stamp(&self, status: &Status) -> Option<Stamp> {
        let is_settled = self.times.is_settled(status.identity.device, status.changed.into());
        let inode = NonZeroU64::new(status.identity.inode)?;
        is_settled.then_some(Stamp { inode, changed: status.changed })
    }

    pub(super) fn are_forbidden(&self) -> bool {
        self.forbidden_since.is_some()
    }

    /// Reports a change of `path`, which is an error in a last round.
    pub(super) fn noticed(&self, path: &[u8]) -> Result<()> {
        if self.are_forbidden() { Err(Error::changed(path)) } else { Ok(()) }
    }

    /// Fails if the inode has changed since the start of a last round. A ctime in the future is from before the clock
    /// was set back, and must not fail every round.
    pub(super) fn check(&self, status: &Status, path: &[u8]) -> Result<()> {
        match self.forbidden_since {
            Some(start) if status.changed > start && status.changed <= now() => Err(Error::changed(path)),
            _ => Ok(()),
        }
    }
}
