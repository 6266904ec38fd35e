//! `skep settings …` and `skep dashboard`.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};
use skep_model::settings;

use crate::error::{ApiError, Result};
use crate::extract::OwnJson;
use crate::state::ServerState;

pub(crate) fn routes() -> Router<ServerState> {
    Router::new().route("/skep/settings", get(list).post(update)).route("/skep/dashboard", get(dashboard))
}

async fn list(State(state): State<ServerState>) -> Result<Json<Value>> {
    let values = state.node().view()?.settings();
    let rows =
        settings::ALL.iter().map(|it| json!({ "Key": it.key, "Value": values.shown(it), "Description": it.help }));
    Ok(Json(rows.collect()))
}

/// Null restores a default.
async fn update(
    State(state): State<ServerState>,
    OwnJson(changes): OwnJson<BTreeMap<String, Option<String>>>,
) -> Result<()> {
    let view = state.node().view()?;
    let mut settings = view.settings();
    changes.iter().try_for_each(|(key, value)| settings.set(key, value.clone()))?;
    state.node().write_record(&view, "", Some(&settings)).await?;
    state.node().audit().note("settings.update", &Vec::from_iter(changes.into_keys()).join(" "));
    Ok(())
}

async fn dashboard(State(state): State<ServerState>) -> Result<Json<Value>> {
    let off = |reason| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("the dashboard is off: {reason}"));
    Ok(Json(json!({ "URL": state.node().dashboard_url().await.map_err(off)? })))
}
