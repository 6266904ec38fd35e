//! A backup: rustic_core stores the data, and the snapshot is written last, if nothing has failed.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustic_core::repofile::{SnapshotFile, SnapshotId};
use rustic_core::{BackupOptions, FileType, TreeId};

use crate::error::{Error, Result};
use crate::hook::Dump;
use crate::job::{Backup, Outcome, Phase, Repository, Source};
use crate::lock::{Access, Lock};
use crate::repository::Session;
use crate::snapshot::{Consistency, DATA_FOLDER, Snapshot};
use crate::store::Store;
use crate::target::check_word;
use crate::walk::Volume;
use crate::watch::Watch;

/// Type of an uncompressed tree in a pack's header.
const TREE_BLOB: u8 = 1;
const MAX_DETAILS_BYTES: usize = 256 << 10;

enum Input {
    Volume(Volume),
    Dump(Box<Dump>, PathBuf),
}

pub(crate) fn save(
    store: Arc<dyn Store>,
    repository: &Repository,
    backup: &Backup,
    hook_output: Box<dyn Read + Send>,
    watch: &Watch,
) -> Result<Outcome> {
    let draft = draft(backup)?;
    let input = match &backup.source {
        Source::Paused { folder } => Input::Volume(Volume::open(folder, true, watch)?),
        Source::Live { folder } => Input::Volume(Volume::open(folder, false, watch)?),
        Source::Hook { file_name } => {
            check_word("file name", file_name, "._-")?;
            let dump = Dump::new(file_name, draft.time.timestamp(), hook_output, watch);
            Input::Dump(Box::new(dump), PathBuf::from("/").join(file_name))
        }
    };
    let session = Session::open_or_create(store, repository, watch, backup.create)?;
    let lock = Lock::take(&session, Access::Shared)?;
    let saved = archive(&session, &input, draft).and_then(|file| commit(&session, &lock, file));
    saved.map_err(|error| {
        let error = watch.fail(error);
        // The next prune removes the packs that stay.
        let _ = lock.confirm().and_then(|()| session.backend.abandon_packs());
        error
    })
}

/// Returns the snapshot of a backup, still without its files.
fn draft(backup: &Backup) -> Result<SnapshotFile> {
    let moment = Timestamp::from_millisecond(backup.moment_ms).ok().filter(|moment| *moment > Timestamp::UNIX_EPOCH);
    let moment = moment.ok_or_else(|| Error::invalid("invalid moment: give milliseconds since 1970"))?;
    let description = serde_json::to_string(&backup.details).map_err(Error::internal)?;
    if description.len() > MAX_DETAILS_BYTES {
        return Err(Error::invalid("the volume's labels and options exceed 256 KiB: remove some"));
    }
    let mut file = SnapshotFile {
        time: moment.to_zoned(TimeZone::UTC),
        program_version: concat!("skep ", env!("CARGO_PKG_VERSION")).to_owned(),
        hostname: backup.host.clone(),
        description: Some(description),
        ..SnapshotFile::default()
    };
    let consistency = match backup.source {
        Source::Hook { .. } => Consistency::Hook,
        Source::Paused { .. } => Consistency::Paused,
        Source::Live { .. } => Consistency::Live,
    };
    file.tags.add(consistency.tag().to_owned());
    if let Some(stack) = &backup.details.stack {
        file.tags.add(format!("skep.stack={stack}"));
    }
    Ok(file)
}

/// Stores the data and its index, and returns the snapshot that is still to be written.
fn archive(session: &Session, input: &Input, draft: SnapshotFile) -> Result<SnapshotFile> {
    let watch = &session.backend.watch;
    let indexed = session.checked(session.rustic()?.to_indexed_ids())?;
    watch.update(|progress| progress.phase = Phase::Saving);
    let mut options = BackupOptions::default();
    // The last snapshot is the parent, whichever node made it.
    options.parent_opts.group_by = "paths".parse().ok();
    // rustic_core 0.13 has this option inverted: it compares inodes only if it is set.
    options.parent_opts.ignore_inode = true;
    options.parent_opts.force = matches!(input, Input::Dump(..));
    let archived = match input {
        Input::Volume(volume) => indexed.archive(&options, volume, draft, &[PathBuf::from("/").join(DATA_FOLDER)]),
        Input::Dump(dump, path) => indexed.archive(&options, &**dump, draft, std::slice::from_ref(path)),
    };
    drop(indexed);
    let mut file = session.checked(archived)?;

    // rustic_core leaves out an entry that fails, and reports success.
    watch.check()?;
    let stored = Snapshot::of(&file);
    let found = watch.progress().files;
    if stored.files != found {
        return Err(Error::internal(format!("only {} of {found} files were stored", stored.files)));
    }
    if matches!(input, Input::Dump(..)) {
        file.tree = with_size(session, file.tree, stored.bytes)?;
    }
    Ok(file)
}

/// Stores a copy of a hook's tree in which the file has its size. The size is not known before the stream ends,
/// rustic_core keeps the 0 that it was given, and restic restores such a file empty.
fn with_size(session: &Session, tree: TreeId, size: u64) -> Result<TreeId> {
    let indexed = session.checked(session.rustic()?.to_indexed_ids())?;
    let mut tree = session.checked(indexed.get_tree(&tree))?;
    tree.nodes.iter_mut().for_each(|node| node.meta.size = size);
    let (json, id) = tree.serialize().map_err(Error::internal)?;

    // A pack is its blobs, its header, and the header's length.
    let blob = session.cipher.seal(&json)?;
    let length = u32::try_from(blob.len()).map_err(Error::internal)?;
    let entry = [&[TREE_BLOB][..], &length.to_le_bytes(), &crate::cipher::sha256(&json)].concat();
    let header = session.cipher.seal(&entry)?;
    let pack = [&blob[..], &header, &(header.len() as u32).to_le_bytes()].concat();
    let pack = session.backend.add(FileType::Pack, pack)?;

    let blobs = serde_json::json!([{ "id": id, "type": "tree", "offset": 0, "length": length }]);
    let index = serde_json::json!({ "packs": [{ "id": pack, "blobs": blobs }] });
    session.backend.add(FileType::Index, session.cipher.seal(index.to_string().as_bytes())?)?;
    Ok(id)
}

fn commit(session: &Session, lock: &Lock, mut file: SnapshotFile) -> Result<Outcome> {
    lock.confirm()?;
    file.id = SnapshotId::default();
    let sealed = session.cipher.seal(&serde_json::to_vec(&file).map_err(Error::internal)?)?;
    file.id = session.backend.add(FileType::Snapshot, sealed)?.into();
    let added_bytes = file.summary.as_ref().map_or(0, |summary| summary.data_added_packed);
    Ok(Outcome::Saved { snapshot: Snapshot::of(&file), added_bytes })
}
