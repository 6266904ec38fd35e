//! Selects the files that a build step reads from a file tree, such as the build context. Handles symbolic links,
//! wildcards, `--parents` and `--exclude`.
//!
//! Links are resolved here, as if the tree's root were `/`. A [`Tree`] is only asked for paths whose parents are real
//! directories, so no path leads out of it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Component, Path, PathBuf};

use serde::Serialize;
use skep_model::Timestamp;

use crate::pattern::{Excludes, Glob, has_wildcards, relative};

const MAX_LINKS: usize = 255;

/// Files that do not change while they are read. Paths are relative; the root is the empty path.
pub trait Tree {
    /// Returns the attributes of a file, or `None` if it does not exist. A symbolic link is not followed.
    fn entry(&self, path: &Path) -> io::Result<Option<Entry>>;
    /// Returns the names in a directory, sorted.
    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>>;
    /// Returns the SHA-256 of a regular file in hex.
    fn digest(&self, file: &Path) -> io::Result<String>;
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub kind: Kind,
    /// Permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub modified: Timestamp,
    pub xattrs: BTreeMap<String, Vec<u8>>,
    /// A number that all hard links to one file share; may be `None` for a file with one name.
    pub inode: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    Directory,
    File,
    Symlink(PathBuf),
    /// A device or a FIFO, with the type bits of its mode.
    Special {
        format: u32,
        device: u64,
    },
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Selection {
    pub path: String,
    pub has_wildcards: bool,
    /// Keep the parent directories, or those after a `/./` in the path.
    pub keeps_parents: bool,
    pub excludes: Vec<String>,
}

impl Selection {
    pub fn path(path: &str) -> Self {
        Self { path: path.to_owned(), ..Self::default() }
    }
}

/// A selected file, or a directory with its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Match {
    pub name: OsString,
    /// The first item is the match itself. Directories come before their content.
    pub items: Vec<Item>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// Path in the tree.
    pub path: PathBuf,
    /// Path relative to the selected file or directory.
    pub relative: PathBuf,
    pub entry: Entry,
}

/// Follows all symbolic links in a path, without leaving the tree. The path need not exist.
pub fn resolve(tree: &(impl Tree + ?Sized), path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    let mut rest = path.to_owned();
    let mut links = 0;
    loop {
        let mut components = rest.components();
        let Some(component) = components.next() else { return Ok(resolved) };
        let mut next = components.as_path().to_owned();
        match component {
            Component::RootDir => resolved.clear(),
            Component::ParentDir => _ = resolved.pop(),
            Component::CurDir | Component::Prefix(_) => {}
            Component::Normal(name) => match tree.entry(&resolved.join(name))? {
                Some(Entry { kind: Kind::Symlink(target), .. }) => {
                    next = target.join(next);
                    links += 1;
                }
                _ => resolved.push(name),
            },
        }
        if links > MAX_LINKS {
            return Err(io::Error::other(format!("{}: too many levels of symbolic links", path.display())));
        }
        rest = next;
    }
}

pub fn is_directory(tree: &dyn Tree, resolved: &Path) -> io::Result<bool> {
    Ok(tree.entry(resolved)?.is_some_and(|entry| entry.kind == Kind::Directory))
}

/// Returns the files that a selection names. A pattern with wildcards may match nothing; any other path must exist.
pub fn select(tree: &dyn Tree, selection: &Selection) -> io::Result<Vec<Match>> {
    let path = relative(&selection.path);
    let excludes = Excludes::new(&selection.excludes);
    if !selection.has_wildcards && tree.entry(&resolve(tree, Path::new(&path))?)?.is_none() {
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("\"/{path}\": not found")));
    }
    let (roots, pattern) = match selection.keeps_parents {
        true => selection.path.split_once("/./").unwrap_or(("", &path)),
        false => (path.as_str(), ""),
    };
    let mut matches = Vec::new();
    for root in expand(tree, &relative(roots), selection.has_wildcards)? {
        let name = root.file_name().unwrap_or_default().to_owned();
        let items = walk(tree, resolve(tree, &root)?, &relative(pattern), &excludes)?;
        let is_wanted = |top: &Item| top.entry.kind == Kind::Directory || !excludes.covers(&name.to_string_lossy());
        if items.first().is_some_and(is_wanted) {
            matches.push(Match { name, items });
        }
    }
    Ok(matches)
}

/// Returns the paths that a pattern matches.
fn expand(tree: &dyn Tree, pattern: &str, uses_wildcards: bool) -> io::Result<Vec<PathBuf>> {
    let mut paths = vec![PathBuf::new()];
    for part in pattern.split('/') {
        if !(uses_wildcards && has_wildcards(part)) {
            paths.iter_mut().for_each(|path| path.push(part));
            continue;
        }
        let glob = Glob::for_path(part);
        for parent in std::mem::take(&mut paths) {
            let parent = resolve(tree, &parent)?;
            if is_directory(tree, &parent)? {
                let names = tree.names(&parent)?.into_iter().filter(|name| glob.covers(&name.to_string_lossy()));
                paths.extend(names.map(|name| parent.join(name)));
            }
        }
    }
    Ok(paths)
}

/// Lists `root` and the files below it that `pattern` covers, with their parents. An empty pattern covers all.
fn walk(tree: &dyn Tree, root: PathBuf, pattern: &str, excludes: &Excludes) -> io::Result<Vec<Item>> {
    let glob = Glob::for_path(pattern);
    let leading: Vec<_> =
        pattern.split_terminator('/').take_while(|part| !part.contains("**")).map(Glob::for_path).collect();
    // Directories that are listed only if something below them is.
    let mut parents: Vec<Item> = Vec::new();
    let mut items = Vec::new();
    let mut pending = vec![(root, PathBuf::new())];
    while let Some((path, relative)) = pending.pop() {
        let text = relative.to_string_lossy();
        let is_excluded = excludes.covers(&text);
        let may_match = leading.iter().zip(text.split_terminator('/')).all(|(glob, name)| glob.covers(name));
        if !may_match || is_excluded && !excludes.has_exceptions() {
            continue;
        }
        let is_wanted = !is_excluded && (pattern.is_empty() || glob.covers(&text));
        let Some(entry) = tree.entry(&path)? else { continue };
        if entry.kind == Kind::Directory {
            pending.extend(tree.names(&path)?.iter().rev().map(|name| (path.join(name), relative.join(name))));
        }
        parents.retain(|parent| relative.starts_with(&parent.relative));
        parents.push(Item { path, relative, entry });
        if is_wanted {
            items.append(&mut parents);
        }
    }
    Ok(items)
}
