//! Downloads a file for a Dockerfile's `ADD`, or as a build context. The build cache keeps the file, and a later build
//! asks the web server whether the file has changed.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use flate2::write::MultiGzDecoder;
use http::{StatusCode, header};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skep_build::source::without_credentials;
use skep_outbound::retry;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::Job;
use crate::cache;
use crate::error::{BuildError, Result, invalid};
use crate::files::Disk;
use crate::progress::{Change, Task};

/// A server that sends nothing for this long counts as broken.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const PROGRESS_STEP_BYTES: u64 = 1 << 20;
/// Compressed bytes that are decoded at once. They expand to at most 4 MiB.
const DECODING_STEP_BYTES: usize = 4 << 10;
const CONTENT: &str = "content";
/// File with the digest and the ETag of the content. It is written last, so it marks the download as complete.
const VERSION: &str = "version.json";

#[derive(Default, Serialize, Deserialize)]
struct Version {
    digest: String,
    etag: Option<String>,
}

impl Version {
    /// Without a readable version, the file is downloaded again.
    fn stored_in(directory: &Path) -> Self {
        let stored = fs::read(directory.join(VERSION)).ok();
        stored.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }
}

/// Awaits the server's next bytes. A failure says nothing about the file, so it is temporary.
async fn receive<T>(next: impl Future<Output = io::Result<T>>) -> Result<T> {
    let received = timeout(READ_TIMEOUT, next).await.map_err(io::Error::from).flatten();
    received.map_err(|error| BuildError { is_temporary: true, ..error.into() })
}

impl Job {
    /// Downloads `url`, and returns a directory that has it as the file `name`.
    pub(super) async fn download(self: &Arc<Self>, url: &str, name: &str, checksum: &str, task: &Task) -> Result<Disk> {
        // The daemon would fetch it from the host's own network.
        self.host.require_admin("a URL as a source").map_err(|error| error.hint("download it with RUN"))?;
        if !checksum.is_empty() {
            checksum.parse::<skep_image::Digest>().map_err(invalid)?;
        }
        let shown = without_credentials(url.split('?').next().unwrap_or(url));
        // Earlier releases stored the content with its encoding, under a key without the last word.
        let slot = self.host.cache.slot(&skep_build::key::hash(&(cache::DOWNLOAD, url, "decoded")));
        let _alone = slot.lock.write().await;
        let kept = slot.clone();
        let description = format!("download of {shown}");
        self.blocking(move |job| job.host.cache.keep_directory(&kept, cache::DOWNLOAD, &description, &|| Ok(())))
            .await?;
        let directory = slot.data();
        let mut version = Version::stored_in(&directory);
        if checksum.is_empty() || checksum != version.digest {
            // A broken download has removed the version, so each try reads it again.
            let update = || self.update(url, &directory, Version::stored_in(&directory), task);
            let updated = retry::patiently(retry::PATIENCE, |error: &BuildError| error.is_temporary, update).await;
            version = updated.map_err(|error| error.context(format!("failed to download {shown}")))?;
        }
        if !checksum.is_empty() && checksum != version.digest {
            return Err(invalid(format!("digest mismatch: {shown} has {}, not {checksum}", version.digest)));
        }
        let files = Disk::from(self.scratch()?);
        fs::hard_link(slot.data().join(CONTENT), files.root.join(Path::new(name).file_name().unwrap_or_default()))?;
        Ok(files)
    }

    async fn update(&self, url: &str, directory: &Path, known: Version, task: &Task) -> Result<Version> {
        let mut request = self.images().web_client()?.get(url);
        if let Some(etag) = &known.etag {
            request = request.header(header::IF_NONE_MATCH, etag);
        }
        let sent = async { retry::send(request).await.map_err(|error| io::Error::other(error.without_url())) };
        let mut response = receive(sent).await?;
        match response.status() {
            StatusCode::NOT_MODIFIED if known.etag.is_some() => return Ok(known),
            status if !status.is_success() => {
                let error = invalid(format!("invalid response status {}", status.as_u16()));
                return Err(BuildError { is_temporary: retry::is_temporary(status.as_u16()), ..error });
            }
            _ => {}
        }
        // The old content is unlinked, not overwritten: other builds may have links to it.
        [VERSION, CONTENT].iter().for_each(|name| _ = fs::remove_file(directory.join(name)));
        let mut file = tokio::fs::File::create_new(directory.join(CONTENT)).await?;
        let mut hasher = Sha256::new();
        let encoding = response.headers().get(header::CONTENT_ENCODING);
        let is_gzip = encoding.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"gzip"));
        let mut decoder = is_gzip.then(|| MultiGzDecoder::new(Vec::new()));
        let mut bytes = 0;
        let report = |bytes, is_done| task.report(Change::Transfer { name: "downloading".to_owned(), bytes, is_done });
        while let Some(chunk) = receive(async { response.chunk().await.map_err(io::Error::other) }).await? {
            if let Some(decoder) = &mut decoder {
                for part in chunk.chunks(DECODING_STEP_BYTES) {
                    decoder.write_all(part)?;
                    store(&std::mem::take(decoder.get_mut()), &mut file, &mut hasher).await?;
                }
            } else {
                store(&chunk, &mut file, &mut hasher).await?;
            }
            bytes += chunk.len() as u64;
            if bytes % PROGRESS_STEP_BYTES < chunk.len() as u64 {
                report(bytes, false);
            }
        }
        if let Some(decoder) = decoder.filter(|_| bytes > 0) {
            store(&decoder.finish()?, &mut file, &mut hasher).await?;
        }
        file.flush().await?;
        report(bytes, true);
        let file = file.into_std().await;
        let header = |name| response.headers().get(name)?.to_str().ok();
        file.set_permissions(PermissionsExt::from_mode(0o600))?;
        let modified = header(header::LAST_MODIFIED).and_then(|date| httpdate::parse_http_date(date).ok());
        file.set_modified(modified.unwrap_or(UNIX_EPOCH))?;
        let version = Version {
            digest: format!("sha256:{}", hex::encode(hasher.finalize())),
            etag: header(header::ETAG).map(Into::into),
        };
        fs::write(directory.join(VERSION), serde_json::json!(version).to_string())?;
        Ok(version)
    }
}

async fn store(data: &[u8], file: &mut tokio::fs::File, hasher: &mut Sha256) -> io::Result<()> {
    hasher.update(data);
    file.write_all(data).await
}
