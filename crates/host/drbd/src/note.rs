//! The *note* of a replicated volume's copy: a small record of the copy's state, stored in a file beside its data.
//!
//! The file has two slots, and a write overwrites the older slot in place. So a write needs no free disk space, and a
//! torn write leaves the previous note.
//!
//! A slot begins with a SHA-256 checksum of its remaining bytes. Those bytes are JSON with a serial number and the
//! note, padded with spaces.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Advice, fadvise};
use sha2::{Digest, Sha256};
use skep_model::data::volume::replication::CopyNote;

const SLOT_BYTES: usize = 4096;
const DIGEST_BYTES: usize = 32;

fn encode(serial: u64, note: &CopyNote) -> io::Result<Vec<u8>> {
    let mut text = serde_json::to_vec(&(serial, note))?;
    if text.len() > SLOT_BYTES - DIGEST_BYTES {
        return Err(io::Error::other("the volume's name is too long"));
    }
    text.resize(SLOT_BYTES - DIGEST_BYTES, b' ');
    Ok([&Sha256::digest(&text)[..], &text[..]].concat())
}

fn decode(slot: &[u8]) -> Option<(u64, CopyNote)> {
    let (digest, text) = slot.split_at_checked(DIGEST_BYTES)?;
    if Sha256::digest(text)[..] != *digest {
        return None;
    }
    serde_json::from_slice(text).ok()
}

/// Reads past the cache, which may hold a write that has failed or was never synced.
fn newest(file: &File) -> io::Result<Option<(u64, CopyNote)>> {
    file.sync_data()?;
    fadvise(file, 0, None, Advice::DontNeed)?;
    let mut slots = Vec::new();
    file.take(2 * SLOT_BYTES as u64).read_to_end(&mut slots)?;
    Ok(slots.chunks(SLOT_BYTES).filter_map(decode).max_by_key(|(serial, _)| *serial))
}

/// Returns `None` if both slots are damaged.
pub(crate) fn read(path: &Path) -> io::Result<Option<CopyNote>> {
    Ok(newest(&File::open(path)?)?.map(|(_, note)| note))
}

pub(crate) fn write(path: &Path, note: &CopyNote) -> io::Result<()> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
    match newest(&file)? {
        Some((last, _)) => {
            let serial = last.saturating_add(1);
            file.write_all_at(&encode(serial, note)?, serial % 2 * SLOT_BYTES as u64)?;
        }
        None => file.write_all_at(&[encode(0, note)?, encode(1, note)?].concat(), 0)?,
    }
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use skep_model::VolumeId;
    use skep_model::data::volume::replication::CopyContent;

    use super::*;

    fn note(epoch: u64) -> CopyNote {
        CopyNote {
            name: "data".into(),
            id: VolumeId::from_bits(1),
            epoch,
            was_home: false,
            attached_in: 1,
            connected_in: 0,
            content: CopyContent::Data,
            bytes: 1,
            reserved_bytes: 1,
            formatted_bytes: 0,
            set_aside_at: None,
        }
    }

    #[test]
    fn a_torn_write_leaves_the_previous_note_and_the_file_never_grows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let tear = |slot: u64| file.as_file().write_all_at(b"\n", slot * SLOT_BYTES as u64 + 1000).unwrap();
        for epoch in 1..=3 {
            write(file.path(), &note(epoch)).unwrap();
            assert_eq!(read(file.path()).unwrap(), Some(note(epoch)));
            assert_eq!(file.path().metadata().unwrap().len(), 8192);
        }
        tear(1);
        write(file.path(), &note(4)).unwrap();
        tear(1);
        assert_eq!(read(file.path()).unwrap(), Some(note(2)));
        tear(0);
        assert_eq!(read(file.path()).unwrap(), None);
    }
}
