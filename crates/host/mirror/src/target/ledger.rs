//! The ledger: a table in which the receiver of a folder copy notes each inode that it has written, and which version
//! of a source file that inode holds.
//!
//! The ledger is kept from one pass over the folder to the next, so that unchanged files need not be read again.
//!
//! The key is the inode's number on the receiving host, not the path. So an entry stays true whatever happens to names
//! and hard links, and has the same small size for every file.

use std::collections::BTreeMap;

use super::unsynced::Unsynced;
use crate::metadata::Identity;
use crate::protocol::Stamp;
use crate::tree::Tree;

/// Limit that keeps the ledger below 150 MiB. Further files are read again in every round.
const MAX_INODES: usize = 3_000_000;

#[derive(Default)]
pub(super) struct Ledger {
    stamps: BTreeMap<u64, Option<Stamp>>,
    pub(super) unsynced: Unsynced,
}

impl Ledger {
    /// Whether this connection has made the inode, or has taken it over.
    pub(super) fn owns(&self, tree: &Tree, identity: Identity) -> bool {
        tree.is_on_root_device(identity) && self.stamps.contains_key(&identity.inode)
    }

    pub(super) fn holds(&self, tree: &Tree, identity: Identity, stamp: Stamp) -> bool {
        tree.is_on_root_device(identity) && self.stamps.get(&identity.inode) == Some(&Some(stamp))
    }

    /// Records an inode's content. Every new or written inode must pass here, because inode numbers are used again.
    pub(super) fn record(&mut self, tree: &Tree, identity: Identity, stamp: Option<Stamp>) {
        let has_room = self.stamps.len() < MAX_INODES || self.stamps.contains_key(&identity.inode);
        if has_room && tree.is_on_root_device(identity) {
            self.stamps.insert(identity.inode, stamp);
        }
    }

    pub(super) fn forget(&mut self, tree: &Tree, identity: Identity) {
        if tree.is_on_root_device(identity) {
            self.stamps.remove(&identity.inode);
        }
    }
}
