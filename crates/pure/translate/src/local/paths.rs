//! Finds the files and folders of a Compose project that services bind-mount. skep stores each writable file or folder
//! in a volume. This module chooses the volume, and the subpath in that volume.

use std::collections::{BTreeMap, BTreeSet};

use skep_compose::{Entry, FileError, Kind, Node, path};
use skep_model::data::seed::SINGLE_FILE;
use skep_model::data::volume::mounts::is_node_scoped;

use crate::history::History;
use crate::input::{Input, Result};
use crate::names;
use crate::values::{creates_source, scalar, string_map};

/// Limit of a stack's mounts. Paths are compared with all others, so this bounds the time.
const MAX_MOUNTS: usize = 5_000;

/// Endings by which a path that does not exist is taken for a file. `conf.d` and `example.com` are folders.
const FILE_ENDINGS: &[&str] = &[
    "cfg",
    "cnf",
    "conf",
    "config",
    "crt",
    "db",
    "env",
    "htpasswd",
    "html",
    "ini",
    "js",
    "json",
    "key",
    "log",
    "lua",
    "pem",
    "php",
    "properties",
    "py",
    "rb",
    "sh",
    "sock",
    "sql",
    "sqlite",
    "sqlite3",
    "toml",
    "ts",
    "txt",
    "xml",
    "yaml",
    "yml",
];

/// By absolute path.
pub(super) type Paths<'a> = BTreeMap<String, Mounted<'a>>;

pub(super) struct Mounted<'a> {
    /// The source of its first mount.
    pub(super) source: &'a Node,
    pub(super) is_written: bool,
    /// A service that mounts it has a volume of its own on each node.
    pub(super) is_spread: bool,
    pub(super) is_file: bool,
    /// The real path and its entry; `None` if it does not exist, or comes from an earlier revision.
    pub(super) found: Option<(String, Entry)>,
    pub(super) is_missing: bool,
    /// `None` if tasks get a read-only copy.
    pub(super) place: Option<InVolume>,
}

#[derive(Clone)]
pub(super) struct InVolume {
    pub(super) volume: String,
    /// Absolute path of the tree that the volume has.
    pub(super) root: String,
    pub(super) is_single_file: bool,
}

impl InVolume {
    /// Returns the path in the volume for an absolute one. A path above the tree stands for all of it.
    pub(super) fn part(&self, absolute: &str) -> Option<String> {
        let inside = path::inside(&self.root, absolute).or(path::inside(absolute, &self.root).and(Some("")))?;
        Some(if self.is_single_file { SINGLE_FILE } else { inside }.to_owned())
    }

    pub(super) fn absolute(&self, part: &str) -> String {
        if self.is_single_file { self.root.clone() } else { path::join(&self.root, part) }
    }
}

/// Returns the source of a bind mount if it is among the project's files: it is relative, or begins with `${PWD}`.
pub(crate) fn source<'a>(input: &Input<'_>, item: &'a Node) -> Option<&'a Node> {
    let source = item.get("source").filter(|_| item.text("type") == Some("bind"))?;
    let uses_pwd = || {
        let line = input.refuse(source, "").excerpt.unwrap_or_default();
        line.contains("$PWD") || line.contains("${PWD")
    };
    (source.was_relative || (source.is_private && uses_pwd())).then_some(source)
}

pub(super) fn check_count(input: &Input<'_>, place: &Node, mounts: usize) -> Result<()> {
    if mounts > MAX_MOUNTS {
        return Err(
            input.refuse(place, format!("a stack may have {MAX_MOUNTS} mounts: mount whole folders, or split it"))
        );
    }
    Ok(())
}

/// Returns an absolute path, then its folder, and so on.
pub(super) fn upwards(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |step| Some(path::parent(step)).filter(|parent| parent != step))
}

pub(super) fn read<'a>(input: &Input<'a>, history: &History) -> Result<Paths<'a>> {
    let mut paths = Paths::new();
    let mut count = 0;
    for (_, service) in input.project.services() {
        for item in service.list("volumes") {
            count += 1;
            check_count(input, item, count)?;
            let Some(source) = source(input, item) else { continue };
            let path = path::clean(&scalar(source));
            let is_of_revision = input.bundle.archives.contains_key(&path);
            let found = if is_of_revision { None } else { find(input, item, source, &path)? };
            let is_missing = found.is_none() && !is_of_revision;
            let is_file = found.as_ref().map_or_else(|| is_named_as_file(&path), |(_, entry)| entry.kind == Kind::File);
            let new = Mounted { source, is_written: false, is_spread: false, is_file, found, is_missing, place: None };
            let mounted = paths.entry(path).or_insert(new);
            mounted.is_written |= !item.flag("read_only");
            mounted.is_spread |= is_spread(service);
        }
    }
    place_all(input, history, &mut paths);
    Ok(paths)
}

fn is_spread(service: &Node) -> bool {
    service.get("deploy").is_some_and(|deploy| {
        deploy.text("mode").is_some_and(|mode| mode.starts_with("global"))
            || is_node_scoped(&string_map(deploy, "labels"))
    })
}

fn is_named_as_file(path: &str) -> bool {
    let ending = path::file_name(path).rsplit_once('.').map(|(stem, ending)| (stem, ending.to_ascii_lowercase()));
    // `.config` is a folder, and `.env` a file.
    ending.is_some_and(|(stem, ending)| {
        FILE_ENDINGS.contains(&ending.as_str()) && (!stem.is_empty() || ending != "config")
    })
}

/// Returns `None` if the path does not exist.
fn find(input: &Input<'_>, item: &Node, source: &Node, path: &str) -> Result<Option<(String, Entry)>> {
    let shown = input.shown_path(source);
    let refusal = match input.reader.resolve(path) {
        Ok((_, entry)) if entry.kind == Kind::Other => {
            format!("{shown} is a socket or a device: mount its absolute path on the node")
        }
        Ok(found) => return Ok(Some(found)),
        Err(FileError::Missing) if is_named_as_file(path) || item.get("bind").is_none() || creates_source(item) => {
            return Ok(None);
        }
        Err(FileError::Missing) => format!("{shown} does not exist: create it, or set `bind.create_host_path`"),
        Err(error) => format!("cannot read {shown}: {error}"),
    };
    Err(input.refuse(source, refusal))
}

/// A path is in the nearest volume that the swarm has at or above it, since its data is there. Otherwise the outermost
/// path that tasks may write to becomes a volume.
fn place_all(input: &Input<'_>, history: &History, paths: &mut Paths<'_>) {
    let mut volumes = existing_volumes(input, history, paths);
    let mut taken = BTreeSet::from_iter(volumes.values().cloned());
    let mut roots = BTreeMap::new();
    let mut used_roots = BTreeSet::new();
    // Outer paths come first.
    for (path, mounted) in paths.iter().filter(|(_, mounted)| mounted.is_written || mounted.is_missing) {
        let root = root_of(paths, &volumes, path, mounted).unwrap_or(path);
        if !volumes.contains_key(root) {
            let mut relative = input.relative(root);
            // Since the Compose file has moved, another path may have the volume of this name.
            while !taken.insert(names::of_path(input.stack(), &relative)) {
                relative.push('/');
            }
            volumes.insert(root.to_owned(), names::of_path(input.stack(), &relative));
        }
        used_roots.insert(root);
        roots.insert(path.clone(), root.to_owned());
    }
    // A service on every node could not share a single file with its writer anyway.
    for (path, mounted) in paths.iter().filter(|(_, mounted)| !(mounted.is_file && mounted.is_spread)) {
        if upwards(path).any(|outer| used_roots.contains(outer))
            && let Some(root) = root_of(paths, &volumes, path, mounted)
        {
            roots.entry(path.clone()).or_insert_with(|| root.to_owned());
        }
    }
    for (path, mounted) in paths {
        let Some(root) = roots.remove(path) else { continue };
        let volume = volumes[&root].clone();
        if mounted.found.is_none() && root == *path {
            mounted.is_file |= history.tree(&volume).is_some_and(|tree| tree.is_file);
        }
        mounted.place = Some(InVolume { volume, is_single_file: mounted.is_file && root == *path, root });
    }
}

/// Returns the nearest path at or above this one that has a volume, unless a link leads out of that.
fn root_of<'a>(
    paths: &Paths<'_>,
    volumes: &BTreeMap<String, String>,
    path: &'a str,
    mounted: &Mounted<'_>,
) -> Option<&'a str> {
    let root = upwards(path).find(|outer| volumes.contains_key(*outer))?;
    let real_paths = paths.get(root).and_then(|outer| outer.found.as_ref()).zip(mounted.found.as_ref());
    let is_linked =
        real_paths.is_some_and(|((outer, _), (inner, _))| path::inside(outer, inner) != path::inside(root, path));
    (!is_linked).then_some(root)
}

/// Returns the swarm's volumes for the mounted paths and the folders above them, by absolute path.
fn existing_volumes(input: &Input<'_>, history: &History, paths: &Paths<'_>) -> BTreeMap<String, String> {
    let candidates = BTreeSet::from_iter(paths.keys().flat_map(|path| upwards(path)));
    let known = |path: &'_ str| history.volume_of(input.stack(), path, &input.relative(path));
    let mut matches = Vec::from_iter(candidates.into_iter().filter_map(|path| Some((path, known(path)?))));
    // Two paths can match one volume. The same absolute path is the better evidence.
    matches.sort_by_key(|(path, volume)| history.tree(volume).is_none_or(|tree| tree.path != *path));
    let mut volumes = BTreeMap::new();
    let mut taken = BTreeSet::new();
    for (path, volume) in matches {
        if taken.insert(volume.clone()) {
            volumes.insert(path.to_owned(), volume);
        }
    }
    for (path, _) in paths.iter().filter(|(_, mounted)| mounted.is_written) {
        let mut moved = history.volumes_before_a_move(input.stack(), &input.relative(path));
        moved.retain(|volume| !taken.contains(volume));
        if let [volume] = &moved[..]
            && !upwards(path).any(|outer| volumes.contains_key(outer))
        {
            taken.insert(volume.clone());
            volumes.insert(path.clone(), volume.clone());
        }
    }
    volumes
}
