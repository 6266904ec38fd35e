//! A ballast file that reserves disk space, so that the daemon and tasks can still start when the disk is full.
//!
//! The file is shrunk in small steps, each just before the space is needed. Otherwise the program that filled the disk
//! would take all the freed space at once.

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};

use skep_model::nodes::disk::{Mark, Space};

const LARGEST_BYTES: u64 = 64 << 20;
/// The file has this share of a smaller disk.
const DISK_SHARE: u64 = 50;
/// A disk with more room than this is far from full, and gets no such file.
const AMPLE_BYTES: u64 = 20 << 30;
/// Room for the folders and files of one container.
const TASK_BYTES: u64 = 512 << 10;
/// ext4 counts up to this much as free that it keeps for its own metadata, and that not even root can use.
const KEPT_BY_FILE_SYSTEM_BYTES: u64 = 16 << 20;

#[derive(Clone, Copy)]
pub(crate) enum Need {
    /// The start of a task. A task that keeps crashing must leave half of the file to the other need.
    Task,
    /// The start of the daemon or of its Raft log, with this many bytes.
    State(u64),
}

#[derive(Clone, Debug)]
pub(crate) struct Reserve {
    data_root: PathBuf,
}

fn full_size(disk_bytes: u64) -> u64 {
    LARGEST_BYTES.min(disk_bytes / DISK_SHARE)
}

/// Returns the room for the daemon, which may also use the blocks that are free but only available to root.
fn usable_bytes(free: u64, available: u64) -> u64 {
    available.max(free.saturating_sub(KEPT_BY_FILE_SYSTEM_BYTES))
}

/// Returns the size that the file has after it has met the need.
fn size_after(size: u64, need: Need, space: Space) -> u64 {
    let (wanted, least) = match need {
        Need::Task => (TASK_BYTES, full_size(space.size) / 2),
        Need::State(bytes) => (bytes, 0),
    };
    size.saturating_sub(wanted.saturating_sub(space.free)).max(least.min(size))
}

impl Reserve {
    pub(crate) fn of(data_root: &Path) -> Self {
        Self { data_root: data_root.to_owned() }
    }

    fn open(&self, creates: bool) -> std::io::Result<File> {
        OpenOptions::new().write(true).create(creates).truncate(false).open(self.data_root.join("reserve"))
    }

    /// Makes the file whole again, if the disk has room for it.
    pub(crate) fn fill(&self, space: Space) {
        let wanted = full_size(space.size);
        if wanted == 0 || space.free > AMPLE_BYTES || space.falls_below(Mark::Recovered, wanted) {
            return;
        }
        let filled = self.open(true).and_then(|file| match file.metadata()?.len() < wanted {
            true => Ok(nix::fcntl::fallocate(&file, nix::fcntl::FallocateFlags::empty(), 0, wanted.cast_signed())?),
            false => Ok(()),
        });
        if let Err(error) = filled {
            tracing::debug!(%error, "cannot reserve room for a full disk");
        }
    }

    /// Frees the room for this need, unless the disk has it.
    pub(crate) fn release(&self, need: Need) {
        let Ok(disk) = nix::sys::statvfs::statvfs(&self.data_root) else { return };
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        let usable = usable_bytes(bytes(disk.blocks_free()), bytes(disk.blocks_available()));
        let space = Space::new(bytes(disk.blocks()), usable);
        let Ok((size, file)) = self.open(false).and_then(|file| Ok((file.metadata()?.len(), file))) else { return };
        let kept = size_after(size, need, space);
        if kept < size && file.set_len(kept).and_then(|()| file.sync_all()).is_ok() {
            tracing::warn!(bytes = size - kept, left = kept, "the disk is full: used a part of the reserve");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_blocks_that_ext4_keeps_for_itself_are_no_room() {
        assert_eq!(usable_bytes(5 << 20, 52 << 10), 52 << 10);
        assert_eq!(usable_bytes(116 << 20, 0), 100 << 20);
    }

    #[test]
    fn only_the_missing_room_is_given_up_and_tasks_leave_half() {
        const MIB: u64 = 1 << 20;
        let after = |size, need, free| size_after(size * MIB, need, Space::new(100 << 30, free * MIB));
        assert_eq!(after(64, Need::Task, 1), 64 * MIB);
        assert_eq!(after(64, Need::Task, 0), 64 * MIB - TASK_BYTES);
        assert_eq!([after(32, Need::Task, 0), after(9, Need::Task, 0)], [32 * MIB, 9 * MIB]);
        assert_eq!([after(32, Need::State(4 * MIB), 1), after(2, Need::State(4 * MIB), 0)], [29 * MIB, 0]);
    }
}
