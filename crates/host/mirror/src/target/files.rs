//! Brings a batch of regular files up to date on the receiving host: compares the existing files with the source's by
//! block hashes, and then fetches the blocks that differ.
//!
//! The receiver hashes each block when the source's hash of that block arrives, so both hosts read their disks at the
//! same time. The comparison changes no file, so the undo journal can record the old blocks before the fetch overwrites
//! them.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::journal::Journal;
use super::ledger::Ledger;
use super::meter::Meter;
use crate::content::{Content, digest};
use crate::error::{Context, Error, Result};
use crate::metadata::{Inode, Status, Xattrs};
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
    existing: Option<Status>,
    has_older_content: bool,
    /// Parts to fetch. An empty span fetches only size and metadata.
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
            existing: existing.copied(),
            has_older_content,
            spans: if has_older_content { Vec::new() } else { vec![Span { start: 0, end: facts.size }] },
            uncounted_bytes: facts.size,
        }
    }

    /// Returns the path, if the job creates the file.
    pub(super) fn new_name(&self) -> Option<&Vec<u8>> {
        self.existing.is_none().then_some(&self.path)
    }

    /// Estimates the old content that the job overwrites or cuts off.
    pub(super) fn replaced_bytes(&self) -> u64 {
        let Some(old) = &self.existing else { return 0 };
        let overwritten: u64 = self.spans.iter().map(|span| span.end.min(old.size).saturating_sub(span.start)).sum();
        (overwritten + old.size.saturating_sub(self.facts.size)).min(old.allocated)
    }

    /// Records what the job changes in an existing file.
    pub(super) fn save(&self, tree: &Tree, journal: &mut Journal) -> Result<()> {
        match self.existing {
            Some(_) => journal.save_file(tree, &self.path, &self.spans, self.facts.size),
            None => Ok(()),
        }
    }

    fn open_existing(&self, tree: &Tree, access: OFlags) -> Result<File> {
        let file = match self.existing {
            Some(status) => tree.file(&self.path, status.identity, access)?,
            None => None,
        };
        file.ok_or(Errno::NOENT).context("open", &self.path)
    }
}

/// Asks the source for the spans of the jobs, without waiting for them.
pub(super) fn request(jobs: &[Job], ends_round: bool, wire: &mut Wire<'_>) -> Result<()> {
    if !jobs.is_empty() || ends_round {
        let files = jobs.iter().map(|job| Wanted { file: job.position, spans: job.spans.clone() }).collect();
        wire.send(&Request::Read { files, ends_round })?;
    }
    wire.flush()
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

    /// Finds the spans to fetch, and drops the jobs whose files are up to date.
    pub(super) fn compare(mut self, jobs: &mut Vec<Job>, wire: &mut Wire<'_>) -> Result<()> {
        let compared: Vec<usize> = jobs.iter().filter(|job| job.has_older_content).map(|job| job.position).collect();
        if !compared.is_empty() {
            wire.send(&Request::Hash(compared))?;
        }
        for job in jobs.iter_mut().filter(|job| job.has_older_content) {
            self.compare_file(job, wire)?;
        }
        jobs.retain(|job| !job.spans.is_empty());
        Ok(())
    }

    /// Receives and writes what `request` has asked for.
    pub(super) fn fetch(mut self, mut jobs: Vec<Job>, wire: &mut Wire<'_>) -> Result<()> {
        jobs.iter_mut().try_for_each(|job| self.fetch_file(job, wire))
    }

    /// Receives a file's digests, and leaves the parts that differ in `job.spans`. If there are none, the job is done.
    fn compare_file(&mut self, job: &mut Job, wire: &mut Wire<'_>) -> Result<()> {
        let mut reply = wire.receive()?;
        if matches!(reply, Reply::FileGone) {
            return self.give_up(job);
        }
        let mut content = Content::new(job.open_existing(self.tree, OFlags::RDONLY)?);
        let mut awaited = Awaited::new(vec![Span { start: 0, end: job.facts.size }]);
        while let Reply::Digest { span, digest: wanted } = reply {
            self.want_holes(job, &mut content, awaited.advance_to(span)?)?;
            self.meter.read_bytes += span.length();
            // Zeros that the source has allocated are to be allocated here, too.
            let is_data = content.first_data(span).context("read", &job.path)? == Some(span);
            let own = if is_data { content.read(span, &mut self.buffer).context("read", &job.path)? } else { None };
            if own.is_some_and(|bytes| digest(bytes) == *wanted) {
                self.count(job, span.length());
            } else {
                self.want(&mut job.spans, span);
            }
            reply = wire.receive()?;
        }
        let Reply::FileEnd(xattrs) = reply else { return Err(reply.into_error()) };
        self.want_holes(job, &mut content, awaited.rest())?;
        if job.spans.is_empty() {
            let status = Status::of(&content.file).context("examine", &job.path)?;
            let inode = Inode::Open(content.file.as_fd());
            if status.size == job.facts.size && inode.has(&status, &job.facts.metadata, &xattrs, &job.path)? {
                self.record(job, &status);
            } else {
                job.spans.push(Span { start: 0, end: 0 });
            }
        }
        Ok(())
    }

    /// Adds the data that the target has in the source's holes. The source will skip it, and so the fetch frees it.
    fn want_holes(&mut self, job: &mut Job, content: &mut Content, holes: Vec<Span>) -> Result<()> {
        for mut hole in holes {
            while let Some(data) = content.first_data(hole).context("read", &job.path)? {
                hole.start = data.end.next_multiple_of(BLOCK_BYTES as u64).min(hole.end);
                self.want(&mut job.spans, Span { start: data.start, end: hole.start });
            }
        }
        Ok(())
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

    fn fetch_file(&mut self, job: &mut Job, wire: &mut Wire<'_>) -> Result<()> {
        let mut reply = wire.receive()?;
        if matches!(reply, Reply::FileGone) {
            return self.give_up(job);
        }
        let mut content = Content::new(self.open_for_writing(job)?);
        let mut awaited = Awaited::new(std::mem::take(&mut job.spans));
        while let Reply::Data { offset, bytes } = reply {
            let block = Span { start: offset, end: offset.saturating_add(bytes.len() as u64) };
            make_holes(job, &mut content, awaited.advance_to(block)?)?;
            content.file.write_all_at(bytes, offset).context("write", &job.path)?;
            self.meter.read_bytes += block.length();
            self.meter.sent_bytes += block.length();
            self.count(job, block.length());
            reply = wire.receive()?;
        }
        let Reply::FileEnd(xattrs) = reply else { return Err(reply.into_error()) };
        make_holes(job, &mut content, awaited.rest())?;
        self.finish(job, &content.file, &xattrs)
    }

    fn open_for_writing(&mut self, job: &Job) -> Result<File> {
        let Some(old) = &job.existing else {
            self.ledger.unsynced.add_parent(&job.path);
            return self.tree.create_file(&job.path);
        };
        let file = job.open_existing(self.tree, OFlags::RDWR)?;
        if old.size > job.facts.size {
            file.set_len(job.facts.size).context("set the size of", &job.path)?;
        }
        Ok(file)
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
    fn finish(&mut self, job: &Job, file: &File, xattrs: &Xattrs) -> Result<()> {
        xattrs.check()?;
        let mut status = Status::of(file).context("examine", &job.path)?;
        if status.size != job.facts.size {
            file.set_len(job.facts.size).context("set the size of", &job.path)?;
            status = Status::of(file).context("examine", &job.path)?;
        }
        Inode::Open(file.as_fd()).set(&status, &job.facts.metadata, xattrs, &job.path)?;
        self.ledger.unsynced.add(&job.path);
        self.record(job, &status);
        Ok(())
    }

    fn record(&mut self, job: &Job, status: &Status) {
        // A file that changed while it was read has another stamp by now, so the next round reads it again.
        self.ledger.record(self.tree, status.identity, job.facts.stamp);
        self.meter.advance(1, job.uncounted_bytes);
    }
}

fn make_holes(job: &Job, content: &mut Content, holes: Vec<Span>) -> Result<()> {
    for hole in holes.into_iter().filter(|hole| hole.length() > 0) {
        content.make_hole(hole.to_block_end_at(job.facts.size)).context("make a hole in", &job.path)?;
    }
    Ok(())
}

/// The spans of a file that the source was asked for. The parts of them that it skips are holes.
struct Awaited {
    /// Spans that the source has not passed yet, the nearest last.
    ahead: Vec<Span>,
}

impl Awaited {
    fn new(mut spans: Vec<Span>) -> Awaited {
        spans.reverse();
        Awaited { ahead: spans }
    }

    /// Moves past a block that the source has sent, and returns the holes before it. Fails unless it was asked for.
    fn advance_to(&mut self, block: Span) -> Result<Vec<Span>> {
        let mut holes = Vec::new();
        while let Some(passed) = self.ahead.pop_if(|span| span.end <= block.start) {
            holes.push(passed);
        }
        let is_block = (1..=BLOCK_BYTES as u64).contains(&block.length());
        let span = self.ahead.last_mut().filter(|span| is_block && span.start <= block.start && block.end <= span.end);
        let Some(span) = span else { return Err(Error::protocol("a block that was not asked for")) };
        if span.start < block.start {
            holes.push(Span { start: span.start, end: block.start });
        }
        span.start = block.end;
        Ok(holes)
    }

    /// Returns the holes after the last block.
    fn rest(mut self) -> Vec<Span> {
        self.ahead.reverse();
        self.ahead
    }
}
