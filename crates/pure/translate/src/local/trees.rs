//! Describes the files in each folder of a Compose project that a service bind-mounts with write access. skep stores
//! such a folder in a volume. A deploy compares the description with the volume's files.

use std::collections::{BTreeMap, BTreeSet};

use skep_compose::{Tracking, path};
use skep_model::containers::shipped::{Entry, FileTree, ancestors, join};
use skep_model::data::seed::names;
use skep_model::deploys::stack::tree::{Tree, TreeRequest};

use super::data::Data;
use super::paths::InVolume;
use crate::history::History;
use crate::input::Input;

/// Limit of the untracked and of the ignored paths that a revision keeps of a tree. With more, git's view is not used.
const MAX_GIT_PATHS: usize = 500;

pub(super) struct TreeDraft {
    pub(super) requested: TreeRequest,
    /// The state in git of each shipped file.
    tracking: BTreeMap<String, Option<Tracking>>,
}

impl TreeDraft {
    pub(super) fn new(input: &Input<'_>, history: &History, data: &Data, place: &InVolume) -> Self {
        let parts = |paths: &BTreeSet<String>| paths.iter().filter_map(|path| place.part(path)).collect();
        let tree = Tree {
            volume: place.volume.clone(),
            path: place.root.clone(),
            relative: input.relative(&place.root),
            is_file: place.is_single_file,
            data: parts(&data.all),
            ..Tree::default()
        };
        let requested = TreeRequest {
            tree,
            earlier: history.tree(&place.volume).cloned(),
            declared_files: parts(&data.declared_files),
            importable: parts(&data.withheld),
            ..TreeRequest::default()
        };
        Self { requested, tracking: BTreeMap::new() }
    }

    /// Adds the files that were read from the path `real`.
    pub(super) fn add(&mut self, input: &Input<'_>, part: &str, real: &str, files: &FileTree) {
        self.requested.seed.add(part, files);
        for (relative, entry) in files.entries() {
            if !matches!(entry, Entry::Folder { .. }) && !names::is_placeholder(relative) {
                let tracking = input.reader.real_tracking(&input.project.directory, &path::join(real, relative));
                self.tracking.insert(join(part, relative), tracking);
            }
        }
    }

    pub(super) fn finish(mut self) -> TreeRequest {
        if !self.tracking.is_empty() && self.tracking.values().all(Option::is_some) {
            self.requested.tree.untracked = self.outermost(&|tracking| tracking != Some(Tracking::Tracked));
            let ignored = self.outermost(&|tracking| tracking == Some(Tracking::Ignored));
            self.requested.tree.ignored = ignored.unwrap_or_default();
        }
        // The volume keeps the ignored files that this clone lacks, for longer than revisions are kept.
        let TreeRequest { tree, earlier, seed, .. } = &mut self.requested;
        let absent = earlier.iter().flat_map(|earlier| &earlier.ignored).filter(|path| !seed.has_file_in(path));
        for path in absent.take(MAX_GIT_PATHS) {
            tree.ignored.insert(path.clone());
            tree.untracked.iter_mut().for_each(|untracked| _ = untracked.insert(path.clone()));
        }
        self.requested
    }

    /// Returns the outermost paths in which every file matches, unless they are too many.
    fn outermost(&self, matches: &dyn Fn(Option<Tracking>) -> bool) -> Option<BTreeSet<String>> {
        let (matching, others): (Vec<_>, Vec<_>) = self.tracking.iter().partition(|(_, tracking)| matches(**tracking));
        let mixed = BTreeSet::from_iter(others.into_iter().flat_map(|(path, _)| ancestors(path)));
        let outermost = |path| ancestors(path).take_while(|step| !mixed.contains(step)).last().map(str::to_owned);
        let paths = BTreeSet::from_iter(matching.into_iter().filter_map(|(path, _)| outermost(path.as_str())));
        (paths.len() <= MAX_GIT_PATHS).then_some(paths)
    }
}
