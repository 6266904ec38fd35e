//! Computes the cache keys of build steps. Two steps have the same key only if they do the same work on the same files.

use std::collections::BTreeMap;
use std::io;

use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::step::Action;
use crate::tree::{Entry, Kind, Match, Tree};

/// Raise this when a change to the builder makes another layer from the same step. Hosts of different releases share
/// their caches.
const VERSION: u32 = 2;

/// Returns the SHA-256 of a value's JSON, in hex. Unlike joined text, JSON tells `("ab", "c")` from `("a", "bc")`.
pub fn hash(value: &impl Serialize) -> String {
    hex::encode(Sha256::digest(serde_json::to_vec(value).expect("values in keys have maps with text keys only")))
}

/// Returns the cache key of a step. `below` identifies the layers below the step and the steps that made them. `inputs`
/// has one digest for each of [`Action::inputs`].
pub fn of_step(below: &str, action: &Action, inputs: &[String]) -> String {
    hash(&(VERSION, below, action, inputs))
}

/// Returns a digest of everything that a copy of these files keeps, except their modification times.
pub fn of_files(tree: &dyn Tree, matches: &[Match]) -> io::Result<String> {
    let mut hasher = Sha256::new();
    let mut add = |bytes: &[u8]| {
        hasher.update((bytes.len() as u64).to_le_bytes());
        hasher.update(bytes);
    };
    for found in matches {
        add(found.name.as_encoded_bytes());
        add(&(found.items.len() as u64).to_le_bytes());
        let mut first_names = BTreeMap::new();
        for (position, item) in (0_u64..).zip(&found.items) {
            let Entry { kind, mode, uid, gid, xattrs, inode, modified: _ } = &item.entry;
            let first = inode.map_or(position, |inode| *first_names.entry(inode).or_insert(position));
            add(item.relative.as_os_str().as_encoded_bytes());
            add(format!("{mode} {uid} {gid} {first} {}", xattrs.len()).as_bytes());
            xattrs.iter().flat_map(|(name, value)| [name.as_bytes(), value]).for_each(&mut add);
            match kind {
                Kind::Directory => add(b"directory"),
                Kind::File => add(format!("file {}", tree.digest(&item.path)?).as_bytes()),
                Kind::Symlink(target) => add(&[b"link ", target.as_os_str().as_encoded_bytes()].concat()),
                Kind::Special { format, device } => add(format!("special {format} {device}").as_bytes()),
            }
        }
    }
    Ok(hex::encode(hasher.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Version 1 made layers without extended attributes, so programs in them would lack their file capabilities.
    #[test]
    fn no_step_is_taken_from_a_cache_of_the_first_version() {
        let action = Action::MakeDirectory { path: "/app".to_owned(), owner: String::new() };
        let key_of_version = |version: u32| hash(&(version, "below", &action, [""; 0]));
        assert_eq!(of_step("below", &action, &[]), key_of_version(VERSION));
        assert_ne!(of_step("below", &action, &[]), key_of_version(1));
    }
}
