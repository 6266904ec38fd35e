//! A *tree* is a file or folder of the Compose project that tasks write to, such as `./data`.
//!
//! A deploy stores each tree in one volume, even if services mount only parts of the tree. Paths in a tree are relative
//! to the volume's root.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::containers::shipped::{is_in_any, join};
use crate::data::seed::Seed;

/// The facts about a tree that a revision keeps for later deploys. They are stored as JSON in its source, so a field
/// is never renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tree {
    pub volume: String,
    /// Absolute path on the client.
    pub path: String,
    /// Path from the project's folder.
    pub relative: String,
    pub is_file: bool,
    /// Paths that belong to the swarm.
    pub data: BTreeSet<String>,
    /// Paths in which git tracks no file. `None` without git.
    pub untracked: Option<BTreeSet<String>>,
    /// Paths in which git ignores every file.
    pub ignored: BTreeSet<String>,
}

/// A tree as a deploy asks for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TreeRequest {
    pub tree: Tree,
    /// The tree as earlier deploys saw it.
    pub earlier: Option<Tree>,
    pub seed: Seed,
    /// Paths that the Compose file declares as the project's own files.
    pub declared_files: BTreeSet<String>,
    /// Data that the client has, and imports if the swarm lacks the volume.
    pub importable: BTreeSet<String>,
}

impl Tree {
    /// Returns a path as the Compose file would have it, such as `./data/uploads`.
    pub fn shown(&self, path: &str) -> String {
        let root = self.relative.trim_end_matches('/');
        let relative = join(root, if self.is_file { "" } else { path });
        if relative == ".." || relative.starts_with("../") { relative } else { format!("./{relative}") }
    }

    pub fn is_tracked(&self, path: &str) -> bool {
        self.untracked.as_ref().is_some_and(|untracked| !is_in_any(path, untracked))
    }
}
