//! `skep proxy …`. Docker has no such commands.

use axum::Json;
use axum::extract::State;
use skep_api::settings::Changes;
use skep_model::proxy::ProxyStatus;

use crate::error::Result;
use crate::route::{Need, Route, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/proxy", Need::Read, status).redact(skep_api::redact::proxy_status).manual(
            doc("Returns the proxy's routes and certificates, and to admins its settings.").returns::<ProxyStatus>(),
        ),
        post("/skep/proxy/update", Need::Admin, update).manual(
            doc("Changes settings of the proxy, by key. Null restores a default.")
                .takes::<Changes>()
                .returns::<ProxyStatus>(),
        ),
    ]
}

async fn status(State(state): State<ServerState>) -> Result<Json<ProxyStatus>> {
    Ok(Json(state.node().proxy_status()?))
}

async fn update(State(state): State<ServerState>, Json(changes): Json<Changes>) -> Result<Json<ProxyStatus>> {
    Ok(Json(state.node().proxy_update(changes).await?))
}
