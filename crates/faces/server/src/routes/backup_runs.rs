//! API routes that start backups and restores of volumes, and follow their progress. Docker has no such routes.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::{Intent, Selection, VolumeRestoreRequest};
use skep_api::backup::{BackupRequest, RestoreRequest, RunStarted};
use skep_model::data::backup::TargetSlot;
use skep_model::monitoring::overview::RunRow;
use skep_monitor::runs;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Path};
use crate::route::{FORM_BYTES, Need, Route, doc, get, post};
use crate::state::ServerState;

/// Size limit of a body with the most and longest names of volumes.
const NAMES_BYTES: usize = 32 << 10;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/backup-runs", Need::Read, list).manual(
            doc("Lists the backups, restores and upkeep that wait, run or have just ended.").returns::<Vec<RunRow>>(),
        ),
        get("/skep/backup-runs/{id}", Need::Read, inspect)
            .manual(doc("Describes a run, with each volume's progress or result.").returns::<RunRow>()),
        post("/skep/backup-runs", Need::AnyStack, back_up).names_objects_in_body().body(NAMES_BYTES).manual(
            doc("Starts a backup of volumes at one moment. It has ended when its run has `EndedAt`.")
                .takes::<BackupRequest>()
                .status(202)
                .returns::<RunStarted>(),
        ),
        post("/skep/backup-runs/restore", Need::Admin, restore).body(FORM_BYTES).manual(
            doc("Starts a restore of a volume, a stack or all volumes.")
                .takes::<RestoreRequest>()
                .status(202)
                .returns::<RunStarted>(),
        ),
    ]
}

async fn list(State(state): State<ServerState>) -> Result<Json<Vec<RunRow>>> {
    Ok(Json(runs::rows(&state.node().view_with_homes()?)))
}

async fn inspect(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<RunRow>> {
    let row = runs::row(&state.node().view_with_homes()?, &id);
    row.map(Json).ok_or_else(|| ApiError::not_found(format!("run {id:.100} not found: it may have ended long ago")))
}

async fn back_up(
    admission: Admission,
    OwnJson(body): OwnJson<BackupRequest>,
) -> Result<(StatusCode, Json<RunStarted>)> {
    let intent = if body.accept_smaller { Intent::BackUpSmaller } else { Intent::BackUp };
    start(&admission, intent(Selection::new(body.volumes, body.stack, body.all)?), false).await
}

async fn restore(
    admission: Admission,
    OwnJson(body): OwnJson<RestoreRequest>,
) -> Result<(StatusCode, Json<RunStarted>)> {
    let RestoreRequest { volume, stack, all, snapshot, new_name, node, dry_run, plan, second, from_swarm, path, load } =
        body;
    let volumes = Vec::from_iter(Some(volume).filter(|name| !name.is_empty()));
    let requested = VolumeRestoreRequest {
        selection: Selection::new(volumes, stack, all)?,
        snapshot,
        new_name,
        node,
        plan,
        slot: TargetSlot::second_if(second),
        swarm: from_swarm,
        path,
        load,
    };
    start(&admission, Intent::Restore(Box::new(requested)), dry_run).await
}

async fn start(admission: &Admission, intent: Intent, is_dry_run: bool) -> Result<(StatusCode, Json<RunStarted>)> {
    let reply = admission.write_or_try(intent, is_dry_run).await?;
    let run_id = if is_dry_run { String::new() } else { reply.id };
    Ok((
        StatusCode::ACCEPTED,
        Json(RunStarted { run_id, second_run_id: reply.second_run, consequences: reply.warnings, plan: reply.plan }),
    ))
}
