//! `skep proxy …`. Docker has no such commands.

use axum::Json;
use axum::extract::State;
use skep_access::Intent;
use skep_api::settings::Changes;
use skep_model::proxy::ProxyStatus;

use crate::door::Door;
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

async fn status(State(state): State<ServerState>, door: Door) -> Result<Json<ProxyStatus>> {
    let mut status = state.node().proxy_status()?;
    if !door.is_admin() {
        skep_access::redact::proxy_status(&mut status);
    }
    Ok(Json(status))
}

async fn update(
    State(state): State<ServerState>,
    door: Door,
    Json(changes): Json<Changes>,
) -> Result<Json<ProxyStatus>> {
    let reply = door.write(Intent::UpdateProxySettings(changes)).await?;
    let status = state.node().proxy_status()?;
    Ok(Json(ProxyStatus { warnings: [reply.warnings, status.warnings].concat(), ..status }))
}
