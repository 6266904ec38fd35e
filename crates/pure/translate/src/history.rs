//! skep stores a writable bind mount, such as `./data`, in a volume. This module finds the volume that earlier deploys
//! of the stack used for such a mount.
//!
//! So the mount keeps its volume when the stack is deployed from another git clone, or when the Compose file moves.

use std::collections::BTreeSet;

use skep_model::deploys::stack::tree::Tree;

use crate::names;

/// Number of folders by which a Compose file may have moved up or down, if no revision tells.
const MAX_LEVELS_MOVED: usize = 3;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct History {
    /// Names of the volumes that the swarm has.
    volumes: BTreeSet<String>,
    /// The tree of each volume, the most recently used first.
    trees: Vec<Tree>,
}

impl History {
    pub(crate) fn new(volumes: BTreeSet<String>) -> Self {
        Self { volumes, trees: Vec::new() }
    }

    /// Adds a tree of the next revision. Unless that `is_applied`, the volume may still have the files of older ones.
    pub(crate) fn add(&mut self, mut tree: Tree, is_applied: bool) {
        if !self.has(&tree.volume) {
            return;
        }
        if let Some(position) = self.trees.iter().position(|older| older.volume == tree.volume) {
            let older = self.trees.remove(position);
            tree.data.extend(older.data);
            tree.ignored.extend(older.ignored);
            if !is_applied {
                tree.untracked = tree.untracked.zip(older.untracked).map(|(newer, older)| &newer | &older);
            }
        }
        self.trees.insert(0, tree);
    }

    pub(crate) fn has(&self, volume: &str) -> bool {
        self.volumes.contains(volume)
    }

    pub(crate) fn tree(&self, volume: &str) -> Option<&Tree> {
        self.trees.iter().find(|tree| tree.volume == volume)
    }

    /// Returns the volume of a path that has the same absolute or relative form as before.
    pub(crate) fn volume_of(&self, stack: &str, path: &str, relative: &str) -> Option<String> {
        let same_path = self.trees.iter().find(|tree| tree.path == path);
        match same_path.or_else(|| self.trees.iter().find(|tree| tree.relative == relative)) {
            Some(tree) => Some(tree.volume.clone()),
            None => Some(names::of_path(stack, relative)).filter(|name| self.has(name)),
        }
    }

    /// Returns the volumes of the paths that differ from this one only in their leading `../`.
    pub(crate) fn volumes_before_a_move(&self, stack: &str, relative: &str) -> Vec<String> {
        let rest = relative.trim_start_matches("../");
        let names = (0..=MAX_LEVELS_MOVED).map(|levels| names::of_path(stack, &("../".repeat(levels) + rest)));
        names.filter(|name| self.has(name)).collect()
    }
}
