//! Seeds a volume: copies the project files that a deploy has uploaded into a folder of the volume. [`Seed::steps`]
//! decides which files to write.
//!
//! The record of the copied files is written last, and every step may be repeated. So if the copying is interrupted,
//! the container's next start completes it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Mutex;

use skep_model::containers::shipped::{Entry, FileOwner, FileRules, FileTree, join, split};
use skep_model::data::seed::{Difference, Seed, State};

use super::folder::{Folder, Found, Owner};
use super::record;
use super::survey::survey;

/// Mode of a new volume, and of a folder that is made only because a part below it is mounted.
const PLAIN_MODE: u32 = 0o755;

/// Held during a seeding, because tasks that share a volume may start at once.
static SEEDING: Mutex<()> = Mutex::new(());

struct Seeding<'a> {
    volume: &'a Folder,
    /// By path from the volume's root.
    entries: BTreeMap<String, (&'a Entry, FileOwner)>,
    user: Owner,
}

/// `part` is the path in the volume that the container mounts, and `user` the container's.
pub(crate) fn seed(tree: &FileTree, root: &Path, part: &str, rules: &FileRules, user: Owner) -> io::Result<()> {
    if !part.is_empty() && part.split('/').any(|name| matches!(name, "" | "." | "..")) {
        return Err(io::Error::other(format!("the subpath {part:?} is not that of the stack: deploy it again")));
    }
    let _alone = skep_os::locked(&SEEDING);
    let volume = Folder::open(root)?;
    let entries = tree.entries().map(|(path, entry)| (join(part, path), (entry, rules.owner_of(path)))).collect();
    let seeding = Seeding { volume: &volume, entries, user };
    if !tree.is_file() {
        seeding.make_folders(part)?;
    }
    let mut seed = Seed::default();
    seed.add(part, tree);
    let last = record::load(&volume)?;
    if last.as_ref().is_some_and(|last| seed.changed_paths(last).is_empty()) {
        return Ok(());
    }
    let survey = survey(root, &seed.query())?;
    if survey.written().next().is_none() {
        seeding.take_over_folder("")?;
    }
    let steps = seed.steps(&survey, rules);
    // The content of a folder goes before the folder does.
    let removals = steps.iter().rev().filter(|step| step.new.is_none());
    let mut record = survey.record.clone();
    let mut changed_folders = BTreeSet::new();
    for step in removals.chain(steps.iter().filter(|step| step.new.is_some())) {
        let path = step.path;
        if !seeding.take(step).map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))? {
            tracing::warn!(path, "a shipped file is left out, because a task has just written to its place");
            continue;
        }
        changed_folders.insert(split(path).0);
        match step.recorded(last.is_none()) {
            Some(new) => record.insert(path.to_owned(), new),
            None => record.remove(path),
        };
    }
    for path in changed_folders {
        volume.descend(path)?.map_or(Ok(()), |folder| folder.0.sync_all())?;
    }
    if last.as_ref() == Some(&record) { Ok(()) } else { record::store(&volume, &record) }
}

impl Seeding<'_> {
    /// Returns false if something of a task is in the way.
    fn take(&self, step: &Difference<'_>) -> io::Result<bool> {
        if step.state == State::Settled {
            return self.settle(step).map(|()| true);
        }
        let (parent, name) = split(step.path);
        let Some(folder) = self.make_folders(parent)? else { return Ok(false) };
        let (found, present_owner) = folder.find(name)?.unzip();
        // Other tasks may run, and the survey is some steps old.
        let content = found.map(record::fingerprint).transpose()?;
        if step.state == State::Untouched && content != step.old.map(|old| old.content) {
            return Ok(false);
        }
        let Some((entry, given)) = self.entries.get(step.path) else { return folder.remove(name).map(|()| true) };
        if content.is_some_and(|content| content.is_folder()) || matches!(entry, Entry::Folder { .. }) {
            folder.remove(name)?;
            if folder.find(name)?.is_some() {
                return Ok(false);
            }
        }
        let owner = present_owner.unwrap_or(self.user.of_file(*given, folder.owner()?));
        match entry {
            Entry::File { mode, data } => folder.put_file(name, data, owner, *mode)?,
            Entry::Link { target } => folder.put_link(name, target, owner)?,
            Entry::Folder { mode } => drop(folder.make_folder(name, owner, *mode)?),
        }
        Ok(true)
    }

    /// Handles an entry whose content needs no change.
    fn settle(&self, step: &Difference<'_>) -> io::Result<()> {
        let Some(new) = step.new else { return Ok(()) };
        let Some(old) = step.old else { return self.take_over_folder(step.path) };
        if old.mode == new.mode {
            return Ok(());
        }
        let (parent, name) = split(step.path);
        let Some(folder) = self.volume.descend(parent)? else { return Ok(()) };
        let present = match folder.find(name)? {
            Some((Found::File(file), _)) if !new.content.is_folder() => Some(file),
            Some((Found::Folder, _)) if new.content.is_folder() => folder.enter(name)?.map(|entered| entered.0),
            Some(_) | None => None,
        };
        present.map_or(Ok(()), |present| present.set_permissions(Permissions::from_mode(new.mode)))
    }

    /// Gives a folder the seed's owner and mode if nobody has chosen any for it.
    fn take_over_folder(&self, path: &str) -> io::Result<()> {
        let Some((Entry::Folder { mode }, given)) = self.entries.get(path) else { return Ok(()) };
        let Some(folder) = self.volume.descend(path)? else { return Ok(()) };
        let owner = folder.owner()?;
        let is_plain = owner == Owner::ROOT && folder.0.metadata()?.permissions().mode() & 0o7777 == PLAIN_MODE;
        if is_plain || folder.entries()?.next().is_none() {
            folder.give(self.user.of_file(*given, owner), *mode)?;
        }
        Ok(())
    }

    /// Opens a folder, and makes it and those above it if they are missing. Returns `None` if a file is in the way.
    fn make_folders(&self, path: &str) -> io::Result<Option<Folder>> {
        if let Some(present) = self.volume.descend(path)? {
            return Ok(Some(present));
        }
        let (parent, name) = split(path);
        let Some(folder) = self.make_folders(parent)? else { return Ok(None) };
        if folder.find(name)?.is_some() {
            return Ok(None);
        }
        let (owner, mode) = match self.entries.get(path) {
            Some((Entry::Folder { mode }, given)) => (self.user.of_file(*given, folder.owner()?), *mode),
            Some(_) | None => (folder.owner()?, PLAIN_MODE),
        };
        let made = folder.make_folder(name, owner, mode)?;
        folder.0.sync_all()?;
        Ok(Some(made))
    }
}
