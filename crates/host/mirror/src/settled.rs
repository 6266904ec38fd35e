//! The rule for when an unchanged ctime proves that a file has not changed. Folder copies and backups both use this
//! rule to skip files.
//!
//! A write through `mmap` sets the ctime only if it dirties a clean page. Further writes to that page leave no trace.
//! So a reader first syncs the file system, which makes all pages clean. A file whose ctime is older than that sync has
//! had no page dirtied since, and its next write will show. Such a file is *settled*; any other must be read again.

use std::io;
use std::os::fd::AsFd;
use std::time::{Duration, Instant, SystemTime};

/// A ctime must be this much older than the sync. It covers coarse timestamps, and writes that were under way.
pub const SETTLING_TIME: Duration = Duration::from_secs(2);

/// Magic numbers of ext4, XFS, Btrfs and F2FS, which set the ctime when a mapped page becomes dirty. tmpfs does not.
const TRACKING_FILE_SYSTEMS: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];

/// Decides which files below one folder are settled.
#[derive(Clone, Copy, Debug)]
pub struct ChangeTimes {
    settling_time: Duration,
    /// The folder's device, if its file system records every change in the ctime.
    tracked_device: Option<u64>,
    /// Start of the latest sync, by the wall clock in nanoseconds and by the monotonic clock.
    synced: Option<(i64, Instant)>,
}

impl ChangeTimes {
    /// No file is settled before the first [`sync`](Self::sync).
    pub fn of(folder: impl AsFd) -> io::Result<Self> {
        Self::settling_in(SETTLING_TIME, folder)
    }

    pub(crate) fn settling_in(settling_time: Duration, folder: impl AsFd) -> io::Result<Self> {
        let is_tracked = TRACKING_FILE_SYSTEMS.contains(&(rustix::fs::fstatfs(&folder)?.f_type as u32));
        let device = rustix::fs::fstat(&folder)?.st_dev;
        Ok(Self { settling_time, tracked_device: is_tracked.then_some(device), synced: None })
    }

    /// Returns false if no file can ever be settled.
    pub fn are_tracked(&self) -> bool {
        self.tracked_device.is_some()
    }

    /// Syncs the folder's file system, if that can settle its files.
    pub fn sync(&mut self, folder: impl AsFd) -> io::Result<()> {
        if self.are_tracked() {
            let began = (now(), Instant::now());
            rustix::fs::syncfs(folder)?;
            self.synced = Some(began);
        }
        Ok(())
    }

    /// Whether the next change of an inode on `device` will give it another ctime than this one, in nanoseconds.
    pub fn is_settled(&self, device: u64, ctime: i128) -> bool {
        let Some((wall, monotonic)) = self.synced else { return false };
        // If the clock was set back since the sync, later writes have earlier times.
        let synced = wall.min(now().saturating_sub(nanos(monotonic.elapsed())));
        self.tracked_device == Some(device) && ctime < i128::from(synced.saturating_sub(nanos(self.settling_time)))
    }
}

/// Wall clock in nanoseconds.
pub(crate) fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, nanos)
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVICE: u64 = 7;
    const HOUR: i64 = 3_600_000_000_000;

    fn synced_at(wall: i64) -> ChangeTimes {
        ChangeTimes { settling_time: SETTLING_TIME, tracked_device: Some(DEVICE), synced: Some((wall, Instant::now())) }
    }

    #[test]
    fn only_a_file_on_the_synced_device_that_changed_well_before_the_sync_is_settled() {
        let sync = now();
        let (long_before, just_before) = ((sync - HOUR).into(), (sync - 1).into());
        assert!(synced_at(sync).is_settled(DEVICE, long_before));
        assert!(!synced_at(sync).is_settled(DEVICE, just_before));
        assert!(!synced_at(sync).is_settled(DEVICE + 1, long_before));
        assert!(!ChangeTimes { synced: None, ..synced_at(sync) }.is_settled(DEVICE, long_before));
    }

    #[test]
    fn a_file_that_is_written_after_the_clock_was_set_back_is_not_settled() {
        assert!(!synced_at(now() + HOUR).is_settled(DEVICE, now().into()));
    }
}
