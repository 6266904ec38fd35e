//! API routes for the built-in proxy, which serve `skep proxy …`. Docker has no such routes.

use axum::Json;
use axum::extract::State;
use skep_access::Intent;
use skep_api::settings::Changes;
use skep_model::resource::ONLY;
use skep_model::routing::proxy::{ProxySettings, ProxyStatus};
use skep_model::routing::take_over::{Import, Probe, ProbeAnswer};

use super::stacks::progress::lagging_hosts;
use crate::admission::Admission;
use crate::error::Result;
use crate::route::{Forward, Need, Route, doc, get, post};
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
        post("/skep/proxy/import", Need::Admin, import).manual(
            doc("Replaces the proxy's settings, and adds certificates that another proxy has got by ACME.")
                .takes::<Import>()
                .returns::<ProxyStatus>(),
        ),
        get("/skep/proxy/lagging", Need::Admin, lagging).manual(
            doc(
                "Waits up to 5 s until all proxies follow the swarm's state, and returns the ids of nodes that do not.",
            )
            .returns::<Vec<String>>(),
        ),
        get("/skep/proxy/obstacles", Need::Admin, obstacles)
            .forward(Forward::ToNamedNode)
            .manual(doc("Says which ports the host's proxy lacks, and who has them.").returns::<Vec<String>>()),
        post("/skep/proxy/probe", Need::Admin, probe).forward(Forward::ToNamedNode).manual(
            doc("Sends a HEAD request to a port of the host, and returns the status and the certificate.")
                .takes::<Probe>()
                .returns::<ProbeAnswer>(),
        ),
    ]
}

async fn status(State(state): State<ServerState>, admission: Admission) -> Result<Json<ProxyStatus>> {
    let mut status = state.node().proxy_status()?;
    if !admission.is_admin() {
        skep_access::redact::proxy_status(&mut status);
    }
    Ok(Json(status))
}

async fn update(
    State(state): State<ServerState>,
    admission: Admission,
    Json(changes): Json<Changes>,
) -> Result<Json<ProxyStatus>> {
    let reply = admission.write(Intent::UpdateProxySettings(changes)).await?;
    let status = state.node().proxy_status()?;
    Ok(Json(ProxyStatus { warnings: [reply.warnings, status.warnings].concat(), ..status }))
}

async fn import(
    State(state): State<ServerState>,
    admission: Admission,
    Json(import): Json<Import>,
) -> Result<Json<ProxyStatus>> {
    if import.dry_run {
        return Ok(Json(state.node().proxy_preview(import)?));
    }
    let reply = admission.write(Intent::ImportProxy(Box::new(import))).await?;
    Ok(Json(ProxyStatus { warnings: reply.warnings, ..state.node().proxy_status()? }))
}

async fn lagging(State(state): State<ServerState>) -> Result<Json<Vec<String>>> {
    // The leader is not told of an entry that changes nothing, so the view's own index might never be confirmed. The
    // hosts also confirm all later changes that the leader has seen.
    let index = state.node().view()?.get::<ProxySettings>(ONLY).map_or(0, |stored| stored.meta.version);
    Ok(Json(lagging_hosts(&state, index).await?.iter().map(ToString::to_string).collect()))
}

async fn obstacles(State(state): State<ServerState>) -> Json<Vec<String>> {
    Json(state.node().proxy_obstacles())
}

async fn probe(Json(probe): Json<Probe>) -> Json<ProbeAnswer> {
    Json(skep_proxy::probe::probe(&probe).await)
}
