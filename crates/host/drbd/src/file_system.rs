//! Formats, mounts and grows the ext4 file system on the DRBD device of a replicated volume.
//!
//! These operations hang while DRBD has suspended I/O on the device, so they run in separate processes. If a thread of
//! the daemon hung instead, the daemon could not exit, and no new daemon could start and resume the I/O.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use skep_model::data::volume::replication::labels::MAX_BYTES;

use crate::error::Result;
use crate::programs::{MKFS, MOUNT, Queue, RESIZE2FS, UMOUNT};

const DRBD_MAJOR: u32 = 147;
const BLOCK_BYTES: u64 = 4096;
const BYTES_PER_FILE: u64 = 8192;
/// The list is fixed, because the other host may be as old as Linux 5.10.
const FEATURES: &str = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,sparse_super,\
                        large_file,huge_file,dir_nlink,extra_isize,metadata_csum";
/// A new device is zero already. To zero a range, here or later, would punch a hole into the file below it.
const WITHOUT_ZEROING: &str = "nodiscard,lazy_itable_init=1,lazy_journal_init=1";

pub struct FileSystem<'a> {
    pub(crate) minor: u32,
    pub(crate) queue: &'a Queue,
}

impl FileSystem<'_> {
    fn device(&self) -> String {
        format!("/dev/drbd{}", self.minor)
    }

    pub fn format(&self, bytes: u64) -> Result<()> {
        let (blocks, most_blocks) = (bytes / BLOCK_BYTES, MAX_BYTES / BLOCK_BYTES);
        let growth = if blocks < most_blocks { format!(",resize={most_blocks}") } else { String::new() };
        let layout =
            format!("-b {BLOCK_BYTES} -I 256 -i {BYTES_PER_FILE} -m 0 -O {FEATURES} -E {WITHOUT_ZEROING}{growth}");
        self.queue.run(MKFS, &format!("-q -F {layout} {} {blocks}", self.device()), &[]).map(drop)
    }

    pub fn mount(&self, at: &Path) -> Result<()> {
        self.queue.run(
            MOUNT,
            &format!("-t ext4 -o noatime,noinit_itable,errors=remount-ro {}", self.device()),
            &[at],
        )?;
        // Otherwise ext4 zeroes the short gaps in a preallocated file. The volume also works without this setting.
        let _ = std::fs::write(format!("/sys/fs/ext4/drbd{}/extent_max_zeroout_kb", self.minor), "0");
        Ok(())
    }

    pub fn unmount(&self, at: &Path) -> Result<()> {
        self.queue.run(UMOUNT, "", &[at]).map(drop)
    }

    /// Has it fill its device, while it is mounted.
    pub fn grow(&self) -> Result<()> {
        self.queue.run(RESIZE2FS, &self.device(), &[]).map(drop)
    }

    /// The kernel answers this from memory, also for a frozen device.
    pub fn is_mounted(&self, at: &Path) -> bool {
        at.metadata().is_ok_and(|found| found.dev() == rustix::fs::makedev(DRBD_MAJOR, self.minor))
    }

    /// Returns `None` unless it is mounted. This too is answered from memory.
    pub fn used_bytes(&self, at: &Path, formatted_bytes: u64) -> Option<u64> {
        if !self.is_mounted(at) {
            return None;
        }
        let space = rustix::fs::statvfs(at).ok()?;
        self.is_mounted(at).then(|| used_of(formatted_bytes, space.f_bavail * space.f_frsize, space.f_ffree))
    }
}

/// The journal and the tables count as used, and so does the room for which no inodes are left.
fn used_of(size: u64, free_bytes: u64, free_inodes: u64) -> u64 {
    size.saturating_sub(free_bytes.min(free_inodes.saturating_mul(BYTES_PER_FILE)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_that_takes_no_more_files_is_used_in_full() {
        const SIZE: u64 = 128 << 20;
        assert_eq!(used_of(SIZE, 0, 16_000), SIZE);
        assert_eq!(used_of(SIZE, SIZE / 2, 0), SIZE);
        assert_eq!(used_of(SIZE, SIZE / 2, 16_000), SIZE / 2);
    }
}
