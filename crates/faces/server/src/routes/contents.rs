//! API routes by which `skep deploy` uploads only the files that a node does not have yet.

use std::collections::BTreeMap;
use std::io::Read;

use axum::extract::Request;
use skep_builder::{Builder, Contents};
use skep_os::blocking;
use skep_translate::{Bundle, BundleFile, MAX_BUNDLE_BYTES};

use super::image_transfer::body_stream;
use crate::error::{ApiError, Result};
use crate::extract::Params;
use crate::route::{Forward, Need, Route, doc, get, post};
use crate::stack_images::ImageCaller;

const STORE: &str = "Name of a store of the caller. A build names it as `store`, with the digest of a `listing`.";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/contents", Need::AnyStack, list)
            .forward(Forward::ToNamedNode)
            .manual(doc("Returns the SHA-256 of each stored file, as 32 bytes.").query("store", STORE)),
        post("/skep/contents", Need::AnyStack, add).upload().forward(Forward::ToNamedNode).manual(
            doc("Stores files. The body is in gzip, and has each after its length in 8 bytes, big-endian.")
                .query("store", STORE),
        ),
    ]
}

async fn list(caller: ImageCaller, query: Params) -> Result<Vec<u8>> {
    Ok(blocking(move || caller.builder().contents(query.text("store"))?.digests()).await?)
}

async fn add(caller: ImageCaller, query: Params, request: Request) -> Result<()> {
    let mut upload = skep_image::BodyReader::new(body_stream(request.into_body()));
    Ok(blocking(move || caller.builder().contents(query.text("store"))?.add(&mut upload)).await?)
}

/// Puts a bundle's stored files into it. Blocks.
pub(super) fn complete(builder: &Builder, bundle: &mut Bundle) -> Result<()> {
    if bundle.stored_files.is_empty() {
        return Ok(());
    }
    let (contents, listing) = (builder.contents(&bundle.name)?, std::mem::take(&mut bundle.stored_files));
    let files: BTreeMap<String, BundleFile> = serde_json::from_slice(&read(&contents, &listing, MAX_BUNDLE_BYTES)?)
        .map_err(|_| ApiError::invalid("StoredFiles names no list of files"))?;
    contents.keep(&files.values().map(|file| file.digest.as_str()).chain([listing.as_str()]).collect())?;
    let mut room = MAX_BUNDLE_BYTES;
    for (path, file) in files {
        let bytes = read(&contents, &file.digest, room)?;
        room -= bytes.len();
        let BundleFile { text, base64, digest, .. } = BundleFile::of_bytes(&bytes);
        bundle.files.insert(path, BundleFile { text, base64, digest, ..file });
    }
    Ok(())
}

fn read(contents: &Contents, digest: &str, limit: usize) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = contents.file(digest)?.take(limit as u64 + 1).read_to_end(&mut bytes);
    if read.map_err(|error| ApiError::internal(format!("cannot read a stored file: {error}")))? > limit {
        return Err(ApiError::invalid(format!("the project's files have more than {} MiB", MAX_BUNDLE_BYTES >> 20)));
    }
    Ok(bytes)
}
