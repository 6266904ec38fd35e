//! API routes that list secrets and configs, and give one a new value under the same name. Docker has no such routes,
//! because its secrets and configs cannot change.

use axum::Json;
use axum::extract::State;
use skep_access::{BlobKind, Intent};
use skep_api::stack::SetReply;
use skep_model::containers::secret::{MAX_CONFIG_BYTES, MAX_SECRET_BYTES, SecretBytes};
use skep_model::monitoring::overview::BlobRow;
use skep_monitor::blobs;

use crate::admission::Admission;
use crate::error::Result;
use crate::extract::{Path, RawBytes};
use crate::route::{Need, Route, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/secrets", Need::Read, secrets)
            .manual(doc("Lists the secrets by name, with their version and users.").returns::<Vec<BlobRow>>()),
        get("/skep/configs", Need::Read, configs)
            .manual(doc("Lists the configs by name, with their version and users.").returns::<Vec<BlobRow>>()),
        post("/skep/secrets/{name}/set", Need::Secret, set_secret).body(MAX_SECRET_BYTES).manual(
            doc("Gives a secret a new value, and replaces the tasks that use it.").takes_bytes().returns::<SetReply>(),
        ),
        post("/skep/configs/{name}/set", Need::Config, set_config).body(MAX_CONFIG_BYTES).manual(
            doc("Gives a config a new value, and replaces the tasks that use it.").takes_bytes().returns::<SetReply>(),
        ),
    ]
}

async fn secrets(State(state): State<ServerState>) -> Result<Json<Vec<BlobRow>>> {
    Ok(Json(blobs::secrets(&state.node().view()?)))
}

async fn configs(State(state): State<ServerState>) -> Result<Json<Vec<BlobRow>>> {
    Ok(Json(blobs::configs(&state.node().view()?)))
}

async fn set_secret(
    state: State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    body: RawBytes,
) -> Result<Json<SetReply>> {
    set(&state, &admission, BlobKind::Secret, &name, body).await
}

async fn set_config(
    state: State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    body: RawBytes,
) -> Result<Json<SetReply>> {
    set(&state, &admission, BlobKind::Config, &name, body).await
}

async fn set(
    state: &ServerState,
    admission: &Admission,
    kind: BlobKind,
    name: &str,
    value: RawBytes,
) -> Result<Json<SetReply>> {
    let view = state.node().view()?;
    let before = match kind {
        BlobKind::Secret => view.secret_versions(name).first().map(|secret| secret.id.to_string()),
        BlobKind::Config => view.config_versions(name).first().map(|config| config.id.to_string()),
    };
    let (data, author) = (SecretBytes(value.0.into()), admission.author().name().to_owned());
    let reply = admission.write(Intent::SetBlob { kind, name: name.to_owned(), data, author }).await?;
    let revisions = reply.revisions.into_iter().filter(|revision| revision.is_new);
    Ok(Json(SetReply {
        changed: before.as_ref() != Some(&reply.id) || !reply.services.is_empty(),
        id: reply.id,
        revisions: revisions.map(|revision| (revision.stack, revision.number)).collect(),
        services: reply.services,
        warnings: reply.warnings,
    }))
}
