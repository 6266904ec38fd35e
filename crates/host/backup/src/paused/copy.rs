//! Copies a file into the backup's scratch folder: as a reflink if the file system supports that, and otherwise as a
//! sparse copy.

use std::fs::File;
use std::io::{self, Read, Seek};

use rustix::fs::{SeekFrom, ioctl_ficlone, seek};
use rustix::io::Errno;

use crate::scratch::Scratch;
use crate::watch::Watch;

/// Bytes between two checks of the room and of cancellation.
const STEP_BYTES: u64 = 8 << 20;

pub(super) fn copy(original: &File, copy: &File, size: u64, scratch: &Scratch, watch: &Watch) -> io::Result<()> {
    if ioctl_ficlone(copy, original).is_ok() {
        watch.update(|progress| progress.bytes += size);
        return Ok(());
    }
    let mut offset = 0;
    while offset < size {
        let start = match seek(original, SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => break,
            other => other?.min(size),
        };
        offset = seek(original, SeekFrom::Hole(start))?.min(size);
        for step in (start..offset).step_by(STEP_BYTES as usize) {
            let length = STEP_BYTES.min(offset - step);
            watch.check().map_err(io::Error::other)?;
            scratch.ensure_room(length)?;
            copy_range(original, copy, step, length)?;
            watch.update(|progress| progress.bytes += length);
        }
    }
    copy.set_len(size)
}

/// `io::copy` uses copy_file_range, and other calls where that cannot cross file systems.
fn copy_range(mut original: &File, mut copy: &File, offset: u64, length: u64) -> io::Result<()> {
    original.seek(io::SeekFrom::Start(offset))?;
    copy.seek(io::SeekFrom::Start(offset))?;
    let copied = io::copy(&mut original.take(length), &mut copy)?;
    if copied == length { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Returns true if copies on the scratch folder's disk take no room.
pub(super) fn can_clone(scratch: &Scratch) -> bool {
    let create = |name: &str| File::create_new(scratch.path.join(name));
    create("probe").is_ok_and(|probe| create("clone").is_ok_and(|clone| ioctl_ficlone(clone, probe).is_ok()))
}
