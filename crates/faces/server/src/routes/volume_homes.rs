//! API routes for volumes across the swarm: which node has a volume's data, which other copies exist, and moves between
//! nodes. Docker has no such routes.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::Intent;
use skep_api::volume_home::{CopyRequest, Effect, ForgetRequest, MoveRequest, SetAsideRequest};
use skep_model::monitoring::overview::{DrainPreview, VolumeRow};
use skep_monitor::volumes;
use skep_os::clock::now;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Path};
use crate::route::{FORM_BYTES, Need, Route, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/volumes", Need::Read, list)
            .manual(doc("Lists the volumes of services, with their homes.").returns::<Vec<VolumeRow>>()),
        get("/skep/volumes/{name}", Need::Read, inspect)
            .manual(doc("Describes a volume's home, copies, move, backups and standby.").returns::<VolumeRow>()),
        post("/skep/volumes/{name}/move", Need::VolumeHome, move_to).body(FORM_BYTES).manual(
            doc("Asks the leader to move a volume. The move has ended when the volume's `Moving` is null.")
                .takes::<MoveRequest>()
                .status(202)
                .returns::<Effect>(),
        ),
        post("/skep/volumes/{name}/cancel", Need::VolumeHome, cancel)
            .body(FORM_BYTES)
            .manual(doc("Ends a volume's requested move, and its backups and restores.").returns::<Effect>()),
        post("/skep/volumes/{name}/promote", Need::Admin, promote).body(FORM_BYTES).manual(
            doc("Makes the standby or a node's copy the data of a volume.").takes::<CopyRequest>().returns::<Effect>(),
        ),
        post("/skep/volumes/{name}/forget", Need::Admin, forget).body(FORM_BYTES).manual(
            doc("Gives a volume's data up, so that the next task starts empty.")
                .takes::<ForgetRequest>()
                .returns::<Effect>(),
        ),
        post("/skep/volumes/{name}/undo", Need::Admin, undo).body(FORM_BYTES).manual(
            doc("Brings back a volume's data that was set aside.").takes::<SetAsideRequest>().returns::<Effect>(),
        ),
        post("/skep/volumes/{name}/purge", Need::Admin, purge).body(FORM_BYTES).manual(
            doc("Deletes a volume's set-aside copies on all nodes.").takes::<SetAsideRequest>().returns::<Effect>(),
        ),
        post("/skep/volumes/{name}/discard", Need::Admin, discard).body(FORM_BYTES).manual(
            doc("Deletes copies of a volume that a node has set aside.").takes::<CopyRequest>().returns::<Effect>(),
        ),
        get("/skep/drain-preview/{node}", Need::Read, drain_preview)
            .manual(doc("Says which volumes a drain of a node would move.").returns::<DrainPreview>()),
    ]
}

fn rows(state: &ServerState) -> Result<Vec<VolumeRow>> {
    let mut rows = volumes::rows(&state.node().view_with_homes()?, now());
    if state.node().managers().leader.is_none() {
        rows.iter_mut().for_each(skep_monitor::leaderless::doubt_volume);
    }
    Ok(rows)
}

async fn list(State(state): State<ServerState>) -> Result<Json<Vec<VolumeRow>>> {
    rows(&state).map(Json)
}

async fn inspect(State(state): State<ServerState>, Path(name): Path<String>) -> Result<Json<VolumeRow>> {
    let row = rows(&state)?.into_iter().find(|row| row.name == name);
    row.map(Json).ok_or_else(|| ApiError::not_found(format!("volume {name} not found")))
}

async fn drain_preview(State(state): State<ServerState>, Path(node): Path<String>) -> Result<Json<DrainPreview>> {
    Ok(Json(volumes::drain_preview(&state.node().view()?, &state.node().node_inspect(&node)?)))
}

async fn move_to(
    admission: Admission,
    Path(name): Path<String>,
    OwnJson(MoveRequest { node }): OwnJson<MoveRequest>,
) -> Result<(StatusCode, Json<Effect>)> {
    Ok((StatusCode::ACCEPTED, submit(&admission, Intent::MoveVolume { name, node }, false).await?))
}

async fn cancel(admission: Admission, Path(name): Path<String>) -> Result<Json<Effect>> {
    submit(&admission, Intent::CancelVolumeWork { name }, false).await
}

async fn promote(
    admission: Admission,
    Path(name): Path<String>,
    OwnJson(CopyRequest { node, copy, dry_run }): OwnJson<CopyRequest>,
) -> Result<Json<Effect>> {
    let copy = Some(copy).filter(|key| !key.is_empty());
    submit(&admission, Intent::PromoteVolume { name, node, copy }, dry_run).await
}

async fn forget(
    admission: Admission,
    Path(name): Path<String>,
    OwnJson(ForgetRequest { dry_run }): OwnJson<ForgetRequest>,
) -> Result<Json<Effect>> {
    submit(&admission, Intent::ForgetVolume { name }, dry_run).await
}

async fn undo(
    admission: Admission,
    Path(name): Path<String>,
    OwnJson(SetAsideRequest { copy, dry_run }): OwnJson<SetAsideRequest>,
) -> Result<Json<Effect>> {
    submit(&admission, Intent::UndoVolume { name, copy }, dry_run).await
}

async fn purge(
    admission: Admission,
    Path(name): Path<String>,
    OwnJson(SetAsideRequest { copy, dry_run }): OwnJson<SetAsideRequest>,
) -> Result<Json<Effect>> {
    submit(&admission, Intent::PurgeVolume { name, copy }, dry_run).await
}

async fn discard(
    admission: Admission,
    Path(name): Path<String>,
    OwnJson(CopyRequest { node, copy, dry_run }): OwnJson<CopyRequest>,
) -> Result<Json<Effect>> {
    let copy = Some(copy).filter(|key| !key.is_empty());
    submit(&admission, Intent::DiscardCopies { name, node, copy }, dry_run).await
}

async fn submit(admission: &Admission, intent: Intent, is_dry_run: bool) -> Result<Json<Effect>> {
    let reply = admission.write_or_try(intent, is_dry_run).await?;
    Ok(Json(Effect { node_id: reply.id, consequences: reply.warnings }))
}
