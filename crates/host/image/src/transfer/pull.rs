//! Pull: downloads manifest, config and missing layers, several at a time. The image gets its name only when everything
//! is complete and verified.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use skep_model::containers::reference::Reference;
use skep_model::nodes::disk::Mark;
use skep_os::clock::now;
use skep_os::try_blocking;
use tokio::sync::OnceCell;

use super::PROGRESS_INTERVAL;
use super::download::download;
use crate::auth::RegistryAuth;
use crate::boxed;
use crate::compress::decompress;
use crate::disk::Scratch;
use crate::id::{DiffId, Digest, ImageId};
use crate::layer::Incoming;
use crate::progress::{Progress, ProgressSender};
use crate::registry::manifest::Descriptor;
use crate::registry::platforms::{fit, host_platform, newest_platform, wanted_platform};
use crate::registry::session::{Fetched, Session};
use crate::state::{Kept, digest_key, tag_key};
use crate::store::{Lease, parse_config, parse_reference};
use crate::types::{Platform, PullOptions};
use crate::{ImageError, ImageStore, Result};

/// Few layers unpack to more than this many times their compressed size.
const LIKELY_MAX_EXPANSION: u64 = 20;

/// Says whether a layer that the store has may be used without downloading it.
type MayReuse = dyn Fn(&DiffId) -> bool + Send + Sync;

impl ImageStore {
    /// Pulls an image. An error before the first progress message becomes the status of the response, a later one the
    /// last line of the stream. Concurrent pulls of the same reference download it only once. If the future is dropped,
    /// the pull stops and leaves nothing behind.
    #[boxed]
    pub async fn pull(&self, reference: &str, options: PullOptions, progress: ProgressSender) -> Result<ImageId> {
        let reference = parse_reference(reference)?;
        let wanted = wanted_platform(options.platform.as_deref())?;
        let lock = self.inner.registries.lock(&format!("pull {reference}"));
        let _alone = lock.lock().await;
        if self.is_builtin(&reference) {
            let (id, made) = self.remake_builtin(&reference).await?;
            progress.send(Progress::about("latest", format!("Pulling from {}", shown_path(&reference)))).await;
            progress.send(status(&reference, made)).await;
            return Ok(id);
        }
        let (digest, id) = self.obtain(&reference, options.auth.as_ref(), &wanted, &progress).await?;
        self.state().obtain_again(&id, now());
        let updated = self.take_names(&reference, &digest, &id).await?;
        progress.send(Progress::message(format!("Digest: {digest}"))).await;
        progress.send(status(&reference, updated)).await;
        let name = reference.familiar();
        // An image with a single platform is pulled whichever platform was requested, as in Docker.
        if let Some(platform) = options.platform.as_deref()
            && let Ok(image) = self.image_config(&id.to_string())
            && let Err(mismatch) = crate::check_platform(&name, &image, platform)
        {
            progress.send(Progress::message(format!("WARNING: {mismatch}"))).await;
        }
        self.emit("pull", &name, &id, &reference.familiar_name());
        Ok(id)
    }

    /// Gets an image from other hosts of the swarm, or else from its registry. Only the registry resolves a tag.
    async fn obtain(
        &self,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
        wanted: &Platform,
        progress: &ProgressSender,
    ) -> Result<(Digest, ImageId)> {
        let by = reference.digest.as_deref().or(reference.tag_or_latest()).unwrap_or_default();
        let heading = Progress::about(by, format!("Pulling from {}", shown_path(reference)));
        let registry = OnceCell::new();
        let connect = || registry.get_or_try_init(|| self.find_manifest(reference, auth, by));
        let digest = match by.parse() {
            Ok(digest) => digest,
            Err(_) => connect().await?.1.digest.clone(),
        };
        let is_native = fit(wanted, &host_platform()) > 0 && fit(&newest_platform(), wanted) > 0;
        let attempt = match self.inner.peers.get().filter(|_| is_native) {
            Some(peers) => peers.fetch(&digest).await,
            None => None,
        };
        let (turn, failure) = attempt.map_or((None, None), |attempt| (Some(attempt.turn), attempt.failure));
        // Only a user names an image by its id. A registry that does has not shown that it has the image.
        if let Some(image) =
            self.offered(&digest).filter(|image| turn.is_some() && (reference.digest.is_some() || image.id != digest))
        {
            progress.send(heading).await;
            return Ok((digest, image.id));
        }
        // The registry decides who gets a private image, so other hosts need not wait for this one.
        let is_public = is_native && auth.is_none_or(RegistryAuth::is_empty);
        let _turn = turn.filter(|_| is_public);
        // If the registry lacks an image that another host has, its answer would hide why the image is not here.
        let (session, top) = connect().await.map_err(|error| failure.unwrap_or(error))?;
        progress.send(heading).await;
        let private = self.private_layers();
        let outcome =
            self.fetch(session, reference, top, wanted, &move |layer| !private.contains(layer), progress).await;
        if outcome.is_err() {
            self.collect_garbage().await?;
        }
        let (config, documents, _lease) = outcome?;
        let kept = Kept { public: is_public.then(|| digest.clone()), obtained: Some(now()), ..Kept::default() };
        Ok((digest, self.add_image(config, kept, documents).await?))
    }

    /// Downloads an image without adding it to the store, and returns its config and layers.
    #[boxed]
    pub async fn pull_layers(
        &self,
        reference: &Reference,
        options: PullOptions,
        may_reuse: Box<MayReuse>,
        progress: ProgressSender,
    ) -> Result<(Vec<u8>, Lease)> {
        let wanted = wanted_platform(options.platform.as_deref())?;
        let by = reference.digest.as_deref().or(reference.tag_or_latest()).unwrap_or_default();
        let (session, top) =
            Session::find(&self.inner.registries.settings(), reference, options.auth.as_ref(), by, None).await?;
        let (config, _, lease) = self.fetch(&session, reference, &top, &wanted, &*may_reuse, &progress).await?;
        Ok((config, lease))
    }

    /// Pulls every tag of a repository, one after the other.
    #[boxed]
    pub async fn pull_all(&self, repository: &str, options: PullOptions, progress: ProgressSender) -> Result<()> {
        let reference = parse_reference(repository)?;
        let settings = self.inner.registries.settings();
        for tag in Session::find_tags(&settings, &reference, options.auth.as_ref(), &|_| true).await? {
            self.pull(&format!("{repository}:{tag}"), options.clone(), progress.clone()).await?;
        }
        Ok(())
    }

    /// Downloads everything that the manifest refers to, and returns the config, the documents above it and the layers.
    async fn fetch(
        &self,
        session: &Session,
        reference: &Reference,
        top: &Fetched,
        wanted: &Platform,
        may_reuse: &MayReuse,
        progress: &ProgressSender,
    ) -> Result<(Vec<u8>, Vec<Vec<u8>>, Lease)> {
        let (manifest, documents) = self.choose(session, reference, top, wanted).await?;
        let id = manifest.config.digest.clone();
        let known = self.state().image(&id).map(|image| image.file.clone());
        let (file, raw) = match known {
            Some(file) => (file, self.raw_config(&id)?),
            None => {
                let raw = session.small_blob(&id).await?;
                (Arc::new(parse_config(&raw)?), raw)
            }
        };
        if !file.os.is_empty() && file.os != "linux" {
            return Err(ImageError::Registry(format!(
                "image operating system {:?} cannot be used on this platform",
                file.os
            )));
        }
        let diff_ids = &file.rootfs.diff_ids;
        if diff_ids.len() != manifest.layers.len() {
            return Err(ImageError::Registry(format!(
                "layers from manifest don't match image configuration: {} layers, {} diff ids",
                manifest.layers.len(),
                diff_ids.len()
            )));
        }
        let lease = self.lease(diff_ids);
        let mut missing = Vec::new();
        for (descriptor, diff_id) in manifest.layers.iter().zip(diff_ids) {
            if self.inner.layers.get(diff_id).is_some() && may_reuse(diff_id) {
                progress.send(Progress::update(descriptor.digest.short(), "Already exists")).await;
            } else {
                progress.send(Progress::update(descriptor.digest.short(), "Pulling fs layer")).await;
                missing.push((descriptor, diff_id));
            }
        }
        let mut transfers: FuturesUnordered<_> = missing
            .into_iter()
            .map(|(descriptor, diff_id)| Box::pin(self.layer(session, descriptor, diff_id, may_reuse, progress)))
            .collect();
        while let Some(outcome) = transfers.next().await {
            outcome?;
        }
        Ok((raw, documents, lease))
    }

    async fn layer(
        &self,
        session: &Session,
        descriptor: &Descriptor,
        diff_id: &DiffId,
        may_reuse: &MayReuse,
        progress: &ProgressSender,
    ) -> Result<()> {
        let short = descriptor.digest.short();
        let lock = self.inner.registries.lock(&format!("layer {diff_id}"));
        let _alone = lock.lock().await;
        let semaphore = &session.settings.downloads;
        let permit = match semaphore.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                progress.send(Progress::update(short, "Waiting")).await;
                semaphore.acquire().await.map_err(|_| ImageError::Canceled)?
            }
        };
        if self.inner.layers.get(diff_id).is_some() && may_reuse(diff_id) {
            progress.send(Progress::update(short, "Already exists")).await;
            return Ok(());
        }
        self.ensure_room(short, descriptor.size).await?;
        let scratch = self.inner.layers.scratch()?;
        let path = scratch.join("blob");
        download(session, descriptor, &path, progress).await?;
        progress.send(Progress::update(short, "Download complete")).await;

        // A manifest does not have the unpacked size. Measuring it takes a pass over the blob.
        let space = self.space();
        if space.falls_below(Mark::Pressure, descriptor.size.saturating_mul(LIKELY_MAX_EXPANSION)) {
            let tar_bytes = try_blocking(move || tar_bytes(&path, space.size)).await?;
            self.ensure_room(short, tar_bytes).await?;
        }
        self.extract(descriptor, diff_id, scratch, progress.clone()).await?;
        drop(permit);
        progress.send(Progress::update(short, "Pull complete")).await;
        Ok(())
    }

    async fn extract(
        &self,
        descriptor: &Descriptor,
        diff_id: &DiffId,
        scratch: Scratch,
        progress: ProgressSender,
    ) -> Result<()> {
        let store = self.clone();
        let digest = descriptor.digest.clone();
        let size = descriptor.size;
        let diff_id = diff_id.clone();
        let work = move || {
            let short = digest.short().to_owned();
            let path = scratch.join("blob");
            let incoming = Incoming { file: &path, digest: Some((digest, size)), diff_id: Some(diff_id) };
            let mut told = Instant::now();
            store.inner.layers.register(&incoming, |done| {
                if done == size || told.elapsed() > PROGRESS_INTERVAL {
                    told = Instant::now();
                    progress.offer(Progress::transfer(&short, "Extracting", done, size));
                }
            })?;
            Ok(())
        };
        try_blocking(work).await
    }

    /// Sets the tag and the digest of the image. Returns whether the name referred to another image before.
    async fn take_names(&self, reference: &Reference, digest: &Digest, id: &ImageId) -> Result<bool> {
        let by_digest = digest_key(reference, digest);
        let by_tag = reference.digest.is_none().then(|| tag_key(reference));
        let current = by_tag.as_ref().unwrap_or(&by_digest);
        let same = {
            let state = self.state();
            state.named(current) == Some(id) && state.named(&by_digest) == Some(id)
        };
        if same {
            return Ok(false);
        }
        let updated = self
            .change(|state| {
                let before = state.name(by_digest.clone(), id.clone(), now());
                match by_tag {
                    Some(tag) => state.name(tag, id.clone(), now()),
                    None => before,
                }
            })
            .await?;
        Ok(updated.as_ref() != Some(id))
    }
}

/// Returns the uncompressed size of a blob, or `limit` if it is larger.
fn tar_bytes(blob: &Path, limit: u64) -> Result<u64> {
    let file = File::open(blob).map_err(ImageError::io("open", blob))?;
    let counted = decompress(file).and_then(|(_, tar)| io::copy(&mut tar.take(limit), &mut io::sink()));
    counted.map_err(|error| ImageError::Layer(error.to_string()))
}

/// Returns the last line of a pull.
fn status(reference: &Reference, updated: bool) -> Progress {
    let what = if updated { "Downloaded newer image for" } else { "Image is up to date for" };
    Progress::message(format!("Status: {what} {}", reference.familiar()))
}

/// Returns the path that Docker shows in the first line, for example `library/nginx`.
fn shown_path(reference: &Reference) -> &str {
    &reference.path
}
