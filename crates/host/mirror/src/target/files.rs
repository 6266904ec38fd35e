//! Brings the regular files of a batch up to date: compares older copies by hashes, then fetches the blocks that
//! differ. The target hashes each block when the source's digest arrives, so both hosts read at the same time.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;

use rustix::fs::{FallocateFlags, OFlags, fallocate};
use rustix::io::Errno;

use super::ledger::Ledger;
use super::meter::Meter;
use crate::content::{Content, digest};
use crate::error::{Context, Error, Result};
use crate::metadata::{Identity, Inode, Status, Xattrs};
use crate::protocol::{BLOCK_BYTES, FileFacts, MAX_SPANS, Reply, Request, Span, Wanted};
use crate::round::RoundKind;
use crate::tree::Tree;
use crate::wire::Wire;

/// A file that is new, or may have changed.
pub(super) struct Job {
    /// Position among the files of the batch.
    position: usize,
    path: Vec<u8>,
    facts: FileFacts,
    existing: Option<Identity>,
    has_older_content: bool,
    /// Parts to fetch.
    spans: Vec<Span>,
    /// Part of the size that the meter has not been told of.
    uncounted_bytes: u64,
}

impl Job {
    pub(super) fn new(position: usize, path: Vec<u8>, facts: FileFacts, existing: Option<&Status>) -> Job {
        let has_older_content = existing.is_some_and(|status| status.allocated > 0 && status.size > 0);
        Job {
            position,
            path,
            facts,
            existing: existing.map(|status| status.identity),
            has_older_content,
            spans: if has_older_content { Vec::new() } else { vec![Span { start: 0, end: facts.size }] },
            uncounted_bytes: facts.size,
        }
    }
}

pub(super) struct Transfer<'a, 'm> {
    tree: &'a Tree,
    ledger: &'a mut Ledger,
    meter: &'a mut Meter<'m>,
    kind: RoundKind,
    spans_left: usize,
    buffer: Vec<u8>,
}

impl<'a, 'm> Transfer<'a, 'm> {
    pub(super) fn new(tree: &'a Tree, ledger: &'a mut Ledger, meter: &'a mut Meter<'m>, kind: RoundKind) -> Self {
        Transfer { tree, ledger, meter, kind, spans_left: MAX_SPANS, buffer: vec![0; BLOCK_BYTES] }
    }

    pub(super) fn run(mut self, mut jobs: Vec<Job>, wire: &mut Wire<'_>) -> Result<()> {
        let compared: Vec<usize> = jobs.iter().filter(|job| job.has_older_content).map(|job| job.position).collect();
        if !compared.is_empty() {
            wire.send(&Request::Hash(compared))?;
        }
        for job in jobs.iter_mut().filter(|job| job.has_older_content) {
            self.compare(job, wire)?;
        }

        jobs.retain(|job| !job.spans.is_empty());
        if !jobs.is_empty() {
            let wanted = jobs.iter().map(|job| Wanted { file: job.position, spans: job.spans.clone() });
            wire.send(&Request::Read(wanted.collect()))?;
        }
        jobs.iter_mut().try_for_each(|job| self.fetch(job, wire))
    }

    /// Receives a file's digests, and leaves the blocks that differ in `job.spans`. If there are none, the job is done.
    fn compare(&mut self, job: &mut Job, wire: &mut Wire<'_>) -> Result<()> {
        let mut reply = wire.receive()?;
        if matches!(reply, Reply::FileGone) {
            return self.give_up(job);
        }
        let mut patch = Patch::open(self.tree, job, vec![Span { start: 0, end: job.facts.size }])?;
        while let Reply::Digest { span, digest: wanted } = reply {
            patch.advance_to(span, &job.path)?;
            self.meter.read_bytes += span.length();
            let own = patch.data_at(span, &mut self.buffer).context("read", &job.path)?;
            if own.is_some_and(|bytes| digest(bytes) == *wanted) {
                self.count(job, span.length());
            } else {
                self.want(&mut job.spans, span);
            }
            reply = wire.receive()?;
        }
        let Reply::FileEnd(xattrs) = reply else { return Err(reply.into_error()) };
        patch.advance_to_end(&job.path)?;
        if job.spans.is_empty() { self.finish(job, &patch, &xattrs) } else { Ok(()) }
    }

    /// Adds a block to the spans to fetch. Once a request is full, the last span grows over the unchanged blocks, too.
    fn want(&mut self, spans: &mut Vec<Span>, block: Span) {
        match spans.last_mut() {
            Some(last) if last.end == block.start || self.spans_left == 0 => last.end = block.end,
            _ => {
                spans.push(block);
                self.spans_left = self.spans_left.saturating_sub(1);
            }
        }
    }

    fn fetch(&mut self, job: &mut Job, wire: &mut Wire<'_>) -> Result<()> {
        let mut reply = wire.receive()?;
        if matches!(reply, Reply::FileGone) {
            return self.give_up(job);
        }
        let spans = std::mem::take(&mut job.spans);
        let mut patch = Patch::open(self.tree, job, spans)?;
        while let Reply::Data { offset, bytes } = reply {
            let block = Span { start: offset, end: offset.saturating_add(bytes.len() as u64) };
            patch.advance_to(block, &job.path)?;
            patch.content.file.write_all_at(bytes, offset).context("write", &job.path)?;
            self.meter.read_bytes += block.length();
            self.meter.sent_bytes += block.length();
            self.count(job, block.length());
            reply = wire.receive()?;
        }
        let Reply::FileEnd(xattrs) = reply else { return Err(reply.into_error()) };
        patch.advance_to_end(&job.path)?;
        self.finish(job, &patch, &xattrs)
    }

    fn count(&mut self, job: &mut Job, bytes: u64) {
        let bytes = bytes.min(job.uncounted_bytes);
        job.uncounted_bytes -= bytes;
        self.meter.advance(0, bytes);
    }

    /// Leaves a file that has vanished at the source to the next round.
    fn give_up(&mut self, job: &Job) -> Result<()> {
        if self.kind == RoundKind::Last {
            return Err(Error::changed(&job.path));
        }
        self.meter.advance(1, job.uncounted_bytes);
        Ok(())
    }

    /// Sets size and metadata. They come after the content, because a write clears setuid and capabilities.
    fn finish(&mut self, job: &Job, patch: &Patch, xattrs: &Xattrs) -> Result<()> {
        xattrs.check()?;
        let file = &patch.content.file;
        let mut status = Status::of(file).context("examine", &job.path)?;
        if status.size != job.facts.size {
            file.set_len(job.facts.size).context("set the size of", &job.path)?;
            status = Status::of(file).context("examine", &job.path)?;
        }
        Inode::Open(file.as_fd()).set(&status, &job.facts.metadata, xattrs, &job.path)?;
        self.ledger.unsynced.add(&job.path);
        // A file that changed while it was read has another stamp by now, so the next round reads it again.
        self.ledger.record(self.tree, status.identity, job.facts.stamp);
        self.meter.advance(1, job.uncounted_bytes);
        Ok(())
    }
}

/// A target file and the spans that the source was asked for. Parts of them that the source skips become holes.
struct Patch {
    content: Content,
    size: u64,
    /// Spans that the source has not passed yet, the nearest last.
    ahead: Vec<Span>,
}

impl Patch {
    fn open(tree: &Tree, job: &Job, mut spans: Vec<Span>) -> Result<Patch> {
        let path = &job.path;
        let size = job.facts.size;
        let file = match job.existing {
            None => tree.create_file(path)?,
            Some(identity) => {
                let file = tree.file(path, identity, OFlags::RDWR)?.ok_or(Errno::NOENT).context("open", path)?;
                if Status::of(&file).context("examine", path)?.size > size {
                    file.set_len(size).context("set the size of", path)?;
                }
                file
            }
        };
        spans.reverse();
        Ok(Patch { content: Content::new(file), size, ahead: spans })
    }

    /// Moves past a block that the source has sent, and fails unless it was asked for.
    fn advance_to(&mut self, block: Span, path: &[u8]) -> Result<()> {
        while let Some(passed) = self.ahead.pop_if(|span| span.end <= block.start) {
            self.make_hole(passed).context("make a hole in", path)?;
        }
        let is_block = (1..=BLOCK_BYTES as u64).contains(&block.length());
        let span = self.ahead.last_mut().filter(|span| is_block && span.start <= block.start && block.end <= span.end);
        let Some(span) = span else { return Err(Error::protocol("a block that was not asked for")) };
        let skipped = Span { start: span.start, end: block.start };
        span.start = block.end;
        self.make_hole(skipped).context("make a hole in", path)
    }

    fn advance_to_end(&mut self, path: &[u8]) -> Result<()> {
        while let Some(passed) = self.ahead.pop() {
            self.make_hole(passed).context("make a hole in", path)?;
        }
        Ok(())
    }

    /// Reads a block. Returns `None` if a part of it is a hole, so that zeros which the source has allocated are
    /// allocated here, too.
    fn data_at<'b>(&mut self, block: Span, buffer: &'b mut [u8]) -> io::Result<Option<&'b [u8]>> {
        if self.content.first_data(block)? == Some(block) { self.content.read(block, buffer) } else { Ok(None) }
    }

    fn make_hole(&mut self, hole: Span) -> io::Result<()> {
        if self.content.first_data(hole)?.is_none() {
            return Ok(());
        }
        // The last disk block of a file is freed only if the hole covers all of it.
        let end = if hole.end == self.size { hole.end.next_multiple_of(BLOCK_BYTES as u64) } else { hole.end };
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match fallocate(&self.content.file, flags, hole.start, end - hole.start) {
            Err(Errno::NOTSUP) => self.write_zeros(hole),
            punched => Ok(punched?),
        }
    }

    fn write_zeros(&mut self, mut rest: Span) -> io::Result<()> {
        let zeros = vec![0; BLOCK_BYTES];
        while let Some(block) = self.content.first_block(rest)? {
            self.content.file.write_all_at(&zeros[..block.length() as usize], block.start)?;
            rest.start = block.end;
        }
        Ok(())
    }
}
