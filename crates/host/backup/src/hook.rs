//! Backs up the output of a hook. A hook is a command, such as one that dumps a database. The daemon sends the output
//! to the job as any number of [`frames`], followed by [`end`].
//!
//! The end marker carries the hook's exit code. If the stream stops before the end marker, the backup fails. So half a
//! dump never becomes a snapshot, even if the hook or the daemon is killed.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::path::PathBuf;

use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{FileType, TreeId};
use skep_model::Timestamp;

use crate::archive::{Item, Parent, Pass, archive};
use crate::error::{Error, ErrorKind, Result};
use crate::input::Input;
use crate::job::Phase;
use crate::repository::Session;
use crate::snapshot::{self, Archived};

/// Type of an uncompressed tree in a pack's header.
const TREE_BLOB: u8 = 1;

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

/// Stores the output as one file.
pub(crate) fn save(session: &Session, file_name: &str, moment: Timestamp, input: Input) -> Result<Archived> {
    let time = Some(snapshot::check_moment(moment)?);
    let meta = Metadata {
        mode: Some(0o600),
        mtime: time,
        atime: time,
        ctime: time,
        uid: Some(0),
        gid: Some(0),
        ..Metadata::default()
    };
    let mut output = Output { input, left_in_frame: 0, has_ended: false };
    let item = Item {
        path: PathBuf::from("/").join(file_name),
        node: Node::new_node(OsStr::new(file_name), NodeType::File, meta),
        room: 0,
        content: Box::new(move |buffer| output.read_in_frame(buffer).map_err(|error| explain(&error))),
    };
    let items = Box::new(std::iter::once(Ok(item)));
    let pass = Pass { phase: Phase::Saving, top: file_name, parent: Parent::None, items, count: Box::new(|| None) };
    let mut file = archive(session, pass)?.file;
    let size = snapshot::read(&file).bytes;
    file.tree = with_size(session, file.tree, size)?;
    Ok(Archived { file, room: size })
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

struct Output {
    input: Input,
    left_in_frame: usize,
    has_ended: bool,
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

fn explain(error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => Error::new(ErrorKind::Hook, "the hook's output broke off"),
        _ => Error::new(ErrorKind::Hook, error.to_string()),
    }
}
