//! Translates relative bind mounts, such as `./conf`. These paths exist on the client's machine but on no node
//! (ADR 0033).
//!
//! | the path | becomes |
//! |---|---|
//! | exists, and is read-only for all tasks | *shipped files*, which every deploy sends to the nodes |
//! | is writable, or does not exist | a volume; a deploy copies changed files into it, except the application's data |
//! | is inside a path that became a volume | a subpath of that volume |
//!
//! The submodule `paths` chooses the volumes. `data` sorts files into the application's data and shipped files. `pack`
//! puts the shipped files into archives. `trees` lists the files meant for each volume, so that a deploy can compare
//! them with the volume's present files.

mod data;
mod pack;
mod paths;
mod trees;

use std::cell::{Cell, LazyCell};
use std::collections::BTreeMap;

use skep_compose::{Node, path};
use skep_model::containers::secret::SecretBytes;
use skep_model::containers::shipped::{Entry, FileRules, FileTree, is_in};
use skep_model::deploys::stack::request::{ArchiveRequest, FilesRequest};
use skep_model::deploys::stack::tree::TreeRequest;
use skep_model::services::task::{Mount, VolumeOptions};

use self::data::Data;
use self::pack::Packing;
pub(crate) use self::paths::source;
use self::paths::{Mounted, Paths, check_count, upwards};
use self::trees::TreeDraft;
use crate::history::History;
use crate::input::{Input, Result, Service};
use crate::names;
use crate::source::{Kept, Place};
use crate::template::escape;
use crate::values::{given, string};

/// Limit of the mounted files of all services together, in bytes. A folder counts for each service that mounts it.
pub(crate) const MAX_MOUNTED_BYTES: usize = 256 << 20;

pub(crate) struct LocalFiles<'a> {
    paths: Paths<'a>,
    data: Data,
    /// By absolute path.
    archives: BTreeMap<String, (ArchiveRequest, FileRules)>,
    /// By the volume's name.
    trees: BTreeMap<String, TreeDraft>,
    mounted_bytes: Cell<usize>,
    mounts: Cell<usize>,
}

pub(crate) fn size(archive: &ArchiveRequest) -> usize {
    match archive {
        ArchiveRequest::Bytes(bytes) => bytes.0.len(),
        ArchiveRequest::Layer(_) => 0,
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

fn encoded(tree: &FileTree) -> ArchiveRequest {
    ArchiveRequest::Bytes(SecretBytes(tree.encode()))
}

impl<'a> LocalFiles<'a> {
    /// Reads every path that a service mounts.
    pub(crate) fn read(input: &Input<'a>) -> Result<Self> {
        let unknown = History::default();
        let history = input.bundle.history.as_ref().unwrap_or(&unknown);
        let paths = paths::read(input, history)?;
        let data = Data::find(input, history, &paths)?;
        let (mounted_bytes, mounts) = Default::default();
        let files = Self { paths, data, archives: BTreeMap::new(), trees: BTreeMap::new(), mounted_bytes, mounts };
        let mut trees = BTreeMap::new();
        let mut archives = BTreeMap::new();
        let mut bytes = 0;
        for (path, local) in &files.paths {
            let tree = local.place.as_ref().map(|place| {
                trees.entry(place.volume.clone()).or_insert_with(|| TreeDraft::new(input, history, &files.data, place))
            });
            let archive = match local.is_missing {
                true => files.stand_in(input, history, path, local)?,
                false => files.archive(input, path, local, tree)?,
            };
            if let Some((archive, rules)) = archive {
                bytes += size(&archive);
                check_total(input, local.source, bytes)?;
                archives.insert(path.clone(), (archive, rules));
            }
        }
        Ok(Self { archives, trees, ..files })
    }

    pub(crate) fn shipped(&self) -> Vec<String> {
        self.archives.keys().cloned().collect()
    }

    /// Returns the writable trees, and the absolute paths of the data that is not in the bundle.
    pub(crate) fn finish(self) -> (Vec<TreeRequest>, Vec<String>) {
        (self.trees.into_values().map(TreeDraft::finish).collect(), self.data.withheld.into_iter().collect())
    }

    /// Returns the paths inside `outer` that need a mount of their own, because they are in another volume than the
    /// mounted path above them. Each is given relative to `outer`, and absolute.
    fn volumes_in<'b>(&'b self, outer: &'b str) -> impl Iterator<Item = (&'b str, &'b String, &'b Mounted<'a>)> {
        let prefix = format!("{}/", outer.trim_end_matches('/'));
        let below = self.paths.range(prefix.clone()..).take_while(move |(path, _)| path.starts_with(&prefix));
        below.filter_map(move |(path, local)| {
            let relative = path::inside(outer, path).filter(|relative| !relative.is_empty())?;
            let volume = &local.place.as_ref()?.volume;
            let above = upwards(path).skip(1).find_map(|folder| self.paths.get(folder))?;
            above.place.as_ref().is_none_or(|place| place.volume != *volume).then_some((relative, path, local))
        })
    }

    /// Returns the seed of a path that does not exist. It only makes the folder, and changes no file of the volume.
    fn stand_in(
        &self,
        input: &Input<'_>,
        history: &History,
        path: &str,
        local: &Mounted<'_>,
    ) -> Result<Option<(ArchiveRequest, FileRules)>> {
        input.kept.borrow_mut().push(Kept::new(path, Place::Nowhere));
        let Some(place) = &local.place else { return Ok(None) };
        if local.is_file {
            let is_in_swarm = history.has(&place.volume) && (place.is_single_file || self.data.contains(path));
            // The manager translates the bundle again, and knows.
            let is_sender = input.bundle.history.is_none() && (input.bundle.imports || input.reader.is_confined());
            let may_be_in_swarm = is_sender && (local.is_written || !place.is_single_file);
            if is_in_swarm || may_be_in_swarm {
                return Ok(None);
            }
            let noun = if local.source.is_private { "" } else { "the file " };
            let problem = format!("{noun}{} does not exist", input.shown_path(local.source));
            let advice = "and Docker would mount an empty folder: create it, or remove the mount";
            return Err(input.refuse(local.source, format!("{problem}, {advice}")));
        }
        if place.root == path && !history.has(&place.volume) {
            return Ok(None);
        }
        let rules = FileRules { kept: place.part(path).into_iter().collect(), ..FileRules::default() };
        Ok(Some((encoded(&FileTree::folder(0o755)), rules)))
    }

    /// Reads the shipped files of a path, and adds them to the `tree` that it is in.
    fn archive(
        &self,
        input: &Input<'_>,
        path: &str,
        local: &Mounted<'_>,
        tree: Option<&mut TreeDraft>,
    ) -> Result<Option<(ArchiveRequest, FileRules)>> {
        let part = local.place.as_ref().and_then(|place| place.part(path)).unwrap_or_default();
        let data = tree.iter().flat_map(|tree| &tree.requested.tree.data);
        let kept = data.filter(|data| is_in(data, &part) || is_in(&part, data)).cloned().collect();
        let Some((real, entry)) = &local.found else {
            let of_revision = input.bundle.archives.get(path).cloned();
            return Ok(of_revision.map(|archive| (archive, FileRules { kept, ..FileRules::default() })));
        };
        let is_left_out = |relative: &str| local.place.is_some() && self.data.is_unshipped(&path::join(path, relative));
        if local.is_file && is_left_out("") {
            // A preview gets no local data, but its task needs a file to mount.
            let is_alone = local.place.as_ref().is_some_and(|place| place.is_single_file);
            let empty = FileTree::file(0o666, Vec::new()).ok().filter(|_| input.bundle.preview.is_some() && is_alone);
            return Ok(empty.map(|file| (encoded(&file), FileRules::default())));
        }
        let mount_points = self.volumes_in(path).filter_map(|(relative, inner_path, inner)| match inner.is_file {
            true if inner.found.is_some() && !self.data.contains(inner_path) => None,
            true => Some((relative, Entry::File { mode: 0o644, data: Vec::new() })),
            false => Some((relative, Entry::Folder { mode: 0o755 })),
        });
        let mount_points = mount_points.collect();
        let packing = Packing { input, source: local.source, root: real, mount_points, is_left_out: &is_left_out };
        let (files, rules) = packing.read(entry).map_err(|reason| {
            let way_out = match local.place {
                Some(_) => "Name the paths that are data in `x-skep: {data: [PATH]}`: `skep deploy` imports them once",
                None => "Put it into an image, or into a volume with `skep volume import`",
            };
            let shown = input.shown_path(local.source);
            input.refuse(local.source, format!("cannot send {shown} to the nodes: {reason}. {way_out}"))
        })?;
        if let Some(tree) = tree {
            tree.add(input, &part, real, &files);
        }
        Ok(Some((encoded(&files), FileRules { kept, ..rules })))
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
        let mounts = service.node.list("volumes");
        let own_targets =
            LazyCell::new(|| Vec::from_iter(mounts.iter().map(|other| path::clean(&string(other, "target")))));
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
        let archive = self.archives.get(path);
        let mut name = names::of_path(input.stack(), &input.relative(path));
        let mut subpath = String::new();
        if let Some(place) = &local.place {
            // The node sees from the seed that a volume holds a single file.
            if !(place.is_single_file && archive.is_some()) {
                subpath = place.part(path).unwrap_or_default();
            }
            // The config keeps its name when the Compose file moves, so that no task is replaced for that.
            name = names::of_part(&place.volume, path::inside(&place.root, path).unwrap_or_default());
            // A folder of the host hides the image's files, so none are copied into the volume.
            let labels = input.labels(&Node::default());
            let volume = VolumeOptions { no_copy: true, labels, subpath: subpath.clone(), ..VolumeOptions::default() };
            let (source, read_only) = (place.volume.clone(), item.flag("read_only"));
            let mount = Mount { source, target: escape(target), read_only, volume: Some(volume), ..Mount::default() };
            service.requested.spec.task.container.mounts.push(mount);
        } else if self.trees.contains_key(&name) {
            name = names::of_part(&name, "..");
        }
        let Some((archive, rules)) = archive else { return Ok(()) };
        self.mounted_bytes.set(self.mounted_bytes.get() + size(archive));
        check_total(input, item, self.mounted_bytes.get())?;
        let kept = Kept {
            name: service.requested.spec.name.clone(),
            target: target.to_owned(),
            ..Kept::new(path, Place::Mount)
        };
        input.kept.borrow_mut().push(kept);
        let needs_rules = *rules != FileRules::default() || !subpath.is_empty();
        service.requested.files.push(FilesRequest {
            name,
            target: target.to_owned(),
            is_seed: local.place.is_some(),
            archive: archive.clone(),
            rules: needs_rules.then(|| rules.clone()),
        });
        Ok(())
    }
}
