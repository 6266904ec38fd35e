//! API routes that list, read and write the files of a volume. Docker has no such routes.

use std::path::PathBuf;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use skep_api::volume::VolumeFile;
use skep_engine::volume::VolumeFiles;
use skep_model::data::seed::{MAX_SURVEY_BYTES, Survey, SurveyQuery};
use skep_os::try_blocking;
use tokio_util::io::ReaderStream;

use super::image_transfer::body_stream;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, Path, header};
use crate::route::{Forward, Need, Route, doc, get, post, put};
use crate::state::ServerState;

const PATH_MEANING: &str = "Path below the volume's root.";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/volumes/{name}/files", Need::Volume, list)
            .forward(Forward::ToNamedNode)
            .manual(doc("Lists a directory of a volume.").query("path", PATH_MEANING).returns::<Vec<VolumeFile>>()),
        get("/skep/volumes/{name}/file", Need::Volume, download).forward(Forward::ToNamedNode).manual(
            doc("Reads a file of a volume.").query("path", PATH_MEANING).returns_bytes("application/octet-stream"),
        ),
        put("/skep/volumes/{name}/file", Need::Volume, upload)
            .forward(Forward::ToNamedNode)
            .upload()
            .manual(doc("Creates or replaces a file of a volume.").query("path", PATH_MEANING).takes_bytes()),
        post("/skep/volumes/{name}/survey", Need::Admin, survey)
            .forward(Forward::ToNamedNode)
            .unaudited()
            .body(MAX_SURVEY_BYTES)
            .manual(
                doc("Compares a volume with the files that deploys have shipped into it.")
                    .takes::<SurveyQuery>()
                    .returns::<Survey>(),
            ),
    ]
}

async fn survey(
    State(state): State<ServerState>,
    Path(name): Path<String>,
    OwnJson(query): OwnJson<SurveyQuery>,
) -> Result<Json<Survey>> {
    // A manager takes 404 for a release without this route.
    let files =
        VolumeFiles::open(state.volumes(), &name).await.map_err(|error| ApiError::invalid(error.to_string()))?;
    Ok(Json(try_blocking(move || files.survey(&query)).await?))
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
    let listed = try_blocking(move || files.list(&path(&query))).await?;
    let entries = listed.into_iter().map(|file| VolumeFile {
        name: file.name,
        r#type: file.r#type.to_owned(),
        size: file.size,
        modified_at: file.modified_at,
    });
    Ok(Json(entries.collect()))
}

async fn download(State(state): State<ServerState>, Path(name): Path<String>, query: Params) -> Result<Response> {
    let (files, path) = (VolumeFiles::open(state.volumes(), &name).await?, path(&query));
    let (file, files, path) = try_blocking(move || files.read(&path).map(|file| (file, files, path))).await?;
    Ok(attachment(&path, file, Some(files)))
}

/// Sends a file for download. The stream keeps its `volume` mounted.
pub(super) fn attachment(path: &std::path::Path, file: std::fs::File, volume: Option<VolumeFiles>) -> Response {
    let name = percent_encode(path.file_name().unwrap_or_default().as_encoded_bytes(), NON_ALPHANUMERIC);
    let disposition = format!("attachment; filename*=UTF-8''{name}");
    let chunks = ReaderStream::with_capacity(tokio::fs::File::from(file), 64 << 10).inspect(move |_| _ = &volume);
    let headers = [("content-type", "application/octet-stream"), ("content-disposition", &disposition)];
    (headers, Body::from_stream(chunks)).into_response()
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
