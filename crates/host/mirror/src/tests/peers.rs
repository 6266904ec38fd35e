//! Tests with peers that break the protocol. Each such peer sends a fixed script of frames, and ignores the answers.

use std::fs;
use std::io::{self, Cursor, Read, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_bytes::{ByteBuf, Bytes};

use super::rig::{Disks, journal_of};
use super::snapshot::Snapshot;
use crate::metadata::{Metadata, Time, Xattrs};
use crate::protocol::{
    BATCH_MESSAGES, Entry, EntryKind, FileFacts, Folder, Reply, Request, Span, Special, SpecialKind, VERSION, Wanted,
};
use crate::{Error, Receiver, Result, RoundKind, recover, serve};

struct Script(Cursor<Vec<u8>>);

impl Read for Script {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Script {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn frames(messages: &[impl Serialize]) -> Vec<u8> {
    let frame = |message| {
        let body = rmp_serde::to_vec(message).unwrap();
        [&(body.len() as u32).to_be_bytes()[..], &body].concat()
    };
    messages.iter().flat_map(frame).collect()
}

const TIME: Time = Time { seconds: 1, nanos: 2 };
const METADATA: Metadata = Metadata { mode: 0o755, uid: 1, gid: 1, modified: TIME, accessed: TIME };

fn folder(path: &str) -> Reply<'static> {
    Reply::Folder(Folder { path: ByteBuf::from(path), metadata: METADATA, xattrs: Xattrs::default() })
}

fn entry(name: &str, kind: EntryKind) -> Reply<'static> {
    Reply::Entry(Entry { name: ByteBuf::from(name), kind })
}

fn file_with(name: &str, size: u64, metadata: Metadata) -> Reply<'static> {
    entry(name, EntryKind::File(FileFacts { metadata, size, allocated: 0, stamp: None }))
}

fn file(name: &str) -> Reply<'static> {
    file_with(name, 4, METADATA)
}

fn symlink(name: &str, content: &str) -> Reply<'static> {
    let kind = SpecialKind::Symlink(ByteBuf::from(content));
    entry(name, EntryKind::Special(Special { kind, metadata: METADATA, xattrs: Xattrs::default() }))
}

fn hard_link(name: &str, first: &str) -> Reply<'static> {
    entry(name, EntryKind::HardLink { first: ByteBuf::from(first) })
}

fn data(offset: u64, bytes: &[u8]) -> Reply<'_> {
    Reply::Data { offset, bytes: Bytes::new(bytes) }
}

fn file_end(xattr: &str) -> Reply<'static> {
    Reply::FileEnd(Xattrs(vec![(ByteBuf::from(xattr), ByteBuf::from("value"))]))
}

/// Returns the frames of a first round with an empty survey. `listing` starts inside the root folder.
fn round(listing: &[Reply<'_>], contents: &[Reply<'_>]) -> Vec<u8> {
    let end = frames(&[Reply::FolderEnd, Reply::BatchEnd { is_last: true }]);
    let root = frames(&[folder("")]);
    let accepted = frames(&[Reply::Accepted]);
    [accepted.clone(), root.clone(), end.clone(), root, frames(listing), end, frames(contents), accepted].concat()
}

fn receive(target: &Path, script: Vec<u8>) -> Result<()> {
    Receiver::new(target, Script(Cursor::new(script)))?.round(RoundKind::Last, &mut |_| {}).map(drop)
}

/// Returns a root, and the folder `outside` beside it.
fn root_and_outside(disks: &Disks) -> (PathBuf, PathBuf) {
    let root = disks.ext4();
    let outside = root.with_file_name("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "outside").unwrap();
    (root, outside)
}

#[test]
fn invalid_messages_from_a_source_are_refused() {
    let disks = Disks::new();
    let (target, outside) = root_and_outside(&disks);
    let before = Snapshot::of(&outside);
    let long_batch: Vec<_> = (0..BATCH_MESSAGES).map(|number| file(&number.to_string())).collect();
    let large_block = vec![0; 70_000];
    let late = Time { seconds: 0, nanos: 1_000_000_000 };
    let cases = [
        ("no file can have", round(&[file("..")], &[])),
        ("no file can have", round(&[file("")], &[])),
        ("no file can have", round(&[file("../outside/new")], &[])),
        ("no file can have", round(&[file("a\0b")], &[])),
        ("no file can have", round(&[file(&"n".repeat(256))], &[])),
        ("no file can have", round(&[Reply::FolderEnd, folder("../outside")], &[])),
        ("no file can have", round(&[Reply::FolderEnd, folder(outside.to_str().unwrap())], &[])),
        ("no file can have", round(&[hard_link("link", "../outside/file")], &[])),
        ("too long", round(&[Reply::FolderEnd, folder(&"n/".repeat(9000))], &[])),
        ("too long", round(&long_batch, &[])),
        ("cannot store", round(&[symlink("link", "")], &[])),
        ("out of range", round(&[file_with("file", u64::MAX, METADATA)], &[])),
        ("out of range", round(&[file_with("file", 4, Metadata { uid: u32::MAX, ..METADATA })], &[])),
        ("out of range", round(&[file_with("file", 4, Metadata { modified: late, ..METADATA })], &[])),
        ("does not fit", round(&[Reply::FolderEnd, file("file")], &[])),
        ("does not fit", round(&[folder("")], &[])),
        ("inside a folder", round(&[Reply::BatchEnd { is_last: true }], &[])),
        ("not asked for", round(&[file("file")], &[data(1, b"four")])),
        ("not asked for", round(&[file("file")], &[data(u64::MAX, b"four")])),
        ("not asked for", round(&[file("file")], &[data(2, b"ur"), data(0, b"fo")])),
        ("not asked for", round(&[file_with("file", 70_000, METADATA)], &[data(0, &large_block)])),
        ("not copied", round(&[file("file")], &[file_end("btrfs.compression")])),
        ("the limit is", vec![0xff; 4]),
        ("cannot be decoded", frames(&["Nonsense"])),
    ];
    for (fault, script) in cases {
        let error = receive(&target, script).unwrap_err();
        assert!(matches!(&error, Error::Protocol(text) if text.contains(fault)), "{fault}: {error}");
    }
    assert!(Snapshot::of(&outside) == before);
}

#[test]
fn a_source_cannot_reach_through_a_link_that_it_has_sent() {
    let disks = Disks::new();
    let (target, outside) = root_and_outside(&disks);
    let before = Snapshot::of(&outside);
    let contents = [data(0, b"four"), file_end("user.a")];
    for listing in [
        vec![symlink("link", "../outside"), Reply::FolderEnd, folder("link"), file("file")],
        vec![symlink("link", "../outside"), hard_link("taken", "link/file")],
        vec![file("link"), Reply::FolderEnd, folder(""), symlink("link", "../outside/file")],
    ] {
        receive(&target, round(&listing, &contents)).unwrap_err();
        assert!(Snapshot::of(&outside) == before);
    }
}

#[test]
fn an_update_from_a_source_that_contradicts_itself_is_rolled_back() {
    let disks = Disks::new();
    let (target, outside) = root_and_outside(&disks);
    fs::create_dir(target.join("old")).unwrap();
    fs::write(target.join("old/file"), "").unwrap();
    fs::hard_link(outside.join("file"), target.join("shared")).unwrap();
    let before = [Snapshot::of(&target), Snapshot::of(&outside)];
    let old = || entry("old", EntryKind::Folder);
    let again = |path| [Reply::FolderEnd, folder(path)];
    let listings: [Vec<Reply<'_>>; 5] = [
        [symlink("old", "../outside")].into_iter().chain(again("old")).chain([file("file")]).collect(),
        [file("old")].into_iter().chain(again("")).chain([old()]).chain(again("old")).chain([file("file")]).collect(),
        [old()].into_iter().chain(again("old")).chain([file("file")]).chain(again("")).chain([file("old")]).collect(),
        vec![old(), hard_link("a", "old/file"), hard_link("shared", "a"), hard_link("b", "shared")],
        vec![old(), file("shared"), hard_link("a", "../journal/log")],
    ];
    for (listing, has_survey) in listings.iter().flat_map(|listing| [(listing, true), (listing, false)]) {
        let contents = [data(0, b"four"), file_end("user.a"), data(0, b"more"), file_end("user.b")];
        let end = frames(&[Reply::FolderEnd, Reply::BatchEnd { is_last: true }]);
        // The survey either shows the same listing, or lists nothing and so removes nothing.
        let pass = [frames(&[folder("")]), frames(listing), end].concat();
        let survey = if has_survey { pass.clone() } else { frames(&[Reply::BatchEnd { is_last: true }]) };
        let script = [frames(&[Reply::Accepted]), survey, pass, frames(&contents)].concat();
        let mut receiver = Receiver::new(&target, Script(Cursor::new(script))).unwrap();
        receiver.begin_update(&journal_of(&target), 1).unwrap();
        receiver.round(RoundKind::Live, &mut |_| {}).unwrap_err();
        drop(receiver);
        recover(&target, &journal_of(&target), 0).unwrap();
        before[0].assert_shown_by(&target);
        before[1].assert_shown_by(&outside);
    }
}

fn answer(source: &Path, script: Vec<u8>) -> Result<()> {
    serve(
        source,
        Script(Cursor::new(script)),
        |kind| if kind == RoundKind::Last { Ok(()) } else { Err("no".to_owned()) },
    )
}

const BEGIN: Request = Request::Begin { version: VERSION, kind: RoundKind::Last };

fn read(spans: &[(u64, u64)]) -> Request {
    let spans = spans.iter().map(|&(start, end)| Span { start, end }).collect();
    Request::Read { files: vec![Wanted { file: 0, spans }], ends_round: true }
}

#[test]
fn invalid_requests_from_a_target_are_refused() {
    let disks = Disks::new();
    let source = disks.tmpfs("");
    fs::write(source.join("file"), "four").unwrap();
    let refused = || Request::Begin { version: VERSION, kind: RoundKind::Live };
    for (fault, requests) in [
        ("outside a round", vec![Request::List]),
        ("outside a round", vec![BEGIN, refused(), Request::List]),
        ("outside a round", vec![BEGIN, Request::List, read(&[]), Request::List]),
        ("version 2", vec![Request::Begin { version: 2, kind: RoundKind::Last }]),
        ("not listed", vec![BEGIN, Request::Hash(vec![0])]),
        ("not listed", vec![BEGIN, Request::List, Request::Hash(vec![1])]),
        ("not listed", vec![BEGIN, Request::List, Request::Hash(vec![0, 0])]),
        ("outside the file", vec![BEGIN, Request::List, read(&[(0, u64::MAX)])]),
        ("outside the file", vec![BEGIN, Request::List, read(&[(3, 1)])]),
        ("outside the file", vec![BEGIN, Request::List, read(&[(0, 4), (0, 4)])]),
    ] {
        let error = answer(&source, frames(&requests)).unwrap_err();
        assert!(matches!(&error, Error::Protocol(text) if text.contains(fault)), "{fault}: {error}");
    }
}

#[test]
fn no_damaged_byte_makes_a_side_panic_or_write_outside() {
    let disks = Disks::new();
    let (root, outside) = root_and_outside(&disks);
    let before = Snapshot::of(&outside);
    let listing = [
        file("file"),
        symlink("link", "../outside"),
        entry("linj", EntryKind::Folder),
        Reply::FolderEnd,
        // This name differs from that of the symbolic link in one bit.
        folder("linj"),
        hard_link("other", "file"),
    ];
    let replies = round(&listing, &[data(0, b"four"), file_end("user.a")]);
    let requests = frames(&[BEGIN, Request::List, Request::Hash(vec![0]), read(&[(0, 4)])]);
    type Side = fn(&Path, Vec<u8>) -> Result<()>;
    let sides: [(Side, _); 2] = [(receive, replies), (answer, requests)];
    for (side, script) in sides {
        for position in 0..script.len() {
            for flipped in [0x01, 0xdc] {
                let mut damaged = script.clone();
                damaged[position] ^= flipped;
                let _ = side(&root, damaged);
            }
        }
        side(&root, script).unwrap();
    }
    assert!(Snapshot::of(&outside) == before);
}
