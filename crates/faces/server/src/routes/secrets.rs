//! Docker's API routes for secrets and configs (`docker secret …`, `docker config …`).

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde_json::{Value, json};
use skep_access::{BlobKind, Intent};
use skep_api::Filters;
use skep_api::secret::{Blob, BlobSpec, Parts};
use skep_model::Labels;

use super::swarm::object_version;
use crate::admission::Admission;
use crate::error::Result;
use crate::extract::{GoJson, Params, Path};
use crate::route::{Need, Route, delete, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/secrets", Need::Read, list_secrets),
        post("/secrets/create", Need::Secret, |admission, GoJson(body)| create(BlobKind::Secret, admission, body)),
        get("/secrets/{id}", Need::Read, inspect_secret),
        delete("/secrets/{id}", Need::Secret, |admission, Path(id)| remove(BlobKind::Secret, admission, id)),
        post("/secrets/{id}/update", Need::Secret, |admission, Path(id), query, GoJson(body)| {
            update(BlobKind::Secret, admission, id, query, body)
        }),
        get("/configs", Need::Read, list_configs).redact(skep_api::redact::foreign_values),
        post("/configs/create", Need::Config, |admission, GoJson(body)| create(BlobKind::Config, admission, body)),
        get("/configs/{id}", Need::Read, inspect_config).redact(skep_api::redact::foreign_values),
        delete("/configs/{id}", Need::Config, |admission, Path(id)| remove(BlobKind::Config, admission, id)),
        post("/configs/{id}/update", Need::Config, |admission, Path(id), query, GoJson(body)| {
            update(BlobKind::Config, admission, id, query, body)
        }),
    ]
}

fn passes(filters: &Filters, id: &str, name: &str, labels: &Labels) -> bool {
    filters.prefix("id", id)
        && filters.prefix("name", name)
        && filters.exact("names", name)
        && filters.labels("label", labels)
}

fn filters(query: &Params) -> Result<Filters> {
    let filters = query.filters()?;
    filters.validate(&["id", "label", "name", "names"])?;
    Ok(filters)
}

async fn list_secrets(State(state): State<ServerState>, query: Params) -> Result<Json<Vec<Blob>>> {
    let secrets = state.node().secret_list()?;
    let filters = filters(&query)?;
    Ok(Json(secrets.iter().filter(|s| passes(&filters, s.id.as_str(), &s.name, &s.labels)).map(Into::into).collect()))
}

async fn list_configs(State(state): State<ServerState>, query: Params) -> Result<Json<Vec<Blob>>> {
    let configs = state.node().config_list()?;
    let filters = filters(&query)?;
    Ok(Json(configs.iter().filter(|c| passes(&filters, c.id.as_str(), &c.name, &c.labels)).map(Into::into).collect()))
}

async fn inspect_secret(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<Blob>> {
    Ok(Json((&state.node().secret_inspect(&id)?).into()))
}

async fn inspect_config(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<Blob>> {
    Ok(Json((&state.node().config_inspect(&id)?).into()))
}

async fn create(kind: BlobKind, admission: Admission, body: BlobSpec) -> Result<(StatusCode, Json<Value>)> {
    let Parts { name, labels, data, templating } = body.into_parts()?;
    let intent = Intent::CreateBlob { kind, name, labels, data: data.unwrap_or_default(), templating };
    Ok((StatusCode::CREATED, Json(json!({ "ID": admission.write(intent).await?.id }))))
}

async fn update(
    kind: BlobKind,
    admission: Admission,
    reference: String,
    query: Params,
    body: BlobSpec,
) -> Result<StatusCode> {
    let version = object_version(&query, kind.noun())?;
    let Parts { name, labels, data, .. } = body.into_parts()?;
    admission
        .write(Intent::UpdateBlob { kind, reference, version, name, labels, data: data.unwrap_or_default() })
        .await?;
    Ok(StatusCode::OK)
}

async fn remove(kind: BlobKind, admission: Admission, reference: String) -> Result<StatusCode> {
    admission.write(Intent::RemoveBlob { kind, reference }).await?;
    Ok(StatusCode::NO_CONTENT)
}
