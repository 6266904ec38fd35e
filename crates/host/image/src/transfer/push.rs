//! Push: uploads missing layers, config and manifest. A pulled image is pushed with its original manifest if its blobs
//! are unchanged, so that its digest is the same in every registry.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryStreamExt as _};
use reqwest::{Body, Method};
use skep_model::containers::reference::Reference;
use skep_os::clock::now;
use skep_os::try_blocking;
use skep_outbound::retry::is_temporary;
use tokio_util::io::ReaderStream;

use super::PROGRESS_INTERVAL;
use crate::artifact::Artifact;
use crate::boxed;
use crate::compress::Compression;
use crate::id::{DiffId, Digest};
use crate::progress::{Progress, ProgressSender};
use crate::registry::manifest::{self, Document, OCI_MANIFEST};
use crate::registry::session::{Request, Session};
use crate::registry::words::Refusal;
use crate::state::{Image, digest_key, tag_key};
use crate::store::parse_reference;
use crate::{ImageError, ImageStore, RegistryAuth, Result};

const READ_CHUNK_BYTES: usize = 256 * 1024;

type Blob = (Compression, Digest, u64);

impl ImageStore {
    /// Pushes an image, or all tags of a repository if `reference` has no tag.
    #[boxed]
    pub async fn push(&self, reference: &str, auth: Option<RegistryAuth>, progress: ProgressSender) -> Result<()> {
        let reference = parse_reference(reference)?;
        if reference.digest.is_some() {
            return Err(ImageError::Invalid("cannot push a digest reference".to_owned()));
        }
        let tags = self.tags_to_push(&reference)?;
        progress.send(Progress::message(format!("The push refers to repository [{}]", reference.name()))).await;
        let session = Session::open(&self.inner.registries.settings(), &reference, auth.as_ref(), "pull,push").await?;
        for (tag, image) in tags {
            self.push_tag(&session, &tag, &image, &progress).await?;
            self.emit("push", &tag.familiar(), &image.id, &tag.familiar_name());
        }
        Ok(())
    }

    /// Pushes the result of a build. Without a tag in `name`, the registry knows it only by its digest.
    #[boxed]
    pub async fn push_artifact(
        &self,
        artifact: &Artifact,
        name: &Reference,
        auth: Option<RegistryAuth>,
        progress: ProgressSender,
    ) -> Result<()> {
        let session = Session::open(&self.inner.registries.settings(), name, auth.as_ref(), "pull,push").await?;
        let layers: FuturesUnordered<_> =
            artifact.layers.keys().map(|id| self.push_layer(&session, id, &progress)).collect();
        layers.try_collect::<Vec<_>>().await?;
        for blob in &artifact.blobs {
            push_bytes(&session, blob).await?;
        }
        for (descriptor, bytes) in &artifact.manifests {
            let tag = name.tag.as_deref().filter(|_| descriptor == artifact.top());
            push_manifest(&session, tag.unwrap_or(descriptor.digest.as_str()), &descriptor.media_type, bytes).await?;
        }
        self.inner.pushed_indexes.record(name, &artifact.manifests, &artifact.images);
        self.change(|state| {
            if let Some(stored) = artifact.images.iter().find(|image| state.image(&image.config.digest).is_some()) {
                state.name(digest_key(name, &artifact.top().digest), stored.config.digest.clone(), now());
            }
        })
        .await
    }

    fn tags_to_push(&self, reference: &Reference) -> Result<Vec<(Reference, Image)>> {
        let state = self.state();
        let keys: Vec<Reference> = match &reference.tag {
            Some(_) => vec![tag_key(reference)],
            None => state.tags_in(reference).cloned().collect(),
        };
        let found = keys.into_iter().filter_map(|key| {
            let image = state.named(&key).and_then(|id| state.image(id))?.clone();
            Some((key, image))
        });
        let found: Vec<_> = found.collect();
        if found.is_empty() {
            let name = match &reference.tag {
                Some(_) => format!("An image does not exist locally with the tag: {}", reference.familiar_name()),
                None => format!("An image does not exist locally with the tag: {}", reference.name()),
            };
            return Err(ImageError::NotFound(name));
        }
        Ok(found)
    }

    async fn push_tag(
        &self,
        session: &Session,
        tag: &Reference,
        image: &Image,
        progress: &ProgressSender,
    ) -> Result<()> {
        let diff_ids = &image.file.rootfs.diff_ids;
        let _lease = self.lease(diff_ids);
        for diff_id in diff_ids.iter().rev() {
            progress.send(Progress::update(diff_id.short(), "Preparing")).await;
        }
        let mut blobs: Vec<Option<Blob>> = vec![None; diff_ids.len()];
        let mut transfers: FuturesUnordered<_> = (0..diff_ids.len())
            .rev()
            .map(|at| {
                let diff_id = &diff_ids[at];
                Box::pin(async move { Ok::<_, ImageError>((at, self.push_layer(session, diff_id, progress).await?)) })
            })
            .collect();
        while let Some(outcome) = transfers.next().await {
            let (at, blob) = outcome?;
            blobs[at] = Some(blob);
        }
        let blobs: Vec<Blob> = blobs.into_iter().flatten().collect();

        let config = self.raw_config(&image.id)?;
        let config_size = config.len() as u64;
        push_bytes(session, &config).await?;
        let (bytes, media_type) = match self.inner.pushed_indexes.find(tag, &image.id) {
            Some(index) => index,
            None => self.manifest_of(image, &blobs, config_size).await?,
        };
        let size = bytes.len();
        let digest = Digest::of(&bytes);
        let name = tag.tag.clone().unwrap_or_default();
        push_manifest(session, &name, &media_type, &bytes).await?;
        let by_digest = digest_key(tag, &digest);
        if self.state().named(&by_digest) != Some(&image.id) {
            self.change(|state| state.name(by_digest.clone(), image.id.clone(), now())).await?;
        }
        progress.send(Progress::message(format!("{name}: digest: {digest} size: {size}"))).await;
        let aux = serde_json::json!({ "Tag": name, "Digest": digest, "Size": size });
        progress.send(Progress { detail: Some(super::super::ProgressDetail::default()), ..Progress::aux(aux) }).await;
        Ok(())
    }

    async fn push_layer(&self, session: &Session, diff_id: &DiffId, progress: &ProgressSender) -> Result<Blob> {
        let short = diff_id.short();
        // Allows one compression and one upload of a layer at a time, even for several pushes.
        let lock = self.inner.registries.lock(&format!("layer {diff_id}"));
        let _alone = lock.lock().await;
        let uploads = &session.settings.uploads;
        let _permit = match uploads.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                progress.send(Progress::update(short, "Waiting")).await;
                uploads.acquire().await.map_err(|_| ImageError::Canceled)?
            }
        };
        let store = self.clone();
        let id = diff_id.clone();
        let (blob, path) = try_blocking(move || {
            Ok::<_, ImageError>((store.inner.layers.blob(&id)?, store.inner.layers.blob_path(&id)))
        })
        .await?;
        let (_, digest, size) = &blob;
        if has_blob(session, digest).await? {
            progress.send(Progress::update(short, "Layer already exists")).await;
            return Ok(blob);
        }
        let body = file_body(path, short.to_owned(), *size, progress.clone());
        upload(session, digest, *size, &body).await?;
        progress.send(Progress::update(short, "Pushed")).await;
        Ok(blob)
    }

    async fn manifest_of(&self, image: &Image, blobs: &[Blob], config_size: u64) -> Result<(Vec<u8>, String)> {
        if let Some(kept) = &image.kept.manifest
            && let Ok(bytes) = tokio::fs::read(self.manifest_path(kept)).await
            && let Ok(Document::Manifest(manifest)) = Document::parse(&bytes)
            && manifest.config.digest == image.id
            && manifest.layers.iter().map(|layer| &layer.digest).eq(blobs.iter().map(|(_, digest, _)| digest))
        {
            let media_type = manifest.media_type.unwrap_or_else(|| OCI_MANIFEST.to_owned());
            return Ok((bytes, media_type));
        }
        let manifest = manifest::compose((image.id.clone(), config_size), blobs, true);
        let bytes = serde_json::to_vec_pretty(&manifest).map_err(|error| ImageError::Internal(error.to_string()))?;
        Ok((bytes, manifest.media_type.unwrap_or_default()))
    }
}

async fn push_bytes(session: &Session, bytes: &[u8]) -> Result<()> {
    let digest = Digest::of(bytes);
    if !has_blob(session, &digest).await? {
        upload(session, &digest, bytes.len() as u64, &|| Body::from(bytes.to_vec())).await?;
    }
    Ok(())
}

async fn push_manifest(session: &Session, name: &str, media_type: &str, bytes: &[u8]) -> Result<()> {
    let body = || Body::from(bytes.to_vec());
    let url = session.url(&format!("manifests/{name}"));
    let request = Request::new(Method::PUT, url).header("content-type", media_type).body(&body);
    session.send_ok(&request).await?.map(drop).map_err(Refusal::into_error)
}

async fn has_blob(session: &Session, digest: &Digest) -> Result<bool> {
    let request = Request::new(Method::HEAD, session.url(&format!("blobs/{digest}")));
    match session.send_ok(&request).await? {
        Ok(_) => Ok(true),
        Err(refusal) if refusal.status == 404 => Ok(false),
        Err(refusal) => Err(refusal.into_error()),
    }
}

/// Number of attempts for an upload.
const UPLOADS: u32 = 3;
/// Pause after the first failed upload. It grows by as much with each further one.
const UPLOAD_PAUSE: Duration = Duration::from_millis(500);

/// Uploads a blob with a POST for its location and a PUT for its data. If the connection breaks, repeats both, because
/// the location may have half a blob.
async fn upload(session: &Session, digest: &Digest, size: u64, body: &(dyn Fn() -> Body + Send + Sync)) -> Result<()> {
    let mut attempt = 1;
    loop {
        let start = Request::new(Method::POST, session.url("blobs/uploads/")).header("content-length", "0");
        let response = session.send_ok(&start).await?.map_err(Refusal::into_error)?;
        let location = response.headers().get("location").and_then(|value| value.to_str().ok());
        let location = location
            .ok_or_else(|| ImageError::Registry("the registry did not return a location for the upload".to_owned()))?;
        let separator = if location.contains('?') { '&' } else { '?' };
        let url = format!("{}{separator}digest={digest}", session.absolute(location));
        let request = Request::new(Method::PUT, url)
            .header("content-type", "application/octet-stream")
            .header("content-length", &size.to_string())
            .body(body)
            .attempts(1);
        match session.send_ok(&request).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(refusal)) if !is_temporary(refusal.status) || attempt == UPLOADS => return Err(refusal.into_error()),
            Err(error) if attempt == UPLOADS => return Err(error),
            Ok(Err(_)) | Err(_) => tracing::debug!(%digest, attempt, "upload failed, trying again"),
        }
        tokio::time::sleep(UPLOAD_PAUSE * attempt).await;
        attempt += 1;
    }
}

/// Returns a file as a request body that reports its progress.
fn file_body(path: PathBuf, id: String, size: u64, progress: ProgressSender) -> impl Fn() -> Body + Send + Sync {
    move || {
        let (id, progress) = (id.clone(), progress.clone());
        let sent = Arc::new(AtomicU64::new(0));
        let mut told = Instant::now().checked_sub(Duration::from_secs(1)).unwrap_or_else(Instant::now);
        let path = path.clone();
        let stream = futures_util::stream::once(async move { tokio::fs::File::open(path).await })
            .map_ok(|file| ReaderStream::with_capacity(file, READ_CHUNK_BYTES))
            .try_flatten()
            .inspect_ok(move |chunk: &bytes::Bytes| {
                let current = sent.fetch_add(chunk.len() as u64, Ordering::Relaxed) + chunk.len() as u64;
                if current == size || told.elapsed() > PROGRESS_INTERVAL {
                    told = Instant::now();
                    progress.offer(Progress::transfer(&id, "Pushing", current, size));
                }
            });
        Body::wrap_stream(stream)
    }
}
