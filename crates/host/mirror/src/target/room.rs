//! Estimates the disk space that a copy needs on the target's file system.

use crate::error::{Context, Error, Result};
use crate::protocol::FileFacts;
use crate::tree::Tree;

/// Block size that is assumed for the target, and the size of a new folder.
const DISK_BLOCK_BYTES: u64 = 4096;

#[derive(Default)]
pub(super) struct Need {
    bytes: u64,
    inodes: u64,
}

impl Need {
    pub(super) fn add_folder(&mut self) {
        self.add_bytes(DISK_BLOCK_BYTES);
        self.inodes += 1;
    }

    pub(super) fn add_inode(&mut self) {
        self.inodes += 1;
    }

    pub(super) fn add_bytes(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Adds a file's content, less what its older copy occupies. Holes and blocks past the end are not copied.
    pub(super) fn add_content(&mut self, facts: &FileFacts, occupied: u64) {
        let wanted = facts.allocated.min(facts.size).next_multiple_of(DISK_BLOCK_BYTES);
        self.add_bytes(wanted.saturating_sub(occupied));
    }

    /// Fails unless the room is free. The blocks that are reserved for root are left to the host.
    pub(super) fn check(&self, tree: &Tree) -> Result<()> {
        let disk = rustix::fs::fstatvfs(tree.root()).context("examine the file system of", b"")?;
        // A file system without a limit reports a total of zero.
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        if disk.f_blocks > 0 && self.bytes > free_bytes {
            return Err(Error::NoRoom { needed: self.bytes, free: free_bytes });
        }
        if disk.f_files > 0 && self.inodes > disk.f_favail {
            return Err(Error::NoInodes { needed: self.inodes, free: disk.f_favail });
        }
        Ok(())
    }
}
