//! Tests of build sessions, in which the test plays the client over a pipe in memory.

use std::convert::Infallible;
use std::path::Path;
use std::sync::{Arc, Mutex};

use futures_util::stream::{self, BoxStream};
use hyper_util::rt::TokioIo;
use skep_build::tree::{self, Entry, Tree};
use tonic::metadata::MetadataMap;
use tonic::{Request, Streaming};

use self::proto::packet::Kind;
use self::proto::{Packet, Stat};
use super::*;
use crate::files::Files;
use crate::progress::Progress;

type Replies = BoxStream<'static, Result<Bytes, Status>>;

/// Opens a session whose client answers every call with `answer`.
async fn connect(answer: impl Fn(MetadataMap, Streaming<Bytes>) -> Replies + Clone + Send + 'static) -> Session {
    let (ours, theirs) = tokio::io::duplex(64 << 10);
    let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let answer = answer.clone();
        let call = tower::service_fn(move |request: Request<Streaming<Bytes>>| {
            let (metadata, _, messages) = request.into_parts();
            std::future::ready(Ok::<_, Status>(tonic::Response::new(answer(metadata, messages))))
        });
        async move { Ok::<_, Infallible>(tonic::server::Grpc::new(Raw).streaming(call, request).await) }
    });
    let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    tokio::spawn(server.serve_connection(TokioIo::new(theirs), service));
    let sessions = Arc::new(Sessions::default());
    let serving = sessions.clone();
    tokio::spawn(async move { serving.serve("id".to_owned(), "key".to_owned(), Box::new(TokioIo::new(ours))).await });
    sessions.get("id").await.unwrap()
}

fn packet(kind: Kind, packet: Packet) -> Result<Bytes, Status> {
    Ok(encode(&Packet { kind: kind.into(), ..packet }))
}

/// Offers files, each with its path and content, as buildx does.
fn offer(files: &'static [(&str, &str)], requests: Streaming<Bytes>) -> Replies {
    offer_with_times(files, [0; 4], requests)
}

/// The times are in nanoseconds.
fn offer_with_times(files: &'static [(&str, &str)], times: [i64; 4], requests: Streaming<Bytes>) -> Replies {
    let stat =
        |path: &'static str, modified| Stat { path: path.into(), mode: 0o644, size: 3, modified, ..Stat::default() };
    let stats = files.iter().zip(times).map(|((path, _), modified)| Some(stat(path, modified)));
    let listing: Vec<_> =
        stats.chain([None]).map(|stat| packet(Kind::Stat, Packet { stat, ..Packet::default() })).collect();
    let contents = requests.flat_map(|request| {
        let request: Packet = decode(request.unwrap_or_default()).unwrap();
        let data =
            |data: &'static str| packet(Kind::Data, Packet { id: request.id, data: data.into(), ..Packet::default() });
        stream::iter(match request.kind() {
            Kind::Request => vec![data(files[request.id as usize].1), data("")],
            _ => vec![packet(Kind::Finish, Packet::default())],
        })
    });
    stream::iter(listing).chain(contents).boxed()
}

async fn receive(session: Session, store: &Path, paths: &[&str], excludes: &[&str]) -> Result<Listing> {
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    let wanted = Wanted { name: "context".to_owned(), paths: owned(paths), excludes: owned(excludes) };
    let mut listing = Listing::new(store.to_owned(), Box::new(()));
    let task = Progress::channel().0.start(String::new(), None);
    skep_os::blocking(move || session.receive(&wanted, &mut listing, &task).map(|()| listing)).await
}

#[tokio::test]
async fn a_context_arrives_whole_and_equal_contents_are_stored_once() {
    let store = tempfile::tempdir().unwrap();
    let stored = || std::fs::read_dir(store.path()).unwrap().count();
    let session = connect(|_, requests| offer(&[("a", "same"), ("b", "same"), ("c", "old")], requests)).await;
    let listing = receive(session, store.path(), &[], &[]).await.unwrap();
    assert_eq!(listing.names(Path::new("")).unwrap(), ["a", "b", "c"]);
    assert_eq!(listing.read("/b").unwrap().unwrap(), b"same");
    assert_eq!(stored(), 2);

    // The file has the same name, size and time as before.
    let session = connect(|_, requests| offer(&[("c", "new")], requests)).await;
    let listing = receive(session, store.path(), &[], &[]).await.unwrap();
    listing.remove_other_contents().unwrap();
    assert_eq!(listing.read("c").unwrap().unwrap(), b"new");
    assert_eq!(stored(), 1);
}

#[tokio::test]
async fn files_are_not_sent_again_if_a_listing_with_telling_times_is_the_same() {
    const SECOND: i64 = 1_000_000_000;
    const OLD: &[(&str, &str)] = &[("a", "old"), ("b", "two"), ("c", "six"), ("d", "ten")];
    const NEW: &[(&str, &str)] = &[("a", "new"), ("b", "two"), ("c", "six"), ("d", "ten")];
    for (first, second, expected) in [
        ([1, 2, 3, 4], [1, 2, 3, 4], b"old"),
        ([1, 2, 3, 4], [1, 2, 3, 5], b"new"),
        ([1, 1, 2, 2], [1, 1, 2, 2], b"new"),
        ([SECOND, 2, 3, 4], [SECOND, 2, 3, 4], b"new"),
    ] {
        let store = tempfile::tempdir().unwrap();
        let mut content = None;
        for (files, times) in [(OLD, first), (NEW, second)] {
            let session = connect(move |_, requests| offer_with_times(files, times, requests)).await;
            let listing = receive(session, store.path(), &[], &[]).await.unwrap();
            listing.remove_other_contents().unwrap();
            content = listing.read("a").unwrap();
        }
        assert_eq!(content.unwrap(), expected, "{first:?}, then {second:?}");
    }
}

#[tokio::test]
async fn the_client_is_told_which_paths_to_send_and_which_to_ignore() {
    let seen = Arc::new(Mutex::new(MetadataMap::new()));
    let noted = seen.clone();
    let session = connect(move |metadata, requests| {
        *noted.lock().unwrap() = metadata;
        offer(&[], requests)
    });
    let store = tempfile::tempdir().unwrap();
    receive(session.await, store.path(), &["src/a b"], &["*.log", "!bü.log"]).await.unwrap();
    let seen = seen.lock().unwrap();
    let values = |name: &str| Vec::from_iter(seen.get_all(name).iter().map(|value| value.to_str().unwrap()));
    assert_eq!([values("followpaths"), values("followpaths-encoded")], [vec!["src/a b"], vec![]]);
    assert_eq!(values("exclude-patterns"), ["*.log", "%21b%C3%BC.log"]);
    assert_eq!(values("exclude-patterns-encoded"), ["1"]);
}

#[tokio::test]
async fn a_transfer_that_goes_wrong_fails_with_its_reason() {
    let store = tempfile::tempdir().unwrap();
    for (kind, reason) in [
        (Some(Kind::Failure), "error from sender: permission denied"),
        (Some(Kind::Data), "the client sent an unexpected packet: Data"),
        (None, "the client ended the transfer early"),
    ] {
        let reply = |kind| packet(kind, Packet { data: "permission denied".into(), ..Packet::default() });
        let session = connect(move |_, _| stream::iter(kind.map(reply)).boxed()).await;
        assert_eq!(receive(session, store.path(), &[], &[]).await.err().unwrap().message, reason);
    }
}

#[tokio::test]
async fn a_missing_secret_is_none_but_a_failing_client_is_an_error() {
    let reply = |request: Result<Bytes, Status>| match decode::<proto::Id>(request?)?.id.as_str() {
        "token" => Ok(encode(&proto::Data { data: "value".into() })),
        "unreadable" => Err(Status::internal("cannot read the file")),
        _ => Err(Status::not_found("no such secret")),
    };
    let session = connect(move |_, requests| requests.map(reply).boxed()).await;
    assert_eq!(session.secret("token").await.unwrap().unwrap(), b"value");
    assert_eq!(session.secret("other").await.unwrap(), None);
    assert_eq!(session.secret("unreadable").await.unwrap_err().message, "cannot read the file");
}

#[test]
fn every_kind_of_file_keeps_its_attributes_in_gos_form() {
    let device = |format| tree::Kind::Special { format, device: rustix::fs::makedev(1, 3) };
    for (kind, mode, go_mode) in [
        (tree::Kind::File, 0o4755, 1 << 23 | 0o755),
        (tree::Kind::Directory, 0o1777, 1 << 31 | 1 << 20 | 0o777),
        (tree::Kind::Symlink("target".into()), 0o777, 1 << 27 | 0o777),
        (device(0o020_000), 0o2600, 1 << 26 | 1 << 22 | 1 << 21 | 0o600),
        (device(0o060_000), 0o600, 1 << 26 | 0o600),
    ] {
        let entry = Entry { kind, mode, modified: skep_model::Timestamp(7), ..Entry::default() };
        let sent = stat::from_entry(Path::new("name"), &entry, 0, None);
        assert_eq!(sent.mode, go_mode, "{entry:?}");
        assert_eq!(stat::to_entry(&sent), entry);
    }
}
