//! Rules about files that change: when a ctime proves that a file is unchanged, and when a change is an error.
//!
//! A write through `mmap` sets the ctime only if it dirties a clean page. Further writes to that page leave no trace.
//! So a live round first syncs the file system, which makes all pages clean. A file whose ctime is older than that
//! sync has had no page dirtied since, and its next write will show. Only such a file gets a stamp; the target reads
//! the others again in the next round.

use std::num::NonZeroU64;
use std::time::{Duration, Instant, SystemTime};

use crate::error::{Context, Error, Result};
use crate::metadata::Status;
use crate::protocol::Stamp;
use crate::round::RoundKind;
use crate::tree::Tree;

/// A ctime must be this much older than the sync. It covers coarse timestamps, and writes that were under way.
pub(super) const MARGIN: Duration = Duration::from_secs(2);

/// Magic numbers of ext4, XFS, Btrfs and F2FS, which set the ctime when a mapped page becomes dirty. tmpfs does not.
/// On file systems that are not listed, every round reads every file.
const TRACKING_FILE_SYSTEMS: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];

pub(super) struct Changes {
    margin: Duration,
    are_tracked: bool,
    /// Start of the latest sync, by the wall clock in nanoseconds and by the monotonic clock.
    synced: Option<(i64, Instant)>,
    /// Start of the round in nanoseconds, if it is a last round.
    forbidden_since: Option<i64>,
}

impl Changes {
    pub(super) fn new(tree: &Tree, margin: Duration) -> Result<Changes> {
        let magic = rustix::fs::fstatfs(tree.root()).context("examine the file system of", b"")?.f_type as u32;
        Ok(Changes { margin, are_tracked: TRACKING_FILE_SYSTEMS.contains(&magic), synced: None, forbidden_since: None })
    }

    /// A last round needs no sync: the stamps that it compares rest on the sync of an earlier round.
    pub(super) fn begin_round(&mut self, kind: RoundKind, tree: &Tree) -> Result<()> {
        self.forbidden_since = (kind == RoundKind::Last).then(now);
        if kind == RoundKind::Live && self.are_tracked {
            self.synced = Some((now(), Instant::now()));
            tree.sync()?;
        }
        Ok(())
    }

    pub(super) fn stamp(&self, status: &Status, tree: &Tree) -> Option<Stamp> {
        let (wall, monotonic) = self.synced?;
        // If the clock was set back since the sync, later writes have earlier times.
        let synced = wall.min(now().saturating_sub(nanos(monotonic.elapsed())));
        let is_settled = status.changed < synced.saturating_sub(nanos(self.margin));
        let inode = NonZeroU64::new(status.identity.inode)?;
        (is_settled && tree.is_on_root_device(status.identity)).then_some(Stamp { inode, changed: status.changed })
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

fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, nanos)
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
