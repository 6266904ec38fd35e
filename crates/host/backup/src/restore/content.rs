//! Fetches the data of restored files, checks it against its hashes and writes it.
//!
//! restic splits a file into pieces, and stores many pieces in one pack file. This module fetches the pieces in batches
//! of a fixed size, with one request for pieces that are adjacent in a pack. So memory use and the number of open files
//! do not depend on the size of the snapshot.

use std::fs::File;
use std::num::NonZeroU32;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Mutex};

use rustic_core::repofile::Metadata;
use rustic_core::{FileType, Id};
use rustix::process::{Resource, getrlimit};
use skep_os::locked;

use super::{entry, unwritable};
use crate::cipher::sha256;
use crate::error::{Error, Result};
use crate::repository::Session;

const WORKERS: usize = 4;
/// Limits of a batch. It holds a whole pack.
const BATCH_BYTES: u64 = 24 << 20;
const BATCH_PIECES: u64 = 8192;
/// Each worker holds the files of one batch open, so a batch gets this fraction of the process's limit.
const SHARE_OF_OPEN_FILES: u64 = 10;
/// Unused bytes between two pieces that cost less than another request.
const MAX_GAP_BYTES: u64 = 64 << 10;
/// Limit of a piece. restic's have at most 8 MiB.
const MAX_PIECE_BYTES: u32 = 64 << 20;

/// A file whose data is on its way. The last holder sets its metadata.
pub(super) struct Output {
    pub(super) file: File,
    pub(super) path: PathBuf,
    pub(super) meta: Metadata,
}

impl Output {
    pub(super) fn release(self: Arc<Self>) -> Result<()> {
        let Some(output) = Arc::into_inner(self) else { return Ok(()) };
        entry::set_metadata(&output.file, &output.meta).map_err(|error| unwritable(&output.path, &error))
    }
}

/// A blob, and its place in a file.
pub(super) struct Piece {
    pub(super) id: Id,
    pub(super) pack: Id,
    pub(super) in_pack: Range<u64>,
    /// Length after decompression; `None` if the blob is not compressed.
    pub(super) expanded: Option<NonZeroU32>,
    /// `None` if the data is only checked.
    pub(super) output: Option<Arc<Output>>,
    pub(super) offset: u64,
}

struct Request {
    pack: Id,
    range: Range<u64>,
    pieces: Vec<Piece>,
}

pub(super) struct Queue {
    batch: Vec<Piece>,
    batch_bytes: u64,
    max_pieces: usize,
    requests: SyncSender<Request>,
}

impl Queue {
    pub(super) fn push(&mut self, piece: Piece) -> Result<()> {
        self.batch_bytes += piece.in_pack.end - piece.in_pack.start;
        let pack = piece.pack;
        self.batch.push(piece);
        if self.batch_bytes < BATCH_BYTES && self.batch.len() < self.max_pieces {
            return Ok(());
        }
        // More pieces of the last pack will follow, so it waits for the next batch.
        let has_others = self.batch.iter().any(|piece| piece.pack != pack);
        let waiting = Vec::from_iter(self.batch.extract_if(.., |piece| has_others && piece.pack == pack));
        self.flush()?;
        self.batch_bytes = waiting.iter().map(|piece| piece.in_pack.end - piece.in_pack.start).sum();
        self.batch = waiting;
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        self.batch_bytes = 0;
        self.batch.sort_by_key(|piece| (piece.pack, piece.in_pack.start));
        let mut requests: Vec<Request> = Vec::new();
        for piece in self.batch.drain(..) {
            match requests.last_mut() {
                Some(last) if last.pack == piece.pack && piece.in_pack.start <= last.range.end + MAX_GAP_BYTES => {
                    last.range.end = last.range.end.max(piece.in_pack.end);
                    last.pieces.push(piece);
                }
                _ => requests.push(Request { pack: piece.pack, range: piece.in_pack.clone(), pieces: vec![piece] }),
            }
        }
        requests.into_iter().try_for_each(|request| self.requests.send(request).map_err(Error::internal))
    }
}

/// Runs `fill`, and returns when all pieces that it has pushed are written.
pub(super) fn fetch(session: &Session, fill: impl FnOnce(&mut Queue) -> Result<()>) -> Result<()> {
    let watch = &session.backend.watch;
    let (requests, receiver) = mpsc::sync_channel(0);
    std::thread::scope(|scope| {
        for receiver in std::iter::repeat_n(Arc::new(Mutex::new(receiver)), WORKERS) {
            scope.spawn(move || {
                let next = || locked(&receiver).recv().ok();
                if let Err(error) = std::iter::from_fn(next).try_for_each(|request| serve(session, request)) {
                    watch.fail(error);
                }
            });
        }
        let open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let max_pieces = BATCH_PIECES.min(open_files / SHARE_OF_OPEN_FILES) as usize;
        let mut queue = Queue { batch: Vec::new(), batch_bytes: 0, max_pieces, requests };
        if let Err(error) = fill(&mut queue).and_then(|()| queue.flush()) {
            watch.fail(error);
        }
    });
    watch.check()
}

fn serve(session: &Session, request: Request) -> Result<()> {
    let fetched = session.backend.get(FileType::Pack, &request.pack, Some(request.range.clone()))?;
    let mut last: Option<(Id, Vec<u8>)> = None;
    for piece in request.pieces {
        // The pieces of a hole are all the same blob.
        let data = match last.take().filter(|(id, _)| *id == piece.id) {
            Some((_, data)) => data,
            None => {
                let start = (piece.in_pack.start - request.range.start) as usize;
                let end = (piece.in_pack.end - request.range.start) as usize;
                decode(session, &piece, &fetched[start..end]).ok_or_else(|| {
                    Error::damaged(format!("{} has wrong data", session.backend.path(FileType::Pack, &piece.pack)))
                })?
            }
        };
        if let Some(output) = piece.output {
            entry::write_sparse(&output.file, &data, piece.offset).map_err(|error| unwritable(&output.path, &error))?;
            output.release()?;
        }
        session.backend.watch.update(|progress| progress.bytes += data.len() as u64);
        last = Some((piece.id, data));
    }
    Ok(())
}

fn decode(session: &Session, piece: &Piece, sealed: &[u8]) -> Option<Vec<u8>> {
    let mut data = session.cipher.open(sealed)?;
    if let Some(length) = piece.expanded {
        data = zstd::bulk::decompress(&data, length.get().min(MAX_PIECE_BYTES) as usize).ok()?;
    }
    let has_its_length = piece.expanded.is_none_or(|length| length.get() as usize == data.len());
    (has_its_length && Id::new(sha256(&data)) == piece.id).then_some(data)
}
