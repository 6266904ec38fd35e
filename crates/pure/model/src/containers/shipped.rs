//! Shipped files: the files and folders beside a Compose file that a deploy sends to the nodes of the stack's tasks
//! (ADR 0033).
//!
//! A [`FileTree`] is encoded as an archive. The archive is stored in a Swarm config, or in an image if it is too large
//! for a config. A container's spec refers to the archive with a [`Shipped`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ConfigId;
use crate::containers::secret::MAX_CONFIG_BYTES;
use crate::error::{Invalid, invalid};

/// Limit of one encoded tree, in bytes. The manager and each node hold a whole tree in memory.
pub const MAX_TREE_BYTES: usize = 64 * 1024 * 1024;
/// Limit of files, folders and links in one tree.
pub const MAX_TREE_ENTRIES: usize = 20_000;
/// Limit of a path in a tree and of a link's target, in bytes.
pub const MAX_PATH_BYTES: usize = 1024;
/// Linux's limit of one name in a path, in bytes.
const MAX_NAME_BYTES: usize = 255;
/// The bits of a mode that travel. Set-user-ID, set-group-ID and sticky bits do not.
const PERMISSIONS: u32 = 0o777;
/// The first bytes of an archive, with the version of its format.
const MAGIC: &[u8] = b"skep-files 1\n";
/// Encoded bytes of an entry beside its path and content: the kind, the mode and two lengths.
pub const ENTRY_OVERHEAD: usize = 13;

/// A file or folder that a container gets from its stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shipped {
    pub archive: Archive,
    /// Path in the container.
    pub target: String,
    /// True if the spec mounts a volume at `target`, into which the node copies the changed files before the task
    /// starts. That also holds for a single file. Otherwise the node adds a read-only mount at `target`.
    pub is_seed: bool,
    /// Always present for a seed of a volume's subpath, which older releases cannot write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<FileRules>,
}

/// Instructions for unpacking an archive. They are apart from it, so that equal files stay equal archives.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileRules {
    /// By path in the archive. An entry that is not listed has the owner of its folder.
    pub owners: BTreeMap<String, FileOwner>,
    /// Paths of the volume that hold data. A seed may fill them once, and never changes them.
    pub kept: BTreeSet<String>,
    /// Paths of the volume that a user lets the seed replace although they may be data. Each has the
    /// fingerprint that was last seeded there, or 0, so that the consent holds for one change only.
    pub replaced: BTreeMap<String, u64>,
    /// The epoch of the volume's copy for which `replaced` holds.
    pub consent_epoch: u64,
}

/// The ids to which a user has given a file. 0 leaves the choice to the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileOwner {
    pub uid: u32,
    pub gid: u32,
}

impl FileRules {
    /// The value in `replaced` of a path whose consent was for another copy of the volume.
    pub(crate) const WITHDRAWN: u64 = u64::MAX;

    /// Returns the rules for the copy with this epoch. An undo or a restore brings another, whose files must stay.
    #[must_use]
    pub fn for_epoch(mut self, epoch: Option<u64>) -> Self {
        if epoch != Some(self.consent_epoch) {
            self.replaced.values_mut().for_each(|key| *key = Self::WITHDRAWN);
        }
        self
    }

    pub fn owner_of(&self, path: &str) -> FileOwner {
        ancestors(path).find_map(|step| self.owners.get(step)).copied().unwrap_or_default()
    }
}

/// The place of an encoded [`FileTree`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Archive {
    Config {
        id: ConfigId,
        name: String,
    },
    /// The id of an image that only nodes have, as `sha256:…`.
    Image(String),
}

impl Shipped {
    /// The id and name of the config that holds the archive.
    pub fn config(&self) -> Option<(&ConfigId, &str)> {
        match &self.archive {
            Archive::Config { id, name } => Some((id, name)),
            Archive::Image(_) => None,
        }
    }

    /// The id of the image that holds the archive.
    pub fn image(&self) -> Option<&str> {
        match &self.archive {
            Archive::Config { .. } => None,
            Archive::Image(id) => Some(id),
        }
    }
}

/// Whether a config can hold this archive. A larger one needs an image.
pub fn fits_a_config(archive: &[u8]) -> bool {
    archive.len() < MAX_CONFIG_BYTES
}

#[derive(Clone, PartialEq, Eq)]
pub enum Entry {
    File {
        mode: u32,
        data: Vec<u8>,
    },
    Folder {
        mode: u32,
    },
    /// A symbolic link. Its target may be any path: only the container follows it, never the node.
    Link {
        target: String,
    },
}

/// Files may hold passwords, so only their size is printed.
impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File { mode, data } => write!(f, "File({mode:o}, {} bytes)", data.len()),
            Self::Folder { mode } => write!(f, "Folder({mode:o})"),
            Self::Link { target } => write!(f, "Link({target})"),
        }
    }
}

impl Entry {
    /// The kind, mode and content, as they are encoded.
    pub fn parts(&self) -> (u8, u32, &[u8]) {
        match self {
            Self::File { mode, data } => (b'f', *mode, data),
            Self::Folder { mode } => (b'd', *mode, &[]),
            Self::Link { target } => (b'l', 0, target.as_bytes()),
        }
    }
}

/// A file, or a folder with all that is in it. It has no owners and no times, so equal files give equal bytes.
///
/// Every entry is in a folder of the tree. So no path leads out of the tree, or through a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileTree {
    /// By path from the root, such as `conf.d/site.conf`. The root has the empty path.
    entries: BTreeMap<String, Entry>,
    encoded_bytes: usize,
}

impl FileTree {
    /// A tree that is a single file.
    pub fn file(mode: u32, data: Vec<u8>) -> Result<Self, Invalid> {
        let mut tree = Self::without_root();
        tree.insert("", Entry::File { mode, data })?;
        Ok(tree)
    }

    /// An empty folder, which [`FileTree::add`] fills.
    pub fn folder(mode: u32) -> Self {
        let root = Entry::Folder { mode: mode & PERMISSIONS };
        Self { entries: BTreeMap::from([(String::new(), root)]), encoded_bytes: MAGIC.len() + ENTRY_OVERHEAD }
    }

    fn without_root() -> Self {
        Self { entries: BTreeMap::new(), encoded_bytes: MAGIC.len() }
    }

    /// Adds an entry at a path such as `conf.d/site.conf`. Its folder must have been added before.
    pub fn add(&mut self, path: &str, entry: Entry) -> Result<(), Invalid> {
        let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains('\0');
        if path.len() > MAX_PATH_BYTES || path.split('/').any(|name| name.len() > MAX_NAME_BYTES) {
            let start: String = path.chars().take(60).collect();
            return invalid(format!(
                "the path {start:?}… is too long: a path may have {MAX_PATH_BYTES} bytes, a name {MAX_NAME_BYTES}"
            ));
        }
        if !path.split('/').all(is_name) {
            return invalid(format!("{path:?} is not a path inside the folder"));
        }
        if !matches!(self.entries.get(split(path).0), Some(Entry::Folder { .. })) {
            return invalid(format!("{path:?} is not in a folder of the shipped files"));
        }
        if self.entries.contains_key(path) {
            return invalid(format!("{path:?} is in the shipped files twice"));
        }
        self.insert(path, entry)
    }

    fn insert(&mut self, path: &str, mut entry: Entry) -> Result<(), Invalid> {
        match &mut entry {
            Entry::File { mode, .. } | Entry::Folder { mode } => *mode &= PERMISSIONS,
            Entry::Link { target } if target.is_empty() || target.len() > MAX_PATH_BYTES || target.contains('\0') => {
                return invalid(format!(
                    "the target of the link {path:?} is not a path of 1 to {MAX_PATH_BYTES} bytes"
                ));
            }
            Entry::Link { .. } => {}
        }
        let encoded_bytes = self.encoded_bytes + ENTRY_OVERHEAD + path.len() + entry.parts().2.len();
        let way_out = "put the files into an image or a volume";
        if encoded_bytes > MAX_TREE_BYTES {
            return invalid(format!("a shipped file or folder may have {} MiB: {way_out}", MAX_TREE_BYTES >> 20));
        }
        if self.entries.len() > MAX_TREE_ENTRIES {
            return invalid(format!("a shipped folder may hold {MAX_TREE_ENTRIES} files and folders: {way_out}"));
        }
        self.entries.insert(path.to_owned(), entry);
        self.encoded_bytes = encoded_bytes;
        Ok(())
    }

    pub fn is_file(&self) -> bool {
        matches!(self.entries.get(""), Some(Entry::File { .. }))
    }

    /// All entries by path, each after its folder. The first is the root, with the empty path.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = (&str, &Entry)> {
        self.entries.iter().map(|(path, entry)| (path.as_str(), entry))
    }

    /// Returns the archive: `MAGIC`, then each entry's kind, mode, path and content. Numbers are big-endian.
    pub fn encode(&self) -> Vec<u8> {
        let mut archive = Vec::with_capacity(self.encoded_bytes);
        archive.extend_from_slice(MAGIC);
        for (path, entry) in self.entries() {
            let (kind, mode, content) = entry.parts();
            archive.push(kind);
            archive.extend_from_slice(&mode.to_be_bytes());
            for field in [path.as_bytes(), content] {
                // MAX_TREE_BYTES keeps every length within 32 bits.
                archive.extend_from_slice(&(field.len() as u32).to_be_bytes());
                archive.extend_from_slice(field);
            }
        }
        archive
    }

    /// Reads an archive, with all the checks of [`FileTree::add`].
    pub fn decode(archive: &[u8]) -> Result<Self, Invalid> {
        let damaged = || Invalid("the archive of shipped files is damaged, or of a newer release of skep".to_owned());
        let mut rest = archive.strip_prefix(MAGIC).ok_or_else(damaged)?;
        let mut tree = Self::without_root();
        match take_entry(&mut rest) {
            Some(("", root @ (Entry::File { .. } | Entry::Folder { .. }))) => tree.insert("", root)?,
            _ => return Err(damaged()),
        }
        while !rest.is_empty() {
            let (path, entry) = take_entry(&mut rest).ok_or_else(damaged)?;
            tree.add(path, entry)?;
        }
        Ok(tree)
    }
}

/// Splits a path of a tree into the path of its folder and its name.
pub fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Returns a path of a tree, then its folder, and so on up to the root.
pub fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |step| (!step.is_empty()).then(|| split(step).0))
}

/// Joins two paths of a tree. Either may be the root.
pub fn join(folder: &str, path: &str) -> String {
    if folder.is_empty() || path.is_empty() { format!("{folder}{path}") } else { format!("{folder}/{path}") }
}

/// Whether a path of a tree is `folder` or below it.
pub fn is_in(path: &str, folder: &str) -> bool {
    ancestors(path).any(|step| step == folder)
}

/// Whether a path of a tree is one of `folders` or below one.
pub fn is_in_any(path: &str, folders: &BTreeSet<String>) -> bool {
    ancestors(path).any(|step| folders.contains(step))
}

fn take_number(rest: &mut &[u8]) -> Option<u32> {
    let (number, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(u32::from_be_bytes(*number))
}

fn take_field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_number(rest)?;
    rest.split_off(..length as usize)
}

fn take_entry<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, Entry)> {
    let kind = *rest.split_off_first()?;
    let mode = take_number(rest)?;
    let path = std::str::from_utf8(take_field(rest)?).ok()?;
    let content = take_field(rest)?;
    let entry = match kind {
        b'f' => Entry::File { mode, data: content.to_vec() },
        b'd' if content.is_empty() => Entry::Folder { mode },
        b'l' => Entry::Link { target: std::str::from_utf8(content).ok()?.to_owned() },
        _ => return None,
    };
    Some((path, entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Entry {
        Entry::File { mode: 0o644, data: text.into() }
    }

    fn site(order: [&str; 2]) -> FileTree {
        let mut tree = FileTree::folder(0o755);
        tree.add("aa", Entry::Folder { mode: 0o700 }).unwrap();
        tree.add("etc", Entry::Link { target: "/etc".into() }).unwrap();
        for path in order {
            tree.add(path, file(path)).unwrap();
        }
        tree
    }

    #[test]
    fn equal_files_give_equal_archives_that_decode_to_them() {
        let tree = site(["aa/x", "aa.txt"]);
        assert_eq!(tree.encode(), site(["aa.txt", "aa/x"]).encode());
        assert_eq!(tree.encode().len(), tree.encoded_bytes);
        assert_eq!(FileTree::decode(&tree.encode()), Ok(tree));
    }

    #[test]
    fn the_format_stays_and_drops_the_set_user_id_bit() {
        let script = FileTree::file(0o104_755, b"hi".to_vec()).unwrap();
        assert_eq!(script.encode(), b"skep-files 1\nf\0\0\x01\xed\0\0\0\0\0\0\0\x02hi");
        assert!(FileTree::decode(&script.encode()).unwrap().is_file());
    }

    #[test]
    fn no_path_leads_out_of_a_tree_or_through_a_link() {
        let mut tree = site(["aa/x", "b"]);
        for path in ["", "/b", "..", "aa/..", "aa//y", "./y", "etc/passwd", "b/y", "absent/y", "b", "nul\0"] {
            assert!(tree.add(path, file("")).is_err(), "{path:?}");
        }
        let mut archive = tree.encode();
        let path = archive.windows(4).position(|bytes| bytes == b"aa/x").unwrap();
        archive[path..path + 2].copy_from_slice(b"..");
        assert!(FileTree::decode(&archive).unwrap_err().0.contains("not a path inside"));
    }

    #[test]
    fn a_cut_archive_is_refused() {
        let archive = FileTree::file(0o644, b"text".to_vec()).unwrap().encode();
        assert!((0..archive.len()).all(|length| FileTree::decode(&archive[..length]).is_err()));
    }

    #[test]
    fn a_tree_over_a_limit_is_refused_with_a_way_out() {
        assert!(FileTree::file(0o644, vec![0; MAX_TREE_BYTES]).unwrap_err().0.contains("64 MiB: put the files"));
        let mut tree = FileTree::folder(0o755);
        assert!(tree.add(&"n".repeat(256), file("")).is_err());
        for number in 0..MAX_TREE_ENTRIES {
            tree.add(&number.to_string(), file("")).unwrap();
        }
        assert!(tree.add("more", file("")).unwrap_err().0.contains("20000 files"));
    }
}
