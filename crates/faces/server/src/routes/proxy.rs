//! `skep proxy …`. Docker has no such commands.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use skep_model::proxy::ProxyStatus;

use crate::error::Result;
use crate::state::ServerState;

pub(crate) fn routes() -> Router<ServerState> {
    Router::new().route("/skep/proxy", get(status)).route("/skep/proxy/update", post(update))
}

async fn status(State(state): State<ServerState>) -> Result<Json<ProxyStatus>> {
    Ok(Json(state.node().proxy_status()?))
}

async fn update(
    State(state): State<ServerState>,
    Json(changes): Json<BTreeMap<String, Option<String>>>,
) -> Result<Json<ProxyStatus>> {
    Ok(Json(state.node().proxy_update(changes).await?))
}
