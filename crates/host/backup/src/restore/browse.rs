//! Finds and lists the files and folders in a backup snapshot, without fetching the files' contents.

use std::ffi::OsStr;
use std::path::Path;

use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{IndexedFullStatus, Repository, TreeId};
use skep_model::monitoring::overview::SnapshotFile;

use crate::error::{Error, Result};
use crate::job::Outcome;
use crate::repository::Session;
use crate::snapshot::DATA_FOLDER;

/// Limit of a listing, which the daemon holds in memory.
const MAX_ENTRIES: usize = 100_000;

pub(crate) fn browse(session: &Session, id: &str, path: &str) -> Result<Outcome> {
    let root = session.snapshot(id)?.tree;
    crate::losses::hide(session)?;
    let indexed = session.checked(session.rustic()?.to_indexed())?;
    let found = find(session, &indexed, root, path)?;
    let Some(tree) = found.subtree else { return Ok(Outcome::Entries(vec![describe(Path::new(path), &found)])) };
    let nodes = session.checked(indexed.get_tree(&tree))?.nodes;
    if nodes.len() > MAX_ENTRIES {
        return Err(Error::invalid(format!("the folder has more than {MAX_ENTRIES} entries: name one of them")));
    }
    Ok(Outcome::Entries(nodes.iter().map(|node| describe(&Path::new(path).join(node.name()), node)).collect()))
}

/// Returns the entry at a relative path. A snapshot that is not of a volume gets a folder as its top.
pub(super) fn find(
    session: &Session,
    indexed: &Repository<IndexedFullStatus>,
    root: TreeId,
    path: &str,
) -> Result<Node> {
    let mut found = match &session.checked(indexed.get_tree(&root))?.nodes[..] {
        [node] if node.is_dir() && node.name == DATA_FOLDER => node.clone(),
        _ => {
            let meta = Metadata { mode: Some(0o700), ..Metadata::default() };
            Node { subtree: Some(root), ..Node::new_node(OsStr::new(DATA_FOLDER), NodeType::Dir, meta) }
        }
    };
    let missing = || {
        Error::invalid(format!(
            "the snapshot has no {path}: paths begin at the volume's root, and `skep backup files` lists them"
        ))
    };
    for name in Path::new(path) {
        let nodes = session.checked(indexed.get_tree(&found.subtree.ok_or_else(missing)?))?.nodes;
        found = nodes.into_iter().find(|node| node.name() == name).ok_or_else(missing)?;
    }
    Ok(found)
}

fn describe(path: &Path, node: &Node) -> SnapshotFile {
    let kind = match node.node_type {
        NodeType::File => "file",
        NodeType::Dir => "folder",
        NodeType::Symlink { .. } => "link",
        _ => "special",
    };
    let modified = node.meta.mtime.map(|time| time.to_string()).unwrap_or_default();
    SnapshotFile { path: path.to_string_lossy().into_owned(), kind: kind.to_owned(), bytes: node.meta.size, modified }
}
