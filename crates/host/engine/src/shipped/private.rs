//! Removes a stack's env files and secrets from a copy of its volume. The copy is for a *preview*, a temporary clone of
//! the stack, which must not get production's secrets (ADR 0052).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::folder::Folder;
use super::record;

/// Removes the files at `paths` and every `.env`, following links within the copy. The record forgets them,
/// so the preview's own are seeded in their place. No container may have the copy yet.
pub fn remove_private_files(copy: &Path, paths: BTreeSet<String>) -> io::Result<()> {
    let root = copy.canonicalize()?;
    let mut named = env_files(&root)?;
    named.extend(paths.into_iter().map(|path| root.join(path)));
    let real = named.iter().filter_map(|path| path.canonicalize().ok());
    let files = BTreeSet::from_iter(real.filter(|path| path.starts_with(&root) && path.is_file()));
    for file in &files {
        fs::remove_file(file)?;
        skep_os::file::sync_directory(file.parent().unwrap_or(&root))?;
    }

    let volume = Folder::open(&root)?;
    let Some(mut record) = record::load(&volume)? else { return Ok(()) };
    record.retain(|path, _| !files.contains(&root.join(path)));
    record::store(&volume, &record)
}

fn env_files(root: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut found, mut folders) = (Vec::new(), vec![root.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            } else if entry.file_name() == ".env" {
                found.push(entry.path());
            }
        }
    }
    Ok(found)
}
