//! Writing and copying of files with holes, such as a `lastlog` of gigabytes that takes a few blocks on disk.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// Zeros are looked for in aligned pieces of this size. Smaller holes would fragment files and save little.
const PIECE_BYTES: usize = 64 * 1024;
static ZEROS: [u8; PIECE_BYTES] = [0; PIECE_BYTES];
/// Unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;

/// Fills an empty file, and leaves holes for long runs of zeros. Tars and build contexts carry holes only as zeros.
pub struct SparseWriter {
    file: File,
    position: u64,
    /// End of the last write, and so the present size of the file.
    written: u64,
}

impl SparseWriter {
    pub fn new(file: File) -> Self {
        Self { file, position: 0, written: 0 }
    }

    /// Leaves a hole up to `offset`.
    pub(crate) fn skip_to(&mut self, offset: u64) {
        self.position = self.position.max(offset);
    }

    /// Adds the hole at the end of the file, if it has one.
    pub fn finish(self) -> io::Result<()> {
        if self.written < self.position { self.file.set_len(self.position) } else { Ok(()) }
    }
}

impl Write for SparseWriter {
    /// Takes the leading pieces, as long as all have data or none has.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let to_boundary = PIECE_BYTES - (self.position % PIECE_BYTES as u64) as usize;
        let (first, rest) = bytes.split_at(to_boundary.min(bytes.len()));
        let is_hole = is_zero(first);
        let alike = rest.chunks(PIECE_BYTES).take_while(|piece| is_zero(piece) == is_hole);
        let length = first.len() + alike.map(<[u8]>::len).sum::<usize>();
        let end = self.position.checked_add(length as u64).ok_or(Errno::FBIG)?;
        if !is_hole {
            self.file.write_all_at(&bytes[..length], self.position)?;
            self.written = end;
        }
        self.position = end;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn is_zero(piece: &[u8]) -> bool {
    piece == &ZEROS[..piece.len()]
}

/// Copies a file's content with its holes into an empty file.
pub fn copy_content(mut from: &File, mut to: &File) -> io::Result<()> {
    let meta = from.metadata()?;
    if meta.blocks().saturating_mul(SECTOR_BYTES) >= meta.len() {
        return io::copy(&mut from, &mut to).map(drop);
    }
    let mut end = 0;
    loop {
        let start = match seek(from, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return to.set_len(meta.len()),
            start => start?,
        };
        end = seek(from, SeekFrom::Hole(start))?;
        from.seek(io::SeekFrom::Start(start))?;
        to.seek(io::SeekFrom::Start(start))?;
        io::copy(&mut from.take(end - start), &mut to)?;
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn a_file_keeps_its_content_and_its_holes_through_writes_of_any_size_and_a_copy(
            runs in prop::collection::vec((0..2_u8, 0..6 * PIECE_BYTES), 0..6),
            write_bytes in 1000..3 * PIECE_BYTES,
        ) {
            let content = runs.iter().map(|&(byte, length)| vec![byte; length]).collect::<Vec<_>>().concat();
            let folder = tempfile::tempdir()?;
            let [written, copied] = ["written", "copied"].map(|name| folder.path().join(name));
            let mut writer = SparseWriter::new(File::create(&written)?);
            content.chunks(write_bytes).try_for_each(|chunk| writer.write_all(chunk))?;
            writer.finish()?;
            copy_content(&File::open(&written)?, &File::create(&copied)?)?;

            let pieces_with_data = content.chunks(PIECE_BYTES).filter(|piece| piece.contains(&1)).count();
            for path in [written, copied] {
                prop_assert!(fs::read(&path)? == content);
                // The file system may need blocks of its own.
                let limit = pieces_with_data * PIECE_BYTES + PIECE_BYTES / 2;
                prop_assert!(fs::metadata(&path)?.blocks() * SECTOR_BYTES <= limit as u64);
            }
        }
    }
}
