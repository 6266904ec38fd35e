//! Aborts a volume import before it fills the disk, because the host's databases and the swarm's state need free space
//! too.

use std::io::{self, Read};
use std::path::Path;

use skep_model::nodes::disk::{Mark, Space};

/// The disk is measured again after this many bytes.
const STEP_BYTES: usize = 1 << 20;

/// A reader that fails when the disk of `folder` is down to its reserve.
pub(super) struct KeepingReserve<'a, R> {
    input: R,
    folder: &'a Path,
    bytes_until_look: usize,
}

impl<'a, R> KeepingReserve<'a, R> {
    pub(super) fn new(input: R, folder: &'a Path) -> Self {
        Self { input, folder, bytes_until_look: 0 }
    }
}

impl<R: Read> Read for KeepingReserve<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.bytes_until_look == 0 {
            let disk = nix::sys::statvfs::statvfs(self.folder)?;
            let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
            let space = Space::new(bytes(disk.blocks()), bytes(disk.blocks_available()));
            if space.falls_below(Mark::Reserve, STEP_BYTES as u64) {
                let text = format!("it does not fit on the node's disk ({space}); make room, or use --node");
                return Err(io::Error::new(io::ErrorKind::StorageFull, text));
            }
            self.bytes_until_look = STEP_BYTES;
        }
        let length = self.input.read(buffer)?;
        self.bytes_until_look = self.bytes_until_look.saturating_sub(length);
        Ok(length)
    }
}
