//! Backup and restore of a swarm's whole state, for `skep backup state`. Docker has no such command, so the
//! paths begin with `/skep`.

use std::convert::Infallible;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use skep_access::Intent;
use skep_api::backup::{RecoveryPlan, RestoreSwarmRequest};
use skep_api::go_json;
use skep_api::volume_home::Effect;
use skep_model::monitoring::overview::RecoveryRow;
use skep_node::{BackupKey, RestoreRequest, StateInTarget};

use super::backup_target::{TARGET_BYTES, address};
use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, read_body};
use crate::route::{FORM_BYTES, Need, Route, doc, get, post};
use crate::state::ServerState;

/// Key that encrypts the backup, as base64url of JSON. Like the credentials in `X-Registry-Auth` it must not be in the
/// request line.
const KEY_HEADER: &str = "x-skep-key";
const KEY_MEANING: &str =
    "Key of the backup, as base64url of a JSON object with `Passphrase`, `UnlockKey` or `RecoveryKey`.";
const DRY_RUN: &str = "With `1`, checks the request and describes its effect, but changes nothing.";
/// Size limit of a backup. A larger snapshot would not reach another manager, either.
const MAX_BACKUP_BYTES: usize = 1 << 30;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/backup", Need::Admin, backup).manual(
            doc("Returns a backup of the swarm's state.")
                .header("X-Skep-Key", KEY_MEANING)
                .returns_bytes("application/octet-stream"),
        ),
        post("/skep/restore", Need::Admin, restore).body(MAX_BACKUP_BYTES).manual(
            doc("Makes this host the only manager of the swarm in a backup, and returns its node id.")
                .header("X-Skep-Key", KEY_MEANING)
                .query("listenAddr", "The same as in `docker swarm init`.")
                .query("advertiseAddr", "The same as in `docker swarm init`.")
                .query("dataPathAddr", "The same as in `docker swarm init`.")
                .query("force", "With `1`, replaces a swarm whose only manager is this host.")
                .query("production", "With `1`, the original swarm is off. Otherwise the restored one is a rehearsal.")
                .takes_bytes()
                .returns::<String>(),
        ),
        post("/skep/restore/from-target", Need::Admin, restore_from_target).body(TARGET_BYTES).manual(
            doc("Makes this host the only manager of the swarm whose state is in a backup target.")
                .takes::<RestoreSwarmRequest>()
                .returns::<String>(),
        ),
        post("/skep/recovery", Need::Admin, recover).body(TARGET_BYTES).manual(
            doc("Brings a lost swarm back on this host, with its images and data. A second request resumes the first.")
                .query("dryRun", DRY_RUN)
                .takes::<RestoreSwarmRequest>()
                .returns::<RecoveryPlan>(),
        ),
        get("/skep/recovery", Need::Read, progress)
            .manual(doc("Describes how far a restored swarm has come back.").returns::<RecoveryRow>()),
        post("/skep/recovery/end-rehearsal", Need::Admin, end_rehearsal)
            .body(FORM_BYTES)
            .manual(doc("Tells a restored swarm that it is production.").query("dryRun", DRY_RUN).returns::<Effect>()),
    ]
}

fn key_of(headers: &HeaderMap) -> Result<BackupKey> {
    let Some(value) = headers.get(KEY_HEADER) else { return Ok(BackupKey::default()) };
    let json = URL_SAFE.decode(value).map_err(|_| ApiError::invalid("X-Skep-Key is not base64url"))?;
    go_json::decode(&json)
        .map_err(|_| ApiError::invalid("X-Skep-Key must have the form {\"Passphrase\": …} or {\"UnlockKey\": …}"))
}

async fn backup(State(state): State<ServerState>, headers: HeaderMap) -> Result<Response> {
    let parts = state.node().swarm_backup(key_of(&headers)?).await?;
    let body = Body::from_stream(futures_util::stream::iter(parts.map(Ok::<_, Infallible>)));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// Returns the node's id as a bare JSON string, as init does.
async fn restore(State(state): State<ServerState>, query: Params, request: Request) -> Result<Json<String>> {
    let (parts, body) = request.into_parts();
    let wanted = RestoreRequest {
        listen_addr: query.text("listenAddr").to_owned(),
        advertise_addr: query.text("advertiseAddr").to_owned(),
        data_path_addr: query.text("dataPathAddr").to_owned(),
        force: query.flag("force"),
        key: key_of(&parts.headers)?,
        is_production: query.flag("production"),
        takes_old_keys: false,
        is_dry_run: false,
    };
    let file = read_body(body).await?;
    Ok(Json(state.node().swarm_restore(wanted, file.into()).await?.to_string()))
}

async fn restore_from_target(
    State(state): State<ServerState>,
    OwnJson(body): OwnJson<RestoreSwarmRequest>,
) -> Result<Json<String>> {
    let (wanted, from) = from_target(body, false)?;
    Ok(Json(state.node().restore_from_target(wanted, from).await?.0.to_string()))
}

fn from_target(body: RestoreSwarmRequest, with_data: bool) -> Result<(RestoreRequest, StateInTarget)> {
    let RestoreSwarmRequest { listen_addr, advertise_addr, data_path_addr, force, .. } = body;
    let target = address(body.url, body.access).resolve(None)?;
    Ok((
        RestoreRequest {
            listen_addr,
            advertise_addr,
            data_path_addr,
            force,
            key: BackupKey::default(),
            is_production: body.production,
            takes_old_keys: body.old_keys,
            is_dry_run: false,
        },
        StateInTarget {
            target,
            key: body.recovery_key.parse()?,
            snapshot: body.snapshot,
            swarm: body.from_swarm,
            with_data,
        },
    ))
}

async fn recover(
    State(state): State<ServerState>,
    admission: Admission,
    query: Params,
    OwnJson(body): OwnJson<RestoreSwarmRequest>,
) -> Result<Json<RecoveryPlan>> {
    let (mut wanted, from) = from_target(body, true)?;
    wanted.is_dry_run = query.flag("dryRun");
    if !wanted.force && !wanted.is_dry_run && state.node().view().is_ok_and(|view| view.recovery().is_some()) {
        let intent = Intent::ResumeRecovery {
            target: Box::new(from.target),
            snapshot: from.snapshot,
            is_production: wanted.is_production,
        };
        return Ok(Json(RecoveryPlan { plan: admission.write(intent).await?.warnings }));
    }
    Ok(Json(RecoveryPlan { plan: state.node().restore_from_target(wanted, from).await?.1 }))
}

async fn progress(State(state): State<ServerState>) -> Result<Json<RecoveryRow>> {
    let row = skep_monitor::recovery::row(&state.node().view()?, skep_os::clock::now());
    row.map(Json).ok_or_else(|| ApiError::not_found("this swarm was not restored from a backup"))
}

async fn end_rehearsal(admission: Admission, query: Params) -> Result<Json<Effect>> {
    let reply = admission.write_or_try(Intent::EndRehearsal, query.flag("dryRun")).await?;
    Ok(Json(Effect { consequences: reply.warnings, ..Effect::default() }))
}
