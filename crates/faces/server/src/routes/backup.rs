//! Backup and restore of a swarm's whole state, for `skep swarm backup` and `restore`. Docker has no such command, so
//! the paths begin with `/skep`.

use std::convert::Infallible;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use skep_api::backup::RestoreSwarmRequest;
use skep_api::go_json;
use skep_node::{BackupKey, RestoreRequest};

use super::backup_target::{TARGET_BYTES, address};
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, read_body};
use crate::route::{Need, Route, doc, get, post};
use crate::state::ServerState;

/// Key that encrypts the backup, as base64url of JSON. Like the credentials in `X-Registry-Auth` it must not be in the
/// request line.
const KEY_HEADER: &str = "x-skep-key";
const KEY_MEANING: &str = r#"Key of the backup, as base64url of `{"Passphrase": …}` or `{"UnlockKey": …}`."#;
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
                .takes_bytes()
                .returns::<String>(),
        ),
        post("/skep/restore/from-target", Need::Admin, restore_from_target).body(TARGET_BYTES).manual(
            doc("Makes this host the only manager of the swarm whose state is in a backup target.")
                .takes::<RestoreSwarmRequest>()
                .returns::<String>(),
        ),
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
    };
    let file = read_body(body).await?;
    Ok(Json(state.node().swarm_restore(wanted, file.into()).await?.to_string()))
}

async fn restore_from_target(
    State(state): State<ServerState>,
    OwnJson(body): OwnJson<RestoreSwarmRequest>,
) -> Result<Json<String>> {
    let RestoreSwarmRequest { url, access, recovery_key, snapshot, listen_addr, advertise_addr, data_path_addr, force } =
        body;
    let target = address(url, access).resolve(None)?;
    let snapshot = Some(snapshot).filter(|id| !id.is_empty());
    let (file, key) = state.node().fetch_swarm_state(target, recovery_key.parse()?, snapshot).await?;
    let wanted = RestoreRequest { listen_addr, advertise_addr, data_path_addr, force, key };
    Ok(Json(state.node().swarm_restore(wanted, file).await?.to_string()))
}
