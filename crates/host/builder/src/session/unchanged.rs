//! Detects from a directory's listing that nothing in it has changed since the client last sent it, so that its files
//! need not be transferred again.
//!
//! The path, size and modification time of a single file do not prove that the file is unchanged. The builder cannot
//! tell two directories with the same base name apart, because the client sends the same identifier for both. And one
//! `git checkout` can give `3.1/alpine/version` and `3.2/alpine/version` the same size and time.
//!
//! So a directory counts as unchanged only if its whole listing is the same as before. The listing must also contain
//! several different times with fractions of a second, because such times tell two directories apart.

use std::collections::{BTreeSet, HashSet};
use std::{fs, io};

use sha2::{Digest, Sha256};

use super::listing::Listing;
use crate::wire::proto::Stat;

/// A listing with fewer different times does not identify its directory.
const TELLING_TIMES: usize = 4;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

#[derive(Default)]
pub(super) struct Fingerprint {
    hasher: Sha256,
    times: BTreeSet<i64>,
    /// True if a file has a time in whole seconds, as from an archive. Other contents may come with the same time.
    has_coarse_time: bool,
}

impl Fingerprint {
    pub(super) fn add(&mut self, stat: &Stat) {
        for text in [&stat.path, &stat.link] {
            self.hasher.update(text.len().to_le_bytes());
            self.hasher.update(text);
        }
        self.hasher.update(stat.mode.to_le_bytes());
        self.hasher.update(stat.size.to_le_bytes());
        self.hasher.update(stat.modified.to_le_bytes());
        self.has_coarse_time |= stat.size > 0 && stat.modified % NANOS_PER_SECOND == 0;
        if self.times.len() < TELLING_TIMES {
            self.times.insert(stat.modified);
        }
    }

    /// Returns none unless the listing identifies its contents.
    pub(super) fn record_name(self) -> Option<String> {
        let is_telling = self.times.len() == TELLING_TIMES && !self.has_coarse_time;
        is_telling.then(|| format!("listing-{}", hex::encode(self.hasher.finalize())))
    }
}

impl Listing {
    /// Takes the digests of the files from the record of an equal listing. Returns false if there is no whole one.
    pub(super) fn recall(&mut self, files: &[u32]) -> bool {
        let Some(Ok(record)) = self.record.as_ref().map(|name| fs::read_to_string(self.store.join(name))) else {
            return false;
        };
        let stored = fs::read_dir(&self.store).into_iter().flatten().flatten();
        let stored: HashSet<_> = stored.filter_map(|file| file.file_name().into_string().ok()).collect();
        let is_whole = record.lines().count() == files.len() && record.lines().all(|digest| stored.contains(digest));
        if is_whole {
            self.contents.extend(files.iter().map(|id| u64::from(*id)).zip(record.lines().map(str::to_owned)));
        }
        is_whole
    }

    /// Writes the record after a transfer of these files.
    pub(super) fn remember(&self, files: &[u32]) -> io::Result<()> {
        let Some(name) = self.record.as_ref().filter(|_| !files.is_empty()) else { return Ok(()) };
        let digests = files.iter().filter_map(|id| self.contents.get(&u64::from(*id)));
        fs::write(self.store.join(name), String::from_iter(digests.flat_map(|digest| [digest.as_str(), "\n"])))
    }
}
