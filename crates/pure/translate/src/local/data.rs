//! Sorts the files in a writable bind mount into two groups: the application's data, and *shipped files*, such as code
//! and configuration.
//!
//! Every deploy sends the shipped files, but data is imported only once, and then belongs to the swarm. All paths here
//! are absolute.

use std::collections::BTreeSet;

use skep_compose::{Entry, FileError, Kind, Node, Tracking, path};
use skep_model::containers::shipped::{ENTRY_OVERHEAD, MAX_PATH_BYTES, MAX_TREE_BYTES, MAX_TREE_ENTRIES};
use skep_model::data::seed::names;

use super::paths::{Paths, upwards};
use crate::history::History;
use crate::input::{Input, Result};
use crate::reader::Reader;
use crate::values::scalar;

/// The top-level key of a Compose file that declares paths.
const EXTENSION: &str = "x-skep";
/// A file with a database's name is not read beyond this size to see whether it is text.
const MAX_TEXT_BYTES: u64 = 1 << 20;
/// Limit of the paths in one tree that count as data because of their size.
const MAX_LARGE_PATHS: usize = 100;

#[derive(Default)]
pub(super) struct Data {
    /// Paths under `x-skep.files`.
    pub(super) declared_files: BTreeSet<String>,
    pub(super) all: BTreeSet<String>,
    /// The data that the client has and does not send in the bundle.
    pub(super) withheld: BTreeSet<String>,
    /// The data that no archive has. Other data is in its seed, which fills the volume once.
    unshipped: BTreeSet<String>,
}

fn is_in(paths: &BTreeSet<String>, path: &str) -> bool {
    upwards(path).any(|outer| paths.contains(outer))
}

impl Data {
    pub(super) fn find(input: &Input<'_>, history: &History, paths: &Paths<'_>) -> Result<Self> {
        let mut data = Self::declared(input, paths)?;
        data.withheld = input.bundle.data.iter().map(|key| input.bundle.path_of(key)).collect();
        let unrecorded = input.reader.off_the_record();
        let reader = unrecorded.as_ref().unwrap_or(input.reader);
        for (path, mounted) in paths {
            let (Some(place), Some((real, entry))) = (&mounted.place, &mounted.found) else { continue };
            let mut outer_places = upwards(path).skip(1).filter_map(|outer| paths.get(outer)?.place.as_ref());
            if outer_places.any(|outer| outer.volume == place.volume) {
                continue;
            }
            // An import reaches only one node.
            let has_spread_writer = mounted.is_spread && mounted.is_written;
            let imports = input.bundle.imports && !has_spread_writer;
            let mut scan = Scan {
                input,
                reader,
                imports,
                data: &mut data,
                root: path,
                unauthored: Vec::new(),
                has_server_folder: false,
            };
            let total = scan.visit(path, real, entry);
            let total = scan.take_what_a_server_wrote(total);
            scan.shrink(total);
        }
        data.unshipped.extend(data.withheld.iter().cloned());
        for place in paths.values().filter_map(|mounted| mounted.place.as_ref()) {
            for earlier in history.tree(&place.volume).iter().flat_map(|tree| &tree.data) {
                let earlier = place.absolute(earlier);
                if !is_in(&data.all, &earlier) && !data.touches_declared_files(&earlier) {
                    data.unshipped.insert(earlier);
                }
            }
        }
        data.all.extend(data.unshipped.iter().cloned());
        Ok(data)
    }

    pub(super) fn is_unshipped(&self, path: &str) -> bool {
        is_in(&self.unshipped, path)
    }

    pub(super) fn contains(&self, path: &str) -> bool {
        is_in(&self.all, path)
    }

    /// A declaration above data does not turn it into shipped files: a clone that lacks them would remove them.
    fn touches_declared_files(&self, path: &str) -> bool {
        self.declared_files.iter().any(|inner| path::inside(path, inner).is_some())
    }

    /// Whether a declaration covers the file. It does not reach into a folder such as `uploads` from above.
    fn is_declared_file(&self, path: &str) -> bool {
        let is_declared = |step: &str| self.declared_files.contains(step);
        let nearest = upwards(path).find(|step| is_declared(step) || names::is_data_folder(path::file_name(step)));
        nearest.is_some_and(is_declared)
    }

    fn declared(input: &Input<'_>, paths: &Paths<'_>) -> Result<Self> {
        let mut data = Self::default();
        let Some(section) = input.project.root.get(EXTENSION) else { return Ok(data) };
        let form = "x-skep has the lists `data` and `files`, such as `data: [./uploads]`";
        if !section.items().is_empty() || !scalar(section).is_empty() {
            return Err(input.refuse(section, form));
        }
        for (key, list) in section.entries() {
            if !matches!(key, "data" | "files") || list.entries().next().is_some() || !scalar(list).is_empty() {
                return Err(input.refuse_key(list, form));
            }
        }
        for item in section.list("data") {
            data.all.insert(declared_path(input, paths, item)?);
        }
        for item in section.list("files") {
            let path = declared_path(input, paths, item)?;
            if data.contains(&path) {
                let reason = "this path is within one under `data`: list only the parts that are data there";
                return Err(input.refuse(item, reason));
            }
            data.declared_files.insert(path);
        }
        Ok(data)
    }
}

fn declared_path(input: &Input<'_>, paths: &Paths<'_>, item: &Node) -> Result<String> {
    let text = scalar(item);
    if text.is_empty() || text.contains('*') {
        return Err(input.refuse(item, "this must be the path of a file or folder, such as ./uploads, without `*`"));
    }
    let declared = path::join(&input.project.directory, &text);
    let mut places = paths.values().filter_map(|mounted| mounted.place.as_ref());
    // The service that mounts it may be in another profile.
    if !places.any(|place| place.part(&declared).is_some()) && input.project.disabled_services.is_empty() {
        return Err(input.refuse(item, "no service mounts this path of the project writable: correct it, or remove it"));
    }
    Ok(declared)
}

/// The shipped files at or below a path.
#[derive(Clone, Copy, Default)]
struct Summary {
    bytes: u64,
    entries: usize,
    /// It has more than folders and placeholders.
    has_files: bool,
    /// It has a file that git tracks or the Compose file declares.
    has_own_files: bool,
    /// It has a file that is named like a program or a setting, and that git does not ignore.
    has_sources: bool,
}

impl Summary {
    fn is_authored(self) -> bool {
        self.has_own_files || self.has_sources
    }

    fn fits(self) -> bool {
        self.bytes < MAX_TREE_BYTES as u64 && self.entries <= MAX_TREE_ENTRIES
    }

    /// The share of the nearer limit that it takes, in a unit that only serves to compare.
    fn weight(self) -> u64 {
        self.bytes.max((self.entries * (MAX_TREE_BYTES / MAX_TREE_ENTRIES)) as u64)
    }
}

/// A walk through one tree. It reports no errors: they come again when the shipped files are read.
struct Scan<'a> {
    input: &'a Input<'a>,
    reader: &'a Reader<'a>,
    imports: bool,
    data: &'a mut Data,
    root: &'a str,
    /// The outermost paths in which nothing looks written by hand.
    unauthored: Vec<(String, Summary)>,
    /// True if the tree has the folder of a database server.
    has_server_folder: bool,
}

impl Scan<'_> {
    fn take_as_data(&mut self, path: &str, has_files: bool) -> Summary {
        for paths in [&mut self.data.all, &mut self.data.withheld] {
            paths.retain(|inner| path::inside(path, inner).is_none_or(str::is_empty));
        }
        self.data.all.insert(path.to_owned());
        if !has_files {
            self.data.unshipped.insert(path.to_owned());
        } else if self.imports {
            self.data.withheld.insert(path.to_owned());
        }
        Summary::default()
    }

    fn visit(&mut self, path: &str, real: &str, entry: &Entry) -> Summary {
        let path_bytes = path.len() - self.root.len();
        let own = Summary { bytes: (ENTRY_OVERHEAD + path_bytes) as u64, entries: 1, ..Summary::default() };
        match entry.kind {
            _ if is_in(&self.data.withheld, path) => Summary::default(),
            Kind::Other => Summary::default(),
            Kind::Folder if path_bytes > MAX_PATH_BYTES => own,
            Kind::Folder => self.visit_folder(path, real, own),
            Kind::File | Kind::Link(_) => self.visit_file(path, real, entry, own),
        }
    }

    fn visit_file(&mut self, path: &str, real: &str, entry: &Entry, own: Summary) -> Summary {
        let name = path::file_name(path);
        let is_text = || self.reader.real_read(real, 0, MAX_TEXT_BYTES).is_ok_and(|bytes| !names::is_binary(&bytes));
        let is_database = entry.kind == Kind::File
            && (names::is_database_journal(name) || (names::may_be_database(name) && !is_text()));
        if self.data.contains(path) || (is_database && !self.data.declared_files.contains(path)) {
            return self.take_as_data(path, true);
        }
        let tracking = self.reader.real_tracking(&self.input.project.directory, real);
        let has_files = !names::is_placeholder(name);
        Summary {
            bytes: own.bytes.saturating_add(entry.size),
            has_files,
            has_own_files: has_files && (tracking == Some(Tracking::Tracked) || self.data.is_declared_file(path)),
            has_sources: tracking != Some(Tracking::Ignored) && names::is_source(name),
            ..own
        }
    }

    fn visit_folder(&mut self, path: &str, real: &str, mut total: Summary) -> Summary {
        let is_declared = self.data.contains(path);
        let listed = match self.reader.real_list(real) {
            Ok(listed) => listed,
            // A container has made it for its own user, as databases do.
            Err(FileError::Other(reason)) if reason == "permission denied" => return self.take_as_data(path, true),
            Err(_) if is_declared => return self.take_as_data(path, true),
            Err(_) => return Summary { has_files: true, ..total },
        };
        let is_of_server = listed.iter().any(|name| names::marks_database_folder(name));
        self.has_server_folder |= is_of_server && !names::is_disposable(&path[self.root.len()..]);
        if is_declared || is_of_server {
            return self.take_as_data(path, !listed.iter().all(|name| names::is_placeholder(name)));
        }
        let mut unauthored = Vec::new();
        for name in listed {
            let (inner, inner_real) = (path::join(path, &name), path::join(real, &name));
            let Ok(entry) = self.reader.real_entry(&inner_real) else { continue };
            let summary = self.visit(&inner, &inner_real, &entry);
            total.bytes = total.bytes.saturating_add(summary.bytes);
            total.entries += summary.entries;
            total.has_files |= summary.has_files;
            total.has_own_files |= summary.has_own_files;
            total.has_sources |= summary.has_sources;
            if summary.has_files && !summary.is_authored() {
                unauthored.push((inner, summary));
            }
        }
        // Packages and git itself have folders of such names, too.
        let is_of_tool = names::is_disposable(&path[self.root.len()..]);
        if total.is_authored() {
            self.unauthored.extend(unauthored);
        } else if self.imports && total.has_files && names::is_data_folder(path::file_name(path)) && !is_of_tool {
            return self.take_as_data(path, true);
        }
        total
    }

    /// A folder that a server has filled is data as a whole, except for its settings and the files beside them. The
    /// rest would otherwise be shipped again, into newer data. The project's own folder is a person's, and so is one
    /// with files of git.
    fn take_what_a_server_wrote(&mut self, mut total: Summary) -> Summary {
        let has_project = path::inside(self.root, &self.input.project.directory).is_some();
        if !self.imports || !self.has_server_folder || has_project || total.has_own_files {
            return total;
        }
        if !total.is_authored() {
            return self.take_as_data(self.root, true);
        }
        let folders = self.unauthored.extract_if(.., |(_, summary)| summary.entries > 1);
        for (path, summary) in Vec::from_iter(folders.take(MAX_LARGE_PATHS)) {
            self.take_as_data(&path, true);
            (total.bytes, total.entries) = (total.bytes.saturating_sub(summary.bytes), total.entries - summary.entries);
        }
        total
    }

    /// Takes the largest parts of a tree as data until the rest can be shipped.
    fn shrink(mut self, total: Summary) {
        if !self.imports || total.fits() {
            return;
        }
        let mut candidates = std::mem::take(&mut self.unauthored);
        candidates.sort_by_key(|(_, summary)| std::cmp::Reverse(summary.weight()));
        let mut rest = total;
        for (position, (_, summary)) in candidates.iter().enumerate().take(MAX_LARGE_PATHS) {
            rest.bytes = rest.bytes.saturating_sub(summary.bytes);
            rest.entries -= summary.entries;
            if rest.fits() {
                for (path, _) in &candidates[..=position] {
                    self.take_as_data(path, true);
                }
                return;
            }
        }
        if !total.has_own_files {
            self.take_as_data(self.root, true);
        }
    }
}
