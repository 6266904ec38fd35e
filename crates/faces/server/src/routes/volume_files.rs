//! The files of a volume. Docker has no such routes.

use std::path::PathBuf;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures_util::StreamExt;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use skep_engine::volume::{VolumeFile, VolumeFiles};
use skep_os::try_blocking;
use tokio_util::io::ReaderStream;

use super::image_transfer::body_stream;
use crate::error::Result;
use crate::extract::{Params, header};
use crate::state::ServerState;

pub(crate) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/skep/volumes/{name}/files", get(list))
        .route("/skep/volumes/{name}/file", get(download).put(upload))
}

fn path(query: &Params) -> PathBuf {
    PathBuf::from("/").join(query.text("path"))
}

async fn list(
    State(state): State<ServerState>,
    Path(name): Path<String>,
    query: Params,
) -> Result<Json<Vec<VolumeFile>>> {
    let files = VolumeFiles::open(state.volumes(), &name).await?;
    Ok(Json(try_blocking(move || files.list(&path(&query))).await?))
}

async fn download(State(state): State<ServerState>, Path(name): Path<String>, query: Params) -> Result<Response> {
    let (files, path) = (VolumeFiles::open(state.volumes(), &name).await?, path(&query));
    let name = percent_encode(path.file_name().unwrap_or_default().as_encoded_bytes(), NON_ALPHANUMERIC);
    let disposition = format!("attachment; filename*=UTF-8''{name}");
    let (file, files) = try_blocking(move || files.read(&path).map(|file| (file, files))).await?;
    // The stream keeps the volume mounted.
    let chunks = ReaderStream::with_capacity(tokio::fs::File::from(file), 64 << 10).inspect(move |_| _ = &files);
    Ok((
        [("content-type", "application/octet-stream"), ("content-disposition", &disposition)],
        Body::from_stream(chunks),
    )
        .into_response())
}

async fn upload(
    State(state): State<ServerState>,
    Path(name): Path<String>,
    query: Params,
    request: Request,
) -> Result<()> {
    let files = VolumeFiles::open(state.volumes(), &name).await?;
    // In HTTP/2 a cancelled upload can look like a finished one.
    let length = header(request.headers(), "content-length").parse().ok();
    let mut input = skep_image::BodyReader::new(body_stream(request.into_body()));
    Ok(try_blocking(move || files.write(&path(&query), &mut input, length)).await?)
}
