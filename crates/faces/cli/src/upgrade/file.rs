//! Reads the local file with the new skep release that `skep upgrade` uploads to the hosts, along with the file's
//! checksum and signature.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use futures_util::TryStreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use sha2::{Digest, Sha256};
use skep_api::upkeep::MAX_PROGRAM_BYTES;
use skep_client::Body;
use tokio_util::io::ReaderStream;

const MAX_SIGNATURE_BYTES: u64 = 4096;
const BUFFER_BYTES: usize = 256 << 10;

pub(super) struct Upload {
    path: PathBuf,
    /// SHA-256 in hex.
    pub(super) digest: String,
    /// The text of `FILE.minisig`; empty if there is none.
    pub(super) signature: String,
}

impl Upload {
    pub(super) fn open(path: &Path, expected_digest: Option<&str>) -> anyhow::Result<Self> {
        let metadata = path.metadata()?;
        ensure!(metadata.is_file(), "it is not a regular file");
        ensure!(metadata.len() <= MAX_PROGRAM_BYTES, "it exceeds the limit of {} MiB", MAX_PROGRAM_BYTES >> 20);
        let mut file = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
        let mut hasher = Sha256::new();
        while !file.fill_buf()?.is_empty() {
            hasher.update(file.buffer());
            file.consume(file.buffer().len());
        }
        let digest = hex::encode(hasher.finalize());
        let is_expected = expected_digest.is_none_or(|expected| expected.eq_ignore_ascii_case(&digest));
        ensure!(is_expected, "its SHA-256 is {digest}, not that of --sha256: download it again");
        let signature = match File::open(path.with_added_extension("minisig")) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            file => std::io::read_to_string(file?.take(MAX_SIGNATURE_BYTES))?,
        };
        Ok(Self { path: path.to_owned(), digest, signature })
    }

    pub(super) async fn body(&self) -> std::io::Result<Body> {
        let chunks = ReaderStream::with_capacity(tokio::fs::File::open(&self.path).await?, BUFFER_BYTES);
        Ok(StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync())
    }
}
