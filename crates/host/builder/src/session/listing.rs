//! Stores a directory that a build client has sent, such as the build context.
//!
//! Names and attributes are kept in memory, and contents in files named by their digests, so no name from a client ever
//! becomes a path on this host.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::io;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skep_build::tree::{Entry, Kind, Tree};
use skep_model::Timestamp;

use super::stat;
use crate::contents::{Contents, DIGEST_BYTES};
use crate::error::{Result, invalid};
use crate::files::Files;
use crate::wire::proto::Stat;

const MAX_ENTRIES: usize = 2_000_000;
/// Limit of the names, links and attributes of all entries.
const MAX_TEXT_MIB: usize = 512;
const MAX_LISTING_BYTES: u64 = 2 << 30;

pub(crate) struct Listing {
    /// Entries by path, each with the names of its children. A file's inode number is the position in the transfer of
    /// the first of its hard links.
    entries: HashMap<PathBuf, (Entry, BTreeSet<OsString>)>,
    /// Digest of each file's content, by the file's inode number.
    pub(super) contents: HashMap<u64, String>,
    pub(super) store: PathBuf,
    /// Name of the file in `store` by which the next transfer can tell that nothing has changed.
    pub(super) record: Option<String>,
    text_bytes: usize,
    /// Keeps `store` from being removed.
    _owner: Box<dyn Send + Sync>,
}

impl Listing {
    pub(crate) fn new(store: PathBuf, owner: Box<dyn Send + Sync>) -> Self {
        let root = (PathBuf::new(), (Entry { mode: 0o755, ..Entry::default() }, BTreeSet::new()));
        Self { entries: [root].into(), contents: HashMap::new(), store, record: None, text_bytes: 0, _owner: owner }
    }

    /// Adds the next entry of a transfer. Returns its position if it has content of its own.
    pub(super) fn add(&mut self, stat: &Stat) -> Result<Option<u32>> {
        let path = stat::path(&stat.path);
        let mut entry = stat::to_entry(stat);
        let position = self.entries.len() - 1;
        if position == MAX_ENTRIES {
            return Err(invalid(format!(
                "the context has more than {MAX_ENTRIES} files: exclude some in .dockerignore"
            )));
        }
        let attributes = entry.xattrs.iter().map(|(name, value)| name.len() + value.len());
        self.text_bytes += stat.path.len() + stat.link.len() + attributes.sum::<usize>();
        if self.text_bytes > MAX_TEXT_MIB << 20 {
            return Err(invalid(format!(
                "the names of the context's files take more than {MAX_TEXT_MIB} MiB: exclude some in .dockerignore"
            )));
        }
        let refused = || invalid(format!("the client sent the invalid path {path:?}"));
        let has_content = entry.kind == Kind::File && stat.link.is_empty();
        if has_content {
            entry.inode = Some(position as u64);
        } else if entry.kind == Kind::File {
            entry.inode = Some(self.inode(&stat::path(&stat.link)).ok_or_else(refused)?);
        }
        let parent = path.parent().and_then(|parent| self.entries.get_mut(parent));
        let (_, names) = parent.filter(|(parent, _)| parent.kind == Kind::Directory).ok_or_else(refused)?;
        if !names.insert(path.file_name().ok_or_else(refused)?.to_owned()) {
            return Err(refused());
        }
        self.entries.insert(path, (entry, BTreeSet::new()));
        Ok(has_content.then_some(position as u32))
    }

    /// Reads a stored tar in which each file has its digest in place of its content. Returns its top-level folders.
    pub(crate) fn parts(contents: &Arc<Contents>, digest: &str) -> Result<BTreeMap<String, Self>> {
        let mut parts = BTreeMap::new();
        let mut archive = tar::Archive::new(io::BufReader::new(contents.file(digest)?.take(MAX_LISTING_BYTES)));
        for member in archive.entries()? {
            let mut member = member?;
            let path = stat::path(&member.path_bytes());
            let mut names = path.iter();
            let top = names.next().unwrap_or_default().to_string_lossy().into_owned();
            let part = parts.entry(top).or_insert_with(|| Self::new(contents.folder(), Box::new(contents.clone())));
            if names.as_path().as_os_str().is_empty() {
                continue;
            }
            let header = member.header();
            let kind = match header.entry_type() {
                tar::EntryType::Directory => Kind::Directory,
                tar::EntryType::Symlink => Kind::Symlink(stat::path(&member.link_name_bytes().unwrap_or_default())),
                tar::EntryType::Regular => Kind::File,
                _ => return Err(invalid(format!("{path:?} is no file, folder or symbolic link"))),
            };
            let modified = Timestamp::from_secs(u32::try_from(header.mtime()?).unwrap_or(u32::MAX).into());
            let entry = Entry { kind, mode: header.mode()? & 0o7777, modified, ..Entry::default() };
            if let Some(position) = part.add(&stat::from_entry(names.as_path(), &entry, 0, None))? {
                let mut content = [0; DIGEST_BYTES];
                member.read_exact(&mut content)?;
                part.contents.insert(position.into(), hex::encode(content));
            }
        }
        contents.keep(
            &parts.values().flat_map(|part| part.contents.values()).map(String::as_str).chain([digest]).collect(),
        )?;
        Ok(parts)
    }

    fn inode(&self, file: &Path) -> Option<u64> {
        self.entries.get(file)?.0.inode
    }
}

impl Tree for Listing {
    fn entry(&self, path: &Path) -> io::Result<Option<Entry>> {
        Ok(self.entries.get(path).map(|(entry, _)| entry.clone()))
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        Ok(self.entries.get(directory).into_iter().flat_map(|(_, names)| names).cloned().collect())
    }

    fn digest(&self, file: &Path) -> io::Result<String> {
        self.inode(file).and_then(|inode| self.contents.get(&inode)).cloned().ok_or(io::ErrorKind::NotFound.into())
    }
}

impl Files for Listing {
    fn location(&self, file: &Path) -> PathBuf {
        self.store.join(self.digest(file).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_attributes_of_a_clients_link_reach_no_file_outside() {
        let [outside, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut listing = Listing::new(PathBuf::new(), Box::new(()));
        let (link, xattrs) = (outside.path().display().to_string().into(), [("user.x".into(), "1".into())].into());
        listing.add(&Stat { path: "link".into(), mode: 1 << 27, link, xattrs, ..Stat::default() }).unwrap();
        let selected = crate::files::Selected::all(Arc::new(listing)).unwrap();
        // A link cannot have such an attribute, so the copy may fail.
        let _ = crate::files::Destination::new(target.path()).copy(&[selected], "/");
        assert!(target.path().join("link").is_symlink());
        assert_eq!(rustix::fs::getxattr(outside.path(), "user.x", &mut [0_u8; 8][..]), Err(rustix::io::Errno::NODATA));
    }

    #[test]
    fn a_client_cannot_name_a_file_outside_its_directory() {
        let mut listing = Listing::new(PathBuf::new(), Box::new(()));
        let mut add = |path: &'static str, mode, link: &'static str| {
            listing.add(&Stat { path: path.into(), mode, link: link.into(), ..Stat::default() }).ok()
        };
        assert_eq!(
            [add("d", 1 << 31, ""), add("l", 1 << 27, "/etc"), add("d/f", 0, "")],
            [None, None, Some(2)].map(Some)
        );
        for path in ["", "..", "../x", "/etc/x", "/x", "d/..", "d/../x", "l/passwd", "d/f/x", "d/f", "d", "new/x"] {
            assert_eq!(add(path, 0, ""), None, "{path}");
        }
        for target in ["/etc/passwd", "l/passwd", "l", "d"] {
            assert_eq!(add("hard", 0, target), None, "{target}");
        }
        assert_eq!(add("hard", 0, "d/f"), Some(None));
    }
}
