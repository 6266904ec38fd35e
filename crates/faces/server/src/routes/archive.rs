//! Docker's API routes for `docker cp`, `export` and `diff`, which access a container's files.

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use skep_api::container::{FileChange, FileStat};
use skep_engine::ExtractOptions;

use super::image_transfer::body_stream;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path};
use crate::route::{Forward, Need, Route, get, head, put};
use crate::state::ServerState;

/// Header with the [`FileStat`] of the copied file.
const STAT: HeaderName = HeaderName::from_static("x-docker-container-path-stat");

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/containers/{id}/archive", Need::Container, archive).forward(Forward::ToContainer),
        head("/containers/{id}/archive", Need::Container, stat).forward(Forward::ToContainer),
        put("/containers/{id}/archive", Need::Container, extract).forward(Forward::ToContainer).upload(),
        get("/containers/{id}/export", Need::Admin, export).forward(Forward::ToContainer),
        get("/containers/{id}/changes", Need::Admin, changes).forward(Forward::ToContainer),
    ]
}

fn path(query: &Params) -> Result<&str> {
    match query.text("path") {
        "" => Err(ApiError::invalid("bad parameter: 'path' cannot be empty")),
        path => Ok(path),
    }
}

fn stat_header(stat: skep_engine::FileStat) -> Result<(HeaderName, HeaderValue)> {
    let stat = FileStat {
        name: stat.name,
        size: stat.size,
        mode: skep_api::container::go_file_mode(stat.mode),
        mtime: stat.modified.into(),
        link_target: stat.link_target,
    };
    let json = serde_json::to_vec(&stat).map_err(|error| ApiError::internal(error.to_string()))?;
    let value = HeaderValue::from_str(&STANDARD.encode(json)).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok((STAT, value))
}

async fn stat(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<Response> {
    let stat = state.engine().file_stat(&id, path(&query)?).await?;
    Ok(([stat_header(stat)?], ()).into_response())
}

async fn archive(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<Response> {
    let (stat, stream) = state.engine().archive(&id, path(&query)?).await?;
    let kind = (header::CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
    Ok(([stat_header(stat)?, kind], Body::from_stream(stream)).into_response())
}

async fn extract(
    State(state): State<ServerState>,
    Path(id): Path<String>,
    query: Params,
    request: Request,
) -> Result<StatusCode> {
    let options = ExtractOptions {
        keeps_directories: query.flag("noOverwriteDirNonDir"),
        owned_by_user: query.flag("copyUIDGID"),
    };
    state.engine().extract(&id, path(&query)?, body_stream(request.into_body()), options).await?;
    Ok(StatusCode::OK)
}

async fn export(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Response> {
    let stream = state.engine().export(&id).await?;
    let kind = [(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"))];
    Ok((kind, Body::from_stream(stream)).into_response())
}

async fn changes(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<Option<Vec<FileChange>>>> {
    let changes = state.engine().changes(&id).await?.into_iter();
    let changes: Vec<FileChange> = changes
        .map(|change| FileChange { path: change.path.to_string_lossy().into_owned(), kind: change.kind as u8 })
        .collect();
    Ok(Json(Some(changes).filter(|changes| !changes.is_empty())))
}
