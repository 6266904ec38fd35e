//! Download of one layer, which is resumed after an interruption.

use std::path::Path;
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncSeekExt as _, AsyncWriteExt as _, BufWriter};

use super::PROGRESS_INTERVAL;
use crate::id::Digest;
use crate::progress::{Progress, ProgressSender};
use crate::registry::manifest::Descriptor;
use crate::registry::session::{Session, next_chunk};
use crate::{ImageError, Result};

/// Delay before a transfer is resumed. Doubled after each attempt without new data.
const RESUME_DELAY: Duration = Duration::from_millis(300);
const MAX_DOUBLINGS: u32 = 5;
const WRITE_BUFFER_BYTES: usize = 1024 * 1024;

/// Downloads a blob into a file, and verifies it.
pub(super) async fn download(
    session: &Session,
    descriptor: &Descriptor,
    path: &Path,
    progress: &ProgressSender,
) -> Result<()> {
    let short = descriptor.digest.short();
    let file = tokio::fs::File::create(path).await.map_err(ImageError::io("create", path))?;
    let file = BufWriter::with_capacity(WRITE_BUFFER_BYTES, file);
    let mut transfer =
        Transfer { session, descriptor, path, progress, file, hasher: Sha256::new(), received: 0, begun: false };
    let (mut furthest, mut failures) = (0, 0);
    while let Some(error) = transfer.go_on().await? {
        failures = if transfer.received > furthest { 1 } else { failures + 1 };
        furthest = furthest.max(transfer.received);
        if failures >= session.settings.config.max_download_attempts {
            return Err(error);
        }
        let delay = RESUME_DELAY * 2_u32.pow((failures - 1).min(MAX_DOUBLINGS));
        tracing::debug!(%error, received = transfer.received, "download was interrupted, resuming it");
        let seconds = delay.as_secs().max(1);
        let unit = if seconds == 1 { "second" } else { "seconds" };
        progress.send(Progress::update(short, format!("Retrying in {seconds} {unit}"))).await;
        tokio::time::sleep(delay).await;
    }
    progress.send(Progress::update(short, "Verifying Checksum")).await;
    transfer.finish().await
}

struct Transfer<'a> {
    session: &'a Session,
    descriptor: &'a Descriptor,
    path: &'a Path,
    progress: &'a ProgressSender,
    file: BufWriter<tokio::fs::File>,
    hasher: Sha256,
    received: u64,
    begun: bool,
}

impl Transfer<'_> {
    /// Requests the missing bytes. After an interruption, returns its cause if another attempt may help.
    async fn go_on(&mut self) -> Result<Option<ImageError>> {
        let mut response = match self.session.blob(&self.descriptor.digest, self.received).await {
            Ok(Some(response)) => response,
            // The registry's own copy is shorter than the manifest says.
            Ok(None) => return Err(self.ended()),
            Err(error) if self.begun && error.is_without_verdict() => return Ok(Some(error)),
            Err(error) => return Err(error),
        };
        self.begun = true;
        if self.received > 0 && response.status().as_u16() != 206 {
            self.file.seek(std::io::SeekFrom::Start(0)).await.map_err(ImageError::io("write", self.path))?;
            (self.hasher, self.received) = (Sha256::new(), 0);
        }
        let size = self.descriptor.size;
        let url = response.url().to_string();
        let mut told = Instant::now();
        loop {
            let chunk = match next_chunk(&mut response, &url).await {
                Ok(Some(chunk)) => chunk,
                Ok(None) if self.received == size => return Ok(None),
                // If a proxy's own source fails, the response may end as if it were complete.
                Ok(None) => return Ok(Some(self.ended())),
                Err(error) => return Ok(Some(error)),
            };
            self.received += chunk.len() as u64;
            if self.received > size {
                let digest = &self.descriptor.digest;
                let text = format!("blob {digest} is larger than its manifest says ({size} bytes)");
                return Err(ImageError::Registry(text));
            }
            self.hasher.update(&chunk);
            self.file.write_all(&chunk).await.map_err(ImageError::io("write", self.path))?;
            if told.elapsed() > PROGRESS_INTERVAL {
                told = Instant::now();
                let short = self.descriptor.digest.short();
                self.progress.offer(Progress::transfer(short, "Downloading", self.received, size));
            }
        }
    }

    fn ended(&self) -> ImageError {
        let Descriptor { digest, size, .. } = self.descriptor;
        ImageError::Unavailable(format!("unexpected EOF: blob {digest} ended after {} of {size} bytes", self.received))
    }

    async fn finish(mut self) -> Result<()> {
        self.file.flush().await.map_err(ImageError::io("write", self.path))?;
        // A transfer that started again may be shorter than the data written before.
        self.file.get_ref().set_len(self.received).await.map_err(ImageError::io("write", self.path))?;
        let expected = &self.descriptor.digest;
        let actual = Digest::from_hasher(self.hasher);
        if actual != *expected {
            return Err(ImageError::DigestMismatch { expected: expected.to_string(), actual: actual.to_string() });
        }
        Ok(())
    }
}
