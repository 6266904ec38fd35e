//! Mounts of paths beside the Compose file, which no node has.
//!
//! | the path | becomes |
//! |---|---|
//! | exists, and all its mounts are read-only | files that are shipped with the revision |
//! | exists, and a mount may write | a volume, into which a deploy copies the changed files |
//! | does not exist | an empty volume |
//!
//! A mount also gets the volumes of the paths inside it, so `./data` and `./data/db` share their files as on one disk.

use std::cell::Cell;
use std::collections::BTreeMap;

use skep_compose::{FileError, Kind, Node, path};
use skep_model::secret::SecretBytes;
use skep_model::shipped::{Entry, FileTree, MAX_TREE_BYTES};
use skep_model::stack::wish::{ArchiveWish, FilesWish};
use skep_model::task::{Mount, VolumeOptions};

use crate::input::{Input, Result, Service};
use crate::names;
use crate::source::{Kept, Place};
use crate::template::escape;
use crate::values::{creates_source, given, scalar, string};

/// Limit of the mounted files of all services together, in bytes. A folder counts for each service that mounts it.
pub(crate) const MAX_MOUNTED_BYTES: usize = 256 << 20;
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

pub(crate) struct LocalFiles<'a> {
    /// By absolute path.
    paths: BTreeMap<String, Local<'a>>,
    mounted_bytes: Cell<usize>,
    mounts: Cell<usize>,
}

struct Local<'a> {
    /// The source of its first mount.
    source: &'a Node,
    is_written: bool,
    is_volume: bool,
    /// The real path and its entry; `None` if it does not exist, or comes from an earlier revision.
    found: Option<(String, skep_compose::Entry)>,
    archive: Option<ArchiveWish>,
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

pub(crate) fn size(archive: &ArchiveWish) -> usize {
    match archive {
        ArchiveWish::Bytes(bytes) => bytes.0.len(),
        ArchiveWish::Layer(_) => 0,
    }
}

pub(crate) fn check_total(input: &Input<'_>, place: &Node, bytes: usize) -> Result<()> {
    if bytes > MAX_MOUNTED_BYTES {
        let limit = MAX_MOUNTED_BYTES >> 20;
        return Err(input
            .refuse(place, format!("a stack's services may mount {limit} MiB of its files: put some into an image")));
    }
    Ok(())
}

fn check_count(input: &Input<'_>, place: &Node, mounts: usize) -> Result<()> {
    if mounts > MAX_MOUNTS {
        return Err(
            input.refuse(place, format!("a stack may have {MAX_MOUNTS} mounts: mount whole folders, or split it"))
        );
    }
    Ok(())
}

impl<'a> LocalFiles<'a> {
    /// Reads every path that a service mounts.
    pub(crate) fn read(input: &Input<'a>) -> Result<Self> {
        let mut paths: BTreeMap<String, Local<'a>> = BTreeMap::new();
        for (index, item) in input.project.services().flat_map(|(_, service)| service.list("volumes")).enumerate() {
            check_count(input, item, index + 1)?;
            let Some(source) = source(input, item) else { continue };
            let path = path::clean(&scalar(source));
            let archive = input.bundle.archives.get(&path).cloned();
            let found = if archive.is_some() { None } else { find(input, item, source, &path)? };
            let local =
                paths.entry(path).or_insert(Local { source, is_written: false, is_volume: false, found, archive });
            local.is_written |= !item.flag("read_only");
        }
        let written: Vec<String> =
            paths.iter().filter(|(_, local)| local.is_written).map(|(path, _)| path.clone()).collect();
        for (path, local) in &mut paths {
            let is_folder = local.found.as_ref().is_some_and(|(_, entry)| entry.kind == Kind::Folder);
            let is_in_written = is_folder && written.iter().any(|outer| path::inside(outer, path).is_some());
            local.is_volume = local.is_written || is_in_written || local.is_missing();
        }
        let mut files = Self { paths, mounted_bytes: Cell::new(0), mounts: Cell::new(0) };
        let mut archives = Vec::new();
        let mut bytes = 0;
        for (path, local) in &files.paths {
            let archive = files.archive(input, path, local)?;
            bytes += archive.as_ref().map_or(0, size);
            check_total(input, local.source, bytes)?;
            archives.push(archive);
        }
        files.paths.values_mut().zip(archives).for_each(|(local, archive)| local.archive = archive);
        Ok(files)
    }

    /// Returns the paths inside `outer` that are volumes, each relative to it and absolute.
    fn volumes_in<'b>(&'b self, outer: &'b str) -> impl Iterator<Item = (&'b str, &'b String, &'b Local<'a>)> {
        let volumes = self.paths.iter().filter(|(_, local)| local.is_volume);
        let inside = volumes.filter_map(move |(path, local)| Some((path::inside(outer, path)?, path, local)));
        inside.filter(|(relative, ..)| !relative.is_empty())
    }

    fn archive(&self, input: &Input<'_>, path: &str, local: &Local<'_>) -> Result<Option<ArchiveWish>> {
        let shown = input.shown_path(local.source);
        let Some((real, entry)) = &local.found else {
            if local.is_missing() {
                input.kept.borrow_mut().push(Kept::new(path, Place::Nowhere));
            }
            return Ok(local.archive.clone());
        };
        let inner = self
            .volumes_in(path)
            .filter(|(.., inner)| inner.found.as_ref().is_none_or(|(_, entry)| entry.kind == Kind::Folder));
        let inner: Vec<&str> =
            inner.filter(|(.., inner)| inner.archive.is_none()).map(|(relative, ..)| relative).collect();
        let tree = read_tree(input, local.source, real, entry, &inner).map_err(|reason| {
            let way_out = "For data that is on a node already, mount its absolute path";
            input.refuse(local.source, format!("cannot send {shown} to the nodes: {reason}. {way_out}"))
        })?;
        if local.is_written && (tree.is_file() || tree.entries().nth(1).is_some()) {
            let effect = "so it becomes a volume on one node, which gets the files that change here";
            input.warn(
                local.source,
                format!("{shown} is mounted writable, {effect}. Add `:ro` if the tasks only read it"),
            );
        }
        Ok(Some(ArchiveWish::Bytes(SecretBytes(tree.encode()))))
    }

    /// Adds one mount of a service, and the volumes inside it.
    pub(crate) fn mount(&self, input: &Input<'_>, item: &Node, service: &mut Service<'_>) -> Result<()> {
        if let Some(option) = item.get("bind").and_then(|bind| given(bind, "propagation").or(given(bind, "recursive")))
        {
            input.warn(
                option,
                "propagation and recursive have no effect on the project's files, which tasks get as a copy",
            );
        }
        let path = path::clean(&string(item, "source"));
        let target = path::clean(&string(item, "target"));
        self.add(input, &path, &target, item, service)?;
        let own_targets: Vec<String> =
            service.node.list("volumes").iter().map(|other| path::clean(&string(other, "target"))).collect();
        let is_below_this = |other: &&String| path::inside(&target, other).is_some_and(|relative| !relative.is_empty());
        for (relative, inner, _) in self.volumes_in(&path) {
            let inner_target = path::join(&target, relative);
            let is_covered =
                own_targets.iter().filter(is_below_this).any(|other| path::inside(other, &inner_target).is_some());
            if !is_covered {
                self.add(input, inner, &inner_target, item, service)?;
            }
        }
        Ok(())
    }

    fn add(&self, input: &Input<'_>, path: &str, target: &str, item: &Node, service: &mut Service<'_>) -> Result<()> {
        let Some(local) = self.paths.get(path) else { return Ok(()) };
        self.mounts.set(self.mounts.get() + 1);
        check_count(input, item, self.mounts.get())?;
        if target.contains("{{") {
            return Err(
                input.refuse(item, "the project's files cannot be mounted at a path with `{{`: choose another one")
            );
        }
        let name = names::of_path(input.stack(), &input.relative(path));
        if local.is_volume {
            // A folder of the host hides the image's files, so none are copied into the volume.
            let volume =
                VolumeOptions { no_copy: true, labels: input.labels(&Node::default()), ..VolumeOptions::default() };
            let (source, read_only) = (name.clone(), item.flag("read_only"));
            let mount = Mount { source, target: escape(target), read_only, volume: Some(volume), ..Mount::default() };
            service.wish.spec.task.container.mounts.push(mount);
        }
        let Some(archive) = &local.archive else { return Ok(()) };
        self.mounted_bytes.set(self.mounted_bytes.get() + size(archive));
        check_total(input, item, self.mounted_bytes.get())?;
        let kept =
            Kept { name: service.wish.spec.name.clone(), target: target.to_owned(), ..Kept::new(path, Place::Mount) };
        input.kept.borrow_mut().push(kept);
        service.wish.files.push(FilesWish {
            name,
            target: target.to_owned(),
            is_seed: local.is_volume,
            archive: archive.clone(),
        });
        Ok(())
    }
}

impl Local<'_> {
    fn is_missing(&self) -> bool {
        self.found.is_none() && self.archive.is_none()
    }
}

/// Returns `None` if the path does not exist and may be made as a folder.
fn find(input: &Input<'_>, item: &Node, source: &Node, path: &str) -> Result<Option<(String, skep_compose::Entry)>> {
    let shown = input.shown_path(source);
    let ending = path::file_name(path).rsplit_once('.').map(|(stem, ending)| (stem, ending.to_ascii_lowercase()));
    let is_named_as_file = ending.is_some_and(|(stem, ending)| {
        // `.config` is a folder, and `.env` a file.
        FILE_ENDINGS.contains(&ending.as_str()) && (!stem.is_empty() || ending != "config")
    });
    let refusal = match input.reader.resolve(path) {
        Ok((_, entry)) if entry.kind == Kind::Other => {
            format!("{shown} is a socket or a device: mount its absolute path on the node")
        }
        Ok(found) => return Ok(Some(found)),
        Err(FileError::Missing) if is_named_as_file => {
            format!(
                "the file {shown} does not exist, and Docker would mount an empty folder: create it, or remove the mount"
            )
        }
        Err(FileError::Missing) if creates_source(item) => return Ok(None),
        Err(FileError::Missing) => format!("{shown} does not exist: create it, or set `bind.create_host_path`"),
        Err(error) => format!("cannot read {shown}: {error}"),
    };
    Err(input.refuse(source, refusal))
}

/// Reads a file, or a folder with all that is in it. The folders in `mount_points` are left empty, and made if they are
/// missing. The error is the reason.
fn read_tree(
    input: &Input<'_>,
    source: &Node,
    root: &str,
    entry: &skep_compose::Entry,
    mount_points: &[&str],
) -> std::result::Result<FileTree, String> {
    let explain = |relative: &str, error: FileError| match error {
        FileError::TooLarge => format!("a shipped file or folder may have {} MiB", MAX_TREE_BYTES >> 20),
        _ if relative.is_empty() => error.to_string(),
        _ => format!("{relative}: {error}"),
    };
    let read = |relative: &str, mode: u32| {
        let bytes = input.reader.real_read(&path::join(root, relative), mode, MAX_TREE_BYTES as u64);
        bytes.map_err(|error| explain(relative, error))
    };
    if entry.kind == Kind::File {
        return FileTree::file(entry.mode, read("", entry.mode)?).map_err(|invalid| invalid.0);
    }
    let mut tree = FileTree::folder(entry.mode);
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        for name in input.reader.real_list(&path::join(root, &folder)).map_err(|error| explain(&folder, error))? {
            let relative = path::join(&folder, &name);
            if mount_points.contains(&relative.as_str()) {
                continue;
            }
            let found =
                input.reader.real_entry(&path::join(root, &relative)).map_err(|error| explain(&relative, error))?;
            let entry = match found.kind {
                Kind::File => Entry::File { mode: found.mode, data: read(&relative, found.mode)? },
                Kind::Link(target) => Entry::Link { target },
                Kind::Folder => {
                    folders.push(relative.clone());
                    Entry::Folder { mode: found.mode }
                }
                Kind::Other => {
                    input.warn(source, format!("{relative} is a socket or a device, and is not sent to the nodes"));
                    continue;
                }
            };
            tree.add(&relative, entry).map_err(|invalid| invalid.0)?;
        }
    }
    for relative in mount_points {
        for end in relative.match_indices('/').map(|(slash, _)| slash).chain([relative.len()]) {
            // It fails only if the tree has the path already, or a link on the way to it.
            _ = tree.add(&relative[..end], Entry::Folder { mode: 0o755 });
        }
    }
    Ok(tree)
}
