//! A hook's output on its way into a backup: any number of [`frames`], then [`end`].
//!
//! The end carries the hook's exit code. A stream that stops before it fails the backup, so that neither a killed hook
//! nor a killed daemon leaves half a dump as a snapshot.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Mutex;

use jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};
use skep_os::locked;

use crate::error::{Error, ErrorKind};
use crate::walk::read_fully;
use crate::watch::Watch;

/// Returns a part of the output as frames: a length of four bytes, highest first, and as many bytes.
pub fn frames(output: &[u8]) -> Vec<u8> {
    let mut framed = Vec::with_capacity(output.len() + 4);
    for part in output.chunks(u32::MAX as usize) {
        framed.extend((part.len() as u32).to_be_bytes());
        framed.extend(part);
    }
    framed
}

/// Returns the end of the output: the length 0 and the exit code. Any code but 0 fails the backup.
pub fn end(exit_code: i32) -> Vec<u8> {
    [[0; 4], exit_code.to_be_bytes()].concat()
}

/// The source of a backup with one file.
pub(crate) struct Dump(Mutex<Option<ReadSourceEntry<Output>>>);

impl Dump {
    pub(crate) fn new(file_name: &str, moment: Timestamp, input: Box<dyn Read + Send>, watch: &Watch) -> Self {
        let time = Some(moment);
        let meta = Metadata {
            mode: Some(0o600),
            mtime: time,
            atime: time,
            ctime: time,
            uid: Some(0),
            gid: Some(0),
            ..Metadata::default()
        };
        watch.update(|progress| progress.files = 1);
        Self(Mutex::new(Some(ReadSourceEntry {
            path: PathBuf::from("/").join(file_name),
            node: Node::new_node(OsStr::new(file_name), NodeType::File, meta),
            open: Some(Output { input, left_in_frame: 0, has_ended: false, watch: watch.clone() }),
        })))
    }
}

impl ReadSource for Dump {
    type Open = Output;
    type Iter = std::option::IntoIter<RusticResult<ReadSourceEntry<Self::Open>>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        locked(&self.0).take().map(Ok).into_iter()
    }
}

pub(crate) struct Output {
    input: Box<dyn Read + Send>,
    left_in_frame: usize,
    has_ended: bool,
    watch: Watch,
}

impl Output {
    fn read_word(&mut self) -> io::Result<[u8; 4]> {
        let mut word = [0; 4];
        self.input.read_exact(&mut word)?;
        Ok(word)
    }

    fn read_in_frame(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left_in_frame == 0 && !self.has_ended {
            self.left_in_frame = u32::from_be_bytes(self.read_word()?) as usize;
            if self.left_in_frame == 0 {
                match i32::from_be_bytes(self.read_word()?) {
                    0 => self.has_ended = true,
                    code => return Err(io::Error::other(format!("the hook exited with code {code}"))),
                }
            }
        }
        let length = buffer.len().min(self.left_in_frame);
        self.input.read_exact(&mut buffer[..length])?;
        self.left_in_frame -= length;
        Ok(length)
    }
}

impl Read for Output {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.watch.check().map_err(io::Error::other)?;
        read_fully(buffer, |rest| self.read_in_frame(rest)).inspect_err(|error| {
            let message = match error.kind() {
                io::ErrorKind::UnexpectedEof => "the hook's output broke off".to_owned(),
                _ => error.to_string(),
            };
            self.watch.fail(Error::new(ErrorKind::Hook, message));
        })
    }
}
