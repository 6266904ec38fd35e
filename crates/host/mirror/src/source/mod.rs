//! The sending side of a folder copy: it answers the target's requests. It remembers no file from one round to the
//! next.

mod changes;
mod links;
mod walk;

use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use rustix::fs::OFlags;
use serde_bytes::{ByteArray, Bytes};

use crate::content::{Content, digest};
use crate::error::{Context, Error, Result};
use crate::metadata::{Inode, Status};
use crate::protocol::{BATCH_BYTES, BATCH_MESSAGES, BLOCK_BYTES, Reply, Request, Span, VERSION, Wanted, shortened};
use crate::round::RoundKind;
use crate::settled::SETTLING_TIME;
use crate::tree::Tree;
use crate::wire::{Stream, Wire};
use changes::Changes;
use walk::{ListedFile, Walk};

/// Listings and digests are flushed after this many, so that the target works on them while the source goes on.
const FLUSH_MESSAGES: usize = 64;

/// The caller's part in each round. Both methods may block, and their errors reach the target as [`Error::Refused`].
///
/// A closure serves as `before_round` alone.
pub trait Hooks {
    /// Runs before each round. Before a [`RoundKind::Last`] round it returns once the folder's writers have stopped.
    fn before_round(&mut self, kind: RoundKind) -> Result<(), String>;

    /// Runs as soon as the round has read its last byte, so that the writers need not wait for the target's disk. After
    /// an error the round does not count as a last one. A round that fails or is cut earlier does not get here.
    fn after_reading(&mut self, kind: RoundKind) -> Result<(), String>;
}

impl<F: FnMut(RoundKind) -> Result<(), String>> Hooks for F {
    fn before_round(&mut self, kind: RoundKind) -> Result<(), String> {
        self(kind)
    }

    fn after_reading(&mut self, _: RoundKind) -> Result<(), String> {
        Ok(())
    }
}

/// Answers the rounds that a [`Receiver`](crate::Receiver) asks for, until the stream ends.
///
/// A live round syncs the whole file system that holds `root`. `Ok` does not mean that the copy is complete:
/// only the target knows that. Errors are also sent to the target.
pub fn serve(root: &Path, mut stream: impl Read + Write, mut hooks: impl Hooks) -> Result<()> {
    serve_with_margin(root, &mut stream, &mut hooks, SETTLING_TIME)
}

pub(crate) fn serve_with_margin(
    root: &Path,
    stream: &mut dyn Stream,
    hooks: &mut dyn Hooks,
    margin: Duration,
) -> Result<()> {
    let mut wire = Wire::new(stream);
    let result = answer_requests(root, &mut wire, hooks, margin);
    if let Err(error) = &result
        && !matches!(error, Error::Connection(_))
    {
        // The caller gets the error whether or not the target still listens.
        let _ = wire.send(&Reply::Failed(error.to_string())).and_then(|()| wire.flush());
    }
    result
}

fn answer_requests(root: &Path, wire: &mut Wire<'_>, hooks: &mut dyn Hooks, margin: Duration) -> Result<()> {
    let mut source: Option<Source> = None;
    // The round that was accepted and has not ended.
    let mut round: Option<RoundKind> = None;
    while !wire.has_ended()? {
        match (wire.receive()?, &mut source, round) {
            (Request::Begin { version, .. }, ..) if version != VERSION => {
                return Err(Error::Protocol(format!(
                    "version {version} of the copy protocol; this host has {VERSION}"
                )));
            }
            (Request::Begin { kind, .. }, source, _) => {
                let consent = hooks.before_round(kind);
                round = consent.is_ok().then_some(kind);
                if let Err(text) = consent {
                    wire.send(&Reply::Refused(shortened(&text)))?;
                    continue;
                }
                let source = match source {
                    Some(source) => source,
                    None => source.insert(Source::open(root, margin)?),
                };
                source.begin(kind, wire)?;
            }
            (Request::List, Some(source), Some(_)) => source.list(wire)?,
            (Request::Hash(files), Some(source), Some(_)) => source.hash(&files, wire)?,
            (Request::Read { files, ends_round }, Some(source), Some(kind)) => {
                source.read(&files, wire)?;
                if ends_round {
                    round = None;
                    // Nothing is flushed before the hook, because that could wait for the target.
                    wire.send(&match hooks.after_reading(kind) {
                        Ok(()) => Reply::Accepted,
                        Err(text) => Reply::Refused(shortened(&text)),
                    })?;
                }
            }
            _ => return Err(Error::protocol("a request outside a round")),
        }
    }
    if source.is_some_and(|source| source.walk.is_some()) {
        return Err(Error::Connection(std::io::ErrorKind::UnexpectedEof.into()));
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Digests,
    Data,
}

struct Source {
    tree: Tree,
    changes: Changes,
    walk: Option<Walk>,
    /// Files of the latest batch. The target can ask for no others.
    files: Vec<ListedFile>,
}

impl Source {
    fn open(root: &Path, margin: Duration) -> Result<Source> {
        let tree = Tree::open(root)?;
        let changes = Changes::new(&tree, margin)?;
        Ok(Source { tree, changes, walk: None, files: Vec::new() })
    }

    fn begin(&mut self, kind: RoundKind, wire: &mut Wire<'_>) -> Result<()> {
        self.walk = None;
        self.files.clear();
        // The target's clock for the round starts with this reply, and so includes the sync.
        wire.send(&Reply::Accepted)?;
        wire.flush()?;
        self.changes.begin_round(kind, &self.tree)
    }

    fn list(&mut self, wire: &mut Wire<'_>) -> Result<()> {
        self.files.clear();
        let walk = self.walk.get_or_insert_with(Walk::new);
        let sent_before = wire.sent();
        for count in 1..=BATCH_MESSAGES {
            let Some(message) = walk.next(&self.tree, &self.changes, &mut self.files)? else {
                self.walk = None;
                break;
            };
            wire.send(&message)?;
            if wire.sent() - sent_before >= BATCH_BYTES {
                break;
            }
            if count.is_multiple_of(FLUSH_MESSAGES) {
                wire.flush()?;
            }
        }
        wire.send(&Reply::BatchEnd { is_last: self.walk.is_none() })
    }

    fn hash(&self, positions: &[usize], wire: &mut Wire<'_>) -> Result<()> {
        let mut buffer = vec![0; BLOCK_BYTES];
        for file in self.files_at(positions)? {
            let whole = Span { start: 0, end: file.status.size };
            self.send_file(file, &[whole], Form::Digests, &mut buffer, wire)?;
            wire.flush()?;
        }
        Ok(())
    }

    fn read(&self, wanted: &[Wanted], wire: &mut Wire<'_>) -> Result<()> {
        let mut buffer = vec![0; BLOCK_BYTES];
        let positions: Vec<usize> = wanted.iter().map(|wanted| wanted.file).collect();
        for (file, Wanted { spans, .. }) in self.files_at(&positions)?.into_iter().zip(wanted) {
            let is_rising = spans.windows(2).all(|pair| pair[0].end <= pair[1].start);
            if !is_rising || spans.iter().any(|span| span.start > span.end || span.end > file.status.size) {
                return Err(Error::protocol("a request for bytes out of order or outside the file"));
            }
            self.send_file(file, spans, Form::Data, &mut buffer, wire)?;
        }
        Ok(())
    }

    fn files_at(&self, positions: &[usize]) -> Result<Vec<&ListedFile>> {
        let is_rising = positions.windows(2).all(|pair| pair[0] < pair[1]);
        let files: Option<Vec<_>> = positions.iter().map(|position| self.files.get(*position)).collect();
        files.filter(|_| is_rising).ok_or_else(|| Error::protocol("a request for files out of order or not listed"))
    }

    fn send_file(
        &self,
        listed: &ListedFile,
        spans: &[Span],
        form: Form,
        buffer: &mut [u8],
        wire: &mut Wire<'_>,
    ) -> Result<()> {
        let path = &listed.path;
        let Some(file) = self.tree.file(path, listed.status.identity, OFlags::RDONLY)? else {
            self.changes.noticed(path)?;
            return wire.send(&Reply::FileGone);
        };
        let mut content = Content::new(file);
        let mut blocks = 0_usize;
        for mut rest in spans.iter().copied() {
            while let Some(block) = content.first_block(rest).context("read", path)? {
                let Some(bytes) = content.read(block, buffer).context("read", path)? else {
                    self.changes.noticed(path)?;
                    break;
                };
                wire.send(&match form {
                    Form::Digests => Reply::Digest { span: block, digest: ByteArray::new(digest(bytes)) },
                    Form::Data => Reply::Data { offset: block.start, bytes: Bytes::new(bytes) },
                })?;
                blocks += 1;
                if form == Form::Digests && blocks.is_multiple_of(FLUSH_MESSAGES) {
                    wire.flush()?;
                }
                rest.start = block.end;
            }
        }
        let xattrs = Inode::Open(content.file.as_fd()).xattrs(path)?;
        if self.changes.are_forbidden()
            && listed.status.differs_from(&Status::of(&content.file).context("examine", path)?)
        {
            return Err(Error::changed(path));
        }
        wire.send(&Reply::FileEnd(xattrs))
    }
}
