//! Detects pack files that a backup target has lost, for example to a bucket's lifecycle rule that deletes old objects.
//!
//! The repository's index still lists a lost pack, so a backup would not upload its data again. A job therefore hides
//! the lost packs when it reads the index. The index on the target stays as it is until a prune finds that no snapshot
//! needs those packs.

use std::collections::{HashMap, HashSet};

use rustic_core::repofile::{IndexFile, IndexId, SnapshotFile};
use rustic_core::{FileType, Id, IndexedFullStatus, Repository, TreeId};

use crate::error::{Error, Result};
use crate::repository::Session;

/// Buckets move no smaller object to an archive class.
const LEAST_ARCHIVED_BYTES: u64 = 128 << 10;

/// Hides the lost packs from the rest of the job. Returns whether a snapshot may lack data: a pack is lost, or no
/// index names one, as after the loss of an index file.
pub(crate) fn hide(session: &Session) -> Result<bool> {
    let backend = &session.backend;
    let rustic = session.rustic()?;
    // Another job writes its packs before their index, so the index is listed first.
    let indexes = Vec::from_iter(session.checked(rustic.list::<IndexId>())?);
    let mut unindexed = HashMap::<Id, u32>::from_iter(backend.ids(FileType::Pack)?);
    let listed = unindexed.clone();
    for index in session.checked(rustic.stream_files_list::<IndexFile>(indexes))? {
        let (id, mut index) = session.checked(index)?;
        let mut lost = Vec::new();
        for pack in &index.packs {
            unindexed.remove(&*pack.id);
            let is_listed = listed.get(&*pack.id) == Some(&pack.pack_size());
            if !is_listed && !has_last_byte(session, &pack.id, pack.pack_size())? {
                lost.push(*pack.id);
            }
        }
        if let Some(first) = lost.first() {
            index.packs.retain(|pack| !lost.contains(&pack.id));
            let sealed = session.cipher.seal(&serde_json::to_vec(&index).map_err(Error::internal)?)?;
            backend.mend_index(*id, sealed, first);
        }
    }
    Ok(backend.lost_pack().is_some() || !unindexed.is_empty())
}

/// A listing may be late or cut, so a pack counts as lost only if a read agrees.
fn has_last_byte(session: &Session, pack: &Id, size: u32) -> Result<bool> {
    let path = session.backend.path(FileType::Pack, pack);
    let Some(start) = session.backend.store.read(&path, Some(0..1))? else { return Ok(false) };
    // Some servers refuse a range that begins behind the end.
    let last = session.backend.store.read(&path, Some(u64::from(size).saturating_sub(1)..u64::from(size)));
    match last {
        Err(error) if error.kind.is_temporary() => Err(error),
        last => Ok(!start.is_empty() && last.is_ok_and(|byte| byte.is_some_and(|byte| !byte.is_empty()))),
    }
}

/// Returns the ids of those snapshots that the target has not all data of. [`hide`] comes first.
pub(crate) fn broken<'a>(session: &Session, ids: impl IntoIterator<Item = &'a String>) -> Result<Vec<String>> {
    let indexed = session.checked(session.rustic()?.to_indexed())?;
    let mut whole = HashSet::new();
    let mut broken = Vec::new();
    for id in ids {
        let SnapshotFile { tree, .. } = session.snapshot(id)?;
        let mut seen = HashSet::new();
        if is_whole(&indexed, tree, &whole, &mut seen) {
            whole.extend(seen);
        } else {
            broken.push(id.clone());
        }
    }
    session.backend.watch.check().map(|()| broken)
}

fn is_whole(
    indexed: &Repository<IndexedFullStatus>,
    root: TreeId,
    whole: &HashSet<TreeId>,
    seen: &mut HashSet<TreeId>,
) -> bool {
    let mut pending = vec![root];
    while let Some(id) = pending.pop() {
        if whole.contains(&id) || !seen.insert(id) {
            continue;
        }
        let Ok(tree) = indexed.get_tree(&id) else { return false };
        if tree
            .nodes
            .iter()
            .flat_map(|node| node.content.iter().flatten())
            .any(|it| indexed.get_index_entry(it).is_err())
        {
            return false;
        }
        pending.extend(tree.nodes.iter().filter_map(|node| node.subtree));
    }
    true
}

/// Fails if the target lists its old data, but does not hand it out. A lifecycle rule takes the oldest objects first.
pub(crate) fn check_is_readable(session: &Session) -> Result<()> {
    let backend = &session.backend;
    let packs = backend.store.files(&format!("{}/data", backend.folder))?;
    let large = packs.iter().filter(|pack| pack.size >= LEAST_ARCHIVED_BYTES);
    let oldest = large.min_by_key(|pack| pack.written).and_then(|pack| pack.name.parse::<Id>().ok());
    oldest.map_or(Ok(()), |id| backend.store.read(&backend.path(FileType::Pack, &id), Some(0..1)).map(drop))
}
