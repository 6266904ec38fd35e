//! Secrets and configs.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_api::Filters;
use skep_api::secret::{Blob, BlobSpec, Parts};
use skep_model::Labels;
use skep_model::error::RpcCode;

use super::swarm::object_version;
use crate::error::{ApiError, Result};
use crate::extract::{GoJson, Params, Path};
use crate::route::{Need, Route, delete, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/secrets", Need::Read, list_secrets),
        post("/secrets/create", Need::Secret, create_secret),
        get("/secrets/{id}", Need::Read, inspect_secret),
        delete("/secrets/{id}", Need::Secret, remove_secret),
        post("/secrets/{id}/update", Need::Secret, update_secret),
        get("/configs", Need::Read, list_configs),
        post("/configs/create", Need::Config, create_config),
        get("/configs/{id}", Need::Read, inspect_config),
        delete("/configs/{id}", Need::Config, remove_config),
        post("/configs/{id}/update", Need::Config, update_config),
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

fn created(id: &impl ToString) -> (StatusCode, Json<serde_json::Value>) {
    (StatusCode::CREATED, Json(serde_json::json!({ "ID": id.to_string() })))
}

async fn create_secret(
    State(state): State<ServerState>,
    GoJson(body): GoJson<BlobSpec>,
) -> Result<(StatusCode, Json<serde_json::Value>)> {
    let Parts { name, labels, data, templating } = body.into_parts()?;
    let Some(data) = data else {
        return Err(ApiError::invalid(
            RpcCode::InvalidArgument.text("secret data must be larger than 0 and less than 512000 bytes"),
        ));
    };
    Ok(created(&state.node().secret_create(name, labels, data, templating).await?))
}

async fn create_config(
    State(state): State<ServerState>,
    GoJson(body): GoJson<BlobSpec>,
) -> Result<(StatusCode, Json<serde_json::Value>)> {
    let Parts { name, labels, data, templating } = body.into_parts()?;
    let Some(data) = data else {
        return Err(ApiError::invalid(
            RpcCode::InvalidArgument.text("config data must be larger than 0 and less than 1024000 bytes"),
        ));
    };
    Ok(created(&state.node().config_create(name, labels, data, templating).await?))
}

async fn inspect_secret(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<Blob>> {
    Ok(Json((&state.node().secret_inspect(&id)?).into()))
}

async fn inspect_config(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<Blob>> {
    Ok(Json((&state.node().config_inspect(&id)?).into()))
}

async fn update_secret(
    State(state): State<ServerState>,
    Path(id): Path<String>,
    query: Params,
    GoJson(body): GoJson<BlobSpec>,
) -> Result<StatusCode> {
    let version = object_version(&query, "secret")?;
    let Parts { name, labels, data, .. } = body.into_parts()?;
    state.node().secret_update(&id, version, name, labels, data).await?;
    Ok(StatusCode::OK)
}

async fn update_config(
    State(state): State<ServerState>,
    Path(id): Path<String>,
    query: Params,
    GoJson(body): GoJson<BlobSpec>,
) -> Result<StatusCode> {
    let version = object_version(&query, "config")?;
    let Parts { name, labels, data, .. } = body.into_parts()?;
    state.node().config_update(&id, version, name, labels, data).await?;
    Ok(StatusCode::OK)
}

async fn remove_secret(State(state): State<ServerState>, Path(id): Path<String>) -> Result<StatusCode> {
    state.node().secret_remove(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove_config(State(state): State<ServerState>, Path(id): Path<String>) -> Result<StatusCode> {
    state.node().config_remove(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}
