//! Packs a folder into a tar, and fails if the folder changes meanwhile.
//!
//! The folder is walked three times. The first walk records the state of every entry, the second writes the tar, and
//! the third compares each entry with its recorded state. The tar gets its end marker only if no entry has changed.

use std::collections::HashMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use tar::EntryType;

use super::entry::{member_of, path_of};
use super::error::Error;
use super::walk::{Entry, Tree};
use crate::member::{BLOCK_BYTES, Member};
use crate::write::Writer;
use crate::xattr::xattrs;

/// Size of the writes to the output.
const CHUNK_BYTES: usize = 256 << 10;
/// A member's header, and the extended header with its time.
const HEADER_BYTES: u64 = 3 * BLOCK_BYTES as u64;

/// Name of the first member of each file that has several, by device and inode.
type FirstNames = HashMap<(u64, u64), Vec<u8>>;

/// The state of a tree before it is packed.
pub struct Survey {
    tree: Tree,
    /// The fingerprint of each entry, in the order of the walk.
    fingerprints: Vec<u64>,
    /// Estimated size of the tar.
    pub bytes: u64,
    /// Sockets, which a tar cannot hold. They have no content.
    pub left_out: Vec<PathBuf>,
}

impl Survey {
    /// Fails at once for a file that may not be read.
    pub fn of(tree: Tree) -> Result<Self, Error> {
        let (mut fingerprints, mut left_out) = (Vec::new(), Vec::new());
        let mut bytes = 0_u64;
        tree.walk(&mut |entry| {
            fingerprints.push(fingerprint(entry));
            bytes = bytes.saturating_add(HEADER_BYTES);
            match Member::kind_of(entry.facts.mode()) {
                Some(EntryType::Regular) => {
                    File::open(path_of(entry.file)).map_err(Error::reading(entry.shown))?;
                    bytes = bytes.saturating_add(entry.facts.len().next_multiple_of(BLOCK_BYTES as u64));
                }
                Some(_) => {}
                None => left_out.push(entry.shown.to_owned()),
            }
            Ok(())
        })?;
        Ok(Self { tree, fingerprints, bytes, left_out })
    }

    /// Writes the tar. After an error it lacks its end marker.
    pub fn pack(&self, output: &mut dyn Write) -> Result<(), Error> {
        let mut tar = Writer::precise(BufWriter::with_capacity(CHUNK_BYTES, output));
        let mut first_names = FirstNames::new();
        self.walk_unchanged(|entry| append(&mut tar, entry, &mut first_names))?;
        self.walk_unchanged(|_| Ok(()))?;
        tar.finish().map_err(|error| Error::Write("the archive".into(), error))
    }

    fn walk_unchanged(&self, mut visit: impl FnMut(&Entry<'_>) -> io::Result<()>) -> Result<(), Error> {
        let mut expected = self.fingerprints.iter();
        self.tree.walk(&mut |entry| {
            if expected.next() != Some(&fingerprint(entry)) {
                return Err(Error::Changed(entry.shown.to_owned()));
            }
            visit(entry).map_err(Error::reading(entry.shown))
        })?;
        expected.next().map_or(Ok(()), |_| Err(Error::Changed(".".into())))
    }
}

/// A folder that only leads to a part may get and lose other entries.
fn fingerprint(entry: &Entry<'_>) -> u64 {
    let facts = &entry.facts;
    let mut hasher = DefaultHasher::new();
    entry.name.hash(&mut hasher);
    if entry.is_whole {
        (facts.len(), facts.mtime(), facts.mtime_nsec(), facts.ctime(), facts.ctime_nsec()).hash(&mut hasher);
    }
    hasher.finish()
}

fn append(tar: &mut Writer<impl Write>, entry: &Entry<'_>, first_names: &mut FirstNames) -> io::Result<()> {
    let Some(kind) = Member::kind_of(entry.facts.mode()) else { return Ok(()) };
    let (facts, path) = (&entry.facts, path_of(entry.file));
    let mut member = member_of(kind, entry.name.as_os_str().as_bytes().to_vec(), facts);
    if !facts.is_dir() && facts.nlink() > 1 {
        let first = first_names.entry((facts.dev(), facts.ino())).or_insert_with(|| member.name.clone());
        if *first != member.name {
            member.kind = EntryType::Link;
            member.target.clone_from(first);
        }
    }
    match member.kind {
        EntryType::Regular => {
            member.size = facts.len();
            member.xattrs = xattrs(&path)?;
            return tar.append(&member, File::open(path)?);
        }
        EntryType::Directory => {
            member.name.push(b'/');
            member.xattrs = xattrs(&path)?;
        }
        EntryType::Symlink => member.target = rustix::fs::readlinkat(entry.file, c"", Vec::new())?.into_bytes(),
        EntryType::Char | EntryType::Block => member.device = facts.rdev(),
        _ => {}
    }
    tar.append(&member, io::empty())
}
