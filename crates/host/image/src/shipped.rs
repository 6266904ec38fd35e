//! Wraps an archive of a Compose project's files in an unnamed image. Nodes can then send each other the large files of
//! a deploy in the same way as image layers (ADR 0033).

use std::collections::BTreeSet;
use std::fs;
use std::io::{Cursor, Read as _};
use std::sync::Arc;

use skep_os::clock::now;
use skep_os::try_blocking;

use super::compress::HashReader;
use super::config::{ImageFile, RootFs};
use super::id::{DiffId, Digest, ImageId};
use super::state::Kept;
use super::{ImageError, ImageStore, Result, pack};
use crate::boxed;

/// Name of the only file of such an image.
const FILE: &str = "archive";
const COMMENT: &str = "files of a stack, shipped by skep";

impl ImageStore {
    /// Makes an image without a name that holds the archive. Its id depends on nothing but the archive.
    ///
    /// It counts as fetched, so a clean-up may remove it once no revision names it.
    #[boxed]
    pub async fn add_archive(&self, archive: Vec<u8>) -> Result<ImageId> {
        let store = self.clone();
        let size = archive.len() as u64;
        let archive: Arc<[u8]> = archive.into();
        let tar = move || pack::single_member(FILE, size, Cursor::new(archive.clone()));
        let hashed = HashReader::new(tar().map_err(ImageError::io("pack", FILE))?);
        let (diff_id, _) = try_blocking(move || hashed.finish().map_err(ImageError::io("read", FILE))).await?;
        let raw = config(diff_id.clone())?;
        let id = Digest::of(&raw);
        if self.state().image(&id).is_some() {
            self.state().obtain_again(&id, now());
            return Ok(id);
        }
        // The store keeps a compressed copy beside the file.
        self.ensure_room(diff_id.short(), 2 * size).await?;
        let tar = tar().map_err(ImageError::io("pack", FILE))?;
        let _layer = try_blocking(move || store.inner.layers.register_new(tar, |ids| store.lease(ids))).await?;
        self.add_image(raw, Kept { obtained: Some(now()), ..Kept::default() }, Vec::new()).await
    }

    /// Whether this is such an image. Users neither see nor run one.
    pub fn is_archive(&self, id: &ImageId) -> bool {
        self.state().image(id).is_some_and(|image| image.file.comment == COMMENT)
    }

    /// Returns the layers that only shipped files and the builds of stacks have. A registry must send such a layer,
    /// because an operator's registry could claim it by its id.
    pub(super) fn private_layers(&self) -> BTreeSet<DiffId> {
        let state = self.state();
        let (mut private, mut pulled) = (BTreeSet::new(), BTreeSet::new());
        for image in state.images() {
            let layers = image.file.rootfs.diff_ids.iter().cloned();
            if state.names_of(&image.id).any(|name| name.digest.iter().any(|digest| digest != image.id.as_str())) {
                pulled.extend(layers);
            } else if state.names_of(&image.id).next().is_none()
                || state.names_of(&image.id).any(|name| name.domain == "skep.internal")
            {
                private.extend(layers);
            }
        }
        &private - &pulled
    }

    /// Reads the archive of such an image, up to `limit` bytes. Blocks.
    pub fn read_archive(&self, id: &str, limit: u64) -> Result<Vec<u8>> {
        let layers = self.image(id)?.file.rootfs.diff_ids.clone();
        let _lease = self.lease(&layers);
        let path = self.layer_dirs(&layers)?.first().map(|folder| folder.join(FILE));
        // Layers never change, so the file is still no link when it is opened.
        let path = path.filter(|path| fs::symlink_metadata(path).is_ok_and(|file| file.is_file()));
        let path = path.ok_or_else(|| ImageError::Invalid(format!("the image {id} holds no shipped files")))?;
        let mut archive = Vec::new();
        let read = fs::File::open(&path).and_then(|file| file.take(limit).read_to_end(&mut archive));
        read.map_err(ImageError::io("read", path))?;
        Ok(archive)
    }

    /// Gets an image from another host of the swarm. No registry knows an image by its id.
    #[boxed]
    pub async fn fetch_by_id(&self, id: &ImageId) -> Result<()> {
        let attempt = match self.inner.peers.get() {
            Some(peers) => peers.fetch(id).await,
            None => None,
        };
        match attempt.and_then(|attempt| attempt.failure) {
            Some(error) => Err(error),
            None => self.resolve(id.as_str()).map(drop),
        }
    }
}

/// The config names no architecture and no real time, so every manager makes the same.
fn config(diff_id: DiffId) -> Result<Vec<u8>> {
    let file = ImageFile {
        os: "linux".to_owned(),
        created: "1970-01-01T00:00:00Z".to_owned(),
        comment: COMMENT.to_owned(),
        rootfs: RootFs { kind: "layers".to_owned(), diff_ids: vec![diff_id] },
        ..ImageFile::default()
    };
    serde_json::to_vec(&file).map_err(|error| ImageError::Internal(error.to_string()))
}
