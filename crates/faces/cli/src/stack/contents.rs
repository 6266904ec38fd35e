//! Uploads a project's files to the daemon, but only those whose content the daemon does not have yet (ADR 0048).

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::Response;
use hyper::body::{Frame, Incoming};
use sha2::{Digest as _, Sha256};
use skep_os::blocking;
use skep_translate::{Bundle, BundleFile};
use tokio::sync::mpsc;

use crate::api::{Api, lacks_route, on_node, query, refusal};

const CHUNK_BYTES: usize = 256 << 10;
/// Fewer mounted bytes take less time than the further requests.
const LEAST_STORED_BYTES: usize = 128 << 10;
/// The level 1 does poorly on the zeros of a listing.
const COMPRESSION: u32 = 2;

type Digest = [u8; 32];

pub(super) enum Content {
    Bytes(Vec<u8>),
    File { path: PathBuf, size: u64 },
}

pub(super) fn naming(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
}

impl Content {
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::File { size, .. } => *size,
        }
    }

    /// `take` must read to the end.
    pub(super) fn read(&self, take: impl FnOnce(&mut dyn BufRead) -> io::Result<()>) -> io::Result<()> {
        let (path, size) = match self {
            Self::Bytes(bytes) => return take(&mut bytes.as_slice()),
            Self::File { path, size } => (path, *size),
        };
        let mut file = File::open(path).map_err(|error| naming(path, &error))?.take(size);
        take(&mut BufReader::with_capacity(size.min(CHUNK_BYTES as u64) as usize, &mut file))?;
        if file.limit() > 0 { Err(naming(path, &io::Error::other("it shrank while it was read"))) } else { Ok(()) }
    }
}

#[derive(Default)]
pub(super) struct Contents(BTreeMap<Digest, Content>);

impl Contents {
    pub(super) fn add(&mut self, content: Content) -> io::Result<Digest> {
        let mut hasher = Sha256::new();
        content.read(|bytes| {
            while let chunk @ [_, ..] = bytes.fill_buf()? {
                hasher.update(chunk);
                let length = chunk.len();
                bytes.consume(length);
            }
            Ok(())
        })?;
        let digest = hasher.finalize().into();
        self.0.insert(digest, content);
        Ok(digest)
    }

    fn write(&self, output: &mut dyn Write, progress: &dyn Fn(String)) -> io::Result<()> {
        let total: u64 = self.0.values().map(Content::size).sum();
        let (mut sent, mut reported) = (0, std::time::Instant::now());
        let mut output = flate2::write::GzEncoder::new(output, flate2::Compression::new(COMPRESSION));
        for content in self.0.values() {
            output.write_all(&content.size().to_be_bytes())?;
            content.read(|bytes| io::copy(bytes, &mut output).map(drop))?;
            sent += content.size();
            if reported.elapsed().as_secs() >= 3 {
                reported = std::time::Instant::now();
                progress(format!("Sent {} of {} MiB of new files", sent >> 20, total >> 20));
            }
        }
        output.finish()?.flush()
    }
}

/// Stores a listing and its contents on a node, and returns the listing's digest. Returns `None` for an older daemon.
pub(super) async fn store(
    api: &Api,
    node: Option<&str>,
    name: &str,
    list: impl FnOnce() -> io::Result<(Vec<u8>, Contents)> + Send + 'static,
    progress: impl Fn(String) + Send + 'static,
) -> anyhow::Result<Option<String>> {
    // Uploads take turns, so that the next finds what this one has sent.
    static UPLINK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = UPLINK.lock().await;
    let path = format!("{}/skep/contents{}", on_node(node), query(&[("store", name)]));
    let (held, listed) = tokio::join!(api.call("GET", &path, Vec::new()), blocking(list));
    if held.as_ref().is_err_and(lacks_route) {
        return Ok(None);
    }
    let (listing, mut contents) = listed?;
    let digest = contents.add(Content::Bytes(listing))?;
    for digest in held?.as_chunks::<32>().0 {
        contents.0.remove(digest);
    }
    if !contents.0.is_empty() {
        send(api, api.head("POST", &path), move |output| contents.write(output, &progress)).await?;
    }
    Ok(Some(hex::encode(digest)))
}

/// Returns the bundle without its mounted files, which are stored on the daemon. Returns `None` if that gains nothing.
pub(super) async fn shorten(api: &Api, mut bundle: Bundle, shipped: &[String]) -> anyhow::Result<Option<Bytes>> {
    let is_shipped = |path: String| shipped.iter().any(|root| skep_compose::path::inside(root, &path).is_some());
    let (mut mounted, others): (BTreeMap<_, _>, _) =
        std::mem::take(&mut bundle.files).into_iter().partition(|(key, _)| is_shipped(bundle.path_of(key)));
    if !api.is_remote() || mounted.values().map(BundleFile::size).sum::<usize>() < LEAST_STORED_BYTES {
        return Ok(None);
    }
    let list = move || {
        let mut contents = Contents::default();
        for file in mounted.values_mut() {
            file.digest = hex::encode(contents.add(Content::Bytes(file.bytes().map_err(io::Error::other)?))?);
            (file.text, file.base64) = Default::default();
        }
        Ok((serde_json::to_vec(&mounted)?, contents))
    };
    let Some(listing) = store(api, None, &bundle.name, list, |text| eprintln!("{text}")).await? else {
        return Ok(None);
    };
    (bundle.files, bundle.stored_files) = (others, listing);
    Ok(Some(serde_json::to_vec(&bundle)?.into()))
}

/// Whether the request must be repeated with all of its files.
pub(super) fn were_lost(error: &anyhow::Error) -> bool {
    error.to_string().contains(skep_build::MISSING_CONTENT)
}

/// Sends a request whose body a blocking function writes.
pub(super) async fn send(
    api: &Api,
    head: hyper::http::request::Builder,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> anyhow::Result<Response<Incoming>> {
    let (sender, mut chunks) = mpsc::channel(4);
    let writer = tokio::task::spawn_blocking(move || {
        let written = write(&mut BufWriter::with_capacity(CHUNK_BYTES, Pipe(sender.clone())));
        // A body without some of its files must not look complete.
        written.inspect_err(|_| drop(sender.blocking_send(Err(io::ErrorKind::Interrupted.into()))))
    });
    let body = StreamBody::new(futures_util::stream::poll_fn(move |context| chunks.poll_recv(context)));
    match api.send(head.body(body.boxed_unsync())?).await {
        Err(error) if refusal(&error).is_none() => {
            let own = writer.await?.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe);
            Err(own.map_or(error, Into::into))
        }
        answer => answer,
    }
}

/// Passes the archive to the request's body.
struct Pipe(mpsc::Sender<io::Result<Frame<Bytes>>>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let frame = Frame::data(Bytes::copy_from_slice(bytes));
        self.0.blocking_send(Ok(frame)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
