//! API routes that list and read the files in a backup snapshot. Docker has no such routes.

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use skep_access::{snapshot_path, snapshot_to_read};
use skep_model::monitoring::overview::SnapshotFile;
use skep_node::SnapshotPath;

use super::backup_target::{SECOND, slot};
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path};
use crate::route::manual::Manual;
use crate::route::{Need, Route, doc, get};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    let with_place = |manual: Manual| {
        manual
            .query("snapshot", "The beginning of a snapshot's id. The default is the newest.")
            .query("path", "Path below the volume's root.")
            .query("second", SECOND)
    };
    vec![
        get("/skep/snapshots/{name}/files", Need::Admin, list)
            .manual(with_place(doc("Lists a folder in a snapshot of a volume.")).returns::<Vec<SnapshotFile>>()),
        get("/skep/snapshots/{name}/file", Need::Admin, download).manual(
            with_place(doc("Returns a file in a snapshot of a volume.")).returns_bytes("application/octet-stream"),
        ),
    ]
}

async fn place(state: &ServerState, volume: String, query: &Params) -> Result<SnapshotPath> {
    let (slot, path) = (slot(query), snapshot_path(query.text("path")).map_err(ApiError::invalid)?);
    let listings = state.node().backup_catalog(slot, vec![volume.clone()]).await?;
    let snapshot =
        snapshot_to_read(&state.node().view()?, &listings, &volume, query.text("snapshot"), skep_os::clock::now());
    let snapshot = snapshot.map_err(|reason| ApiError::invalid(format!("cannot read {volume:.255}: {reason}")))?;
    Ok(SnapshotPath { slot, volume, snapshot, path })
}

async fn list(
    State(state): State<ServerState>,
    Path(volume): Path<String>,
    query: Params,
) -> Result<Json<Vec<SnapshotFile>>> {
    Ok(Json(state.node().backup_files(&place(&state, volume, &query).await?).await?))
}

async fn download(State(state): State<ServerState>, Path(volume): Path<String>, query: Params) -> Result<Response> {
    let at = place(&state, volume, &query).await?;
    // A folder would be fetched whole before it is refused.
    if !matches!(&state.node().backup_files(&at).await?[..], [only] if only.path == at.path) {
        return Err(ApiError::invalid(format!("/{} is a folder: name a file in it", at.path)));
    }
    Ok(super::volume_files::attachment(at.path.as_ref(), state.node().backup_file(&at).await?, None))
}
