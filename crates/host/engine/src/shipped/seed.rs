//! Brings a volume up to a seed: copies the entries that have changed since the last seeding, and removes those that
//! the seed no longer has.
//!
//! Nothing that a task wrote is lost. It is renamed if a changed entry needs its place, and otherwise left alone. The
//! record is written last, and every step may be repeated, so the next start completes an interrupted seeding.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Mutex;

use skep_model::shipped::{Entry, FileTree, split};

use super::folder::{Folder, Found, Owner};
use super::record::{self, Fingerprint, Record, Seeded};

/// Name in the volume of a seed that is a single file. The container mounts only that file.
pub(crate) const SINGLE_FILE: &str = "file";
/// Part of a name that is kept in the name of its copy, which must fit into 255 bytes.
const KEPT_NAME_BYTES: usize = 200;

/// Held during a seeding, because tasks that share a volume may start at once.
static SEEDING: Mutex<()> = Mutex::new(());

struct Seeding<'a> {
    volume: &'a Folder,
    /// The seed without its root, by path from the volume's folder.
    entries: BTreeMap<&'a str, &'a Entry>,
    /// `None` at the first seeding. Files that the volume has by then are its data, and stay in their places.
    last: Option<Record>,
    user: Owner,
}

/// `user` is the container's. It owns the new files, unless it is root and their folder is somebody else's.
pub(crate) fn seed(tree: &FileTree, path: &Path, user: Owner) -> io::Result<()> {
    let _alone = skep_os::locked(&SEEDING);
    let volume = Folder::open(path)?;
    let last = record::load(&volume)?;
    let mut entries = BTreeMap::from_iter(tree.entries());
    match entries.remove("") {
        Some(Entry::Folder { mode }) if last.is_none() && std::fs::read_dir(path)?.next().is_none() => {
            volume.give(owner_in(&volume, user)?, *mode)?;
        }
        Some(file @ Entry::File { .. }) => _ = entries.insert(SINGLE_FILE, file),
        Some(_) | None => {}
    }
    entries.remove(record::FILE);
    let new = Record::from_iter(entries.iter().map(|(path, entry)| ((*path).to_owned(), Seeded::of(entry))));
    if last.as_ref() == Some(&new) {
        return Ok(());
    }
    let seeding = Seeding { volume: &volume, entries, last, user };
    let named = |path: &str, error: io::Error| io::Error::new(error.kind(), format!("{path}: {error}"));
    // The content of a folder goes before the folder does.
    for (path, old) in seeding.last.iter().flatten().rev().filter(|(path, _)| !new.contains_key(*path)) {
        seeding.remove(path, old).map_err(|error| named(path, error))?;
    }
    for (path, seeded) in new.iter().filter(|(path, seeded)| seeding.last_of(path) != Some(seeded)) {
        seeding.put(path, seeded).map_err(|error| named(path, error))?;
    }
    record::store(&volume, &new)
}

/// A program that starts as root often gives its folder to the user that it goes on as.
fn owner_in(folder: &Folder, user: Owner) -> io::Result<Owner> {
    if user.uid == 0 { folder.owner() } else { Ok(user) }
}

impl Seeding<'_> {
    fn last_of(&self, path: &str) -> Option<&Seeded> {
        self.last.as_ref()?.get(path)
    }

    /// Removes an entry of the last seed, unless a task has changed it.
    fn remove(&self, path: &str, old: &Seeded) -> io::Result<()> {
        let (parent, name) = split(path);
        let Some(folder) = self.folder(parent, false)? else { return Ok(()) };
        let Some((found, _)) = folder.find(name)? else { return Ok(()) };
        if Fingerprint::of_found(found)? == Some(old.content) {
            folder.remove(name)?;
        }
        folder.0.sync_all()
    }

    fn put(&self, path: &str, new: &Seeded) -> io::Result<()> {
        let (parent, name) = split(path);
        if self.last_of(path).is_some_and(|last| last.content == new.content) {
            return self.set_mode(path, new.mode);
        }
        let Some(folder) = self.folder(parent, true)? else { return Ok(()) };
        let Some(owner) = self.make_way(&folder, path, new.content)? else { return Ok(()) };
        match self.entries[path] {
            Entry::File { mode, data } => folder.put_file(name, data, owner, *mode)?,
            Entry::Link { target } => folder.put_link(name, target, owner)?,
            Entry::Folder { mode } => match folder.enter(name)? {
                Some(present) => present.give(owner, *mode)?,
                None => drop(folder.make_folder(name, owner, *mode)?),
            },
        }
        folder.0.sync_all()
    }

    /// A new mode alone replaces no content: it may only come from the umask of another computer.
    fn set_mode(&self, path: &str, mode: u32) -> io::Result<()> {
        let (parent, name) = split(path);
        let Some(folder) = self.folder(parent, false)? else { return Ok(()) };
        let present = match (folder.find(name)?, self.entries[path]) {
            (Some((Found::File(file), _)), Entry::File { .. }) => Some(file),
            (_, Entry::Folder { .. }) => folder.enter(name)?.map(|entered| entered.0),
            _ => None,
        };
        present.map_or(Ok(()), |present| present.set_permissions(Permissions::from_mode(mode)))
    }

    /// Opens a folder of the volume, name by name. With `makes`, the seed's folders are made again where a task has
    /// removed or replaced them.
    fn folder(&self, path: &str, makes: bool) -> io::Result<Option<Folder>> {
        let mut folder = Folder(self.volume.0.try_clone()?);
        let ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
        for step in ends.map(|end| &path[..end]).filter(|step| !step.is_empty()) {
            let name = split(step).1;
            folder = match (folder.enter(name)?, self.entries.get(step)) {
                (Some(present), _) => present,
                (None, Some(entry @ Entry::Folder { mode })) if makes => {
                    let Some(owner) = self.make_way(&folder, step, Seeded::of(entry).content)? else { return Ok(None) };
                    folder.make_folder(name, owner, *mode)?
                }
                (None, _) => return Ok(None),
            };
        }
        Ok(Some(folder))
    }

    /// Frees the place of an entry, and returns the entry's owner. Returns `None` if the entry must be left out.
    fn make_way(&self, folder: &Folder, path: &str, new: Fingerprint) -> io::Result<Option<Owner>> {
        let name = split(path).1;
        let Some((found, owner)) = folder.find(name)? else { return owner_in(folder, self.user).map(Some) };
        if self.last.is_none() {
            return Ok(None);
        }
        let is_folder = folder.enter(name)?.is_some();
        let needs_folder = matches!(self.entries.get(path), Some(Entry::Folder { .. }));
        let content = Fingerprint::of_found(found)?;
        let is_seeded = content.is_some() && content == self.last_of(path).map(|last| last.content);
        if content == Some(new) || (is_seeded && !is_folder && !needs_folder) {
            return Ok(Some(owner));
        }
        if is_seeded {
            folder.remove(name)?;
        }
        if folder.find(name)?.is_some() {
            let start = &name[..name.floor_char_boundary(KEPT_NAME_BYTES)];
            let copy = format!(".{start}.skep-replaced-{:08x}", rand::random::<u32>());
            folder.rename(name, &copy)?;
            tracing::warn!(path, copy, "a shipped file replaces one that a task wrote, which is kept beside it");
        }
        Ok(Some(owner))
    }
}
