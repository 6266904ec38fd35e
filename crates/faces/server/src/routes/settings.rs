//! API routes for the swarm's settings, which serve `skep settings …` and `skep dashboard`.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::Intent;
use skep_api::settings::{Changes, Dashboard, Setting};
use skep_model::admin::settings;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::OwnJson;
use crate::route::{FORM_BYTES, Need, Route, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/settings", Need::Admin, list)
            .unaudited()
            .manual(doc("Lists the swarm's settings.").returns::<Vec<Setting>>()),
        post("/skep/settings", Need::Admin, update)
            .unaudited()
            .body(FORM_BYTES)
            .manual(doc("Changes settings, by key. Null restores a default.").takes::<Changes>()),
        get("/skep/dashboard", Need::Read, dashboard)
            .manual(doc("Returns the dashboard's URL.").returns::<Dashboard>()),
    ]
}

async fn list(State(state): State<ServerState>) -> Result<Json<Vec<Setting>>> {
    let values = state.node().view()?.settings();
    let rows = settings::ALL.iter().map(|setting| Setting {
        key: setting.key.to_owned(),
        value: values.shown(setting).to_string(),
        default: setting.default.to_owned(),
        description: setting.help.to_owned(),
    });
    Ok(Json(rows.collect()))
}

/// Null restores a default.
async fn update(
    State(state): State<ServerState>,
    admission: Admission,
    OwnJson(changes): OwnJson<Changes>,
) -> Result<()> {
    if let Some(value) = changes.get(settings::NETWORK_ENCRYPTION.key) {
        let value = value.as_deref().filter(|value| !value.is_empty());
        super::doctor::check_encryption(&state, value.unwrap_or(settings::NETWORK_ENCRYPTION.default)).await?;
    }
    admission.write(Intent::UpdateSettings(changes)).await.map(drop)
}

async fn dashboard(State(state): State<ServerState>) -> Result<Json<Dashboard>> {
    let off = |reason| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("the dashboard is off: {reason}"));
    Ok(Json(Dashboard { url: state.node().dashboard_url().await.map_err(off)? }))
}
