//! Tracks hard links while the source folder is walked: remembers the first path of each inode that has several names.

use std::collections::BTreeMap;
use std::ffi::CStr;

use crate::error::{Error, Result};
use crate::metadata::Identity;
use crate::tree::join;

/// Limit of the memory for names.
const MAX_TEXT_BYTES: usize = 256 << 20;

/// Package stores and snapshot tools link every file, so the names share one buffer and each folder is stored once.
#[derive(Default)]
pub(super) struct FirstNames {
    /// Offsets in `text` of the folder's path and of the name.
    offsets: BTreeMap<Identity, (u32, u32)>,
    /// Strings that end with a zero byte.
    text: Vec<u8>,
    latest_folder: Option<u32>,
}

impl FirstNames {
    pub(super) fn path_of(&self, identity: Identity) -> Option<Vec<u8>> {
        let (folder, name) = self.offsets.get(&identity)?;
        Some(join(self.string_at(*folder)?, self.string_at(*name)?))
    }

    pub(super) fn insert(&mut self, identity: Identity, folder: &[u8], name: &[u8]) -> Result<()> {
        if self.text.len() + folder.len() + name.len() > MAX_TEXT_BYTES {
            return Err(Error::limit(b"", MAX_TEXT_BYTES, "bytes in the names of files with hard links"));
        }
        let folder_offset = match self.latest_folder {
            Some(offset) if self.string_at(offset) == Some(folder) => offset,
            _ => self.push(folder),
        };
        self.latest_folder = Some(folder_offset);
        let name_offset = self.push(name);
        self.offsets.insert(identity, (folder_offset, name_offset));
        Ok(())
    }

    fn push(&mut self, string: &[u8]) -> u32 {
        let offset = self.text.len() as u32;
        self.text.extend_from_slice(string);
        self.text.push(0);
        offset
    }

    fn string_at(&self, offset: u32) -> Option<&[u8]> {
        CStr::from_bytes_until_nul(&self.text[offset as usize..]).ok().map(CStr::to_bytes)
    }
}
