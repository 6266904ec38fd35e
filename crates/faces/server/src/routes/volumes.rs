//! Docker's API routes for the volumes of this host (`docker volume …`).

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_api::ApiVersion;
use skep_api::volume::{CreateRequest, ListResponse, PruneReport, UsageData, Volume};
use skep_engine::volume::VolumeSpec;

use super::images::engine_filters;
use crate::convert;
use crate::error::{ApiError, Result};
use crate::extract::{GoJson, Params, Path};
use crate::patterns::Patterns;
use crate::route::{Forward, HOST_JSON_BYTES, Need, Route, delete, get, post, put};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/volumes", Need::Read, list).forward(Forward::ToNamedNode).redact(skep_api::redact::foreign_values),
        post("/volumes/create", Need::Admin, create).body(HOST_JSON_BYTES),
        post("/volumes/prune", Need::Admin, prune).forward(Forward::ToNamedNode),
        get("/volumes/{name}", Need::Read, inspect).redact(skep_api::redact::foreign_values),
        delete("/volumes/{name}", Need::Admin, remove),
        put("/volumes/{name}", Need::Admin, update),
    ]
}

async fn list(State(state): State<ServerState>, query: Params) -> Result<Json<ListResponse>> {
    let filters = query.filters()?;
    filters.validate(&["dangling", "name", "driver", "label"])?;
    let mut of_engine = engine_filters(&filters);
    of_engine.extend(filters.flag("dangling")?.map(|is_wanted| ("dangling".to_owned(), vec![is_wanted.to_string()])));
    of_engine.remove("name");
    let names = Patterns::of(&filters, "name")?;
    let warnings = Some(state.volumes().discover().await).filter(|warnings| !warnings.is_empty());
    let volumes = state.volumes().list(&of_engine)?;
    let volumes = volumes.iter().filter(|volume| names.admit(&volume.name)).map(convert::volume::volume).collect();
    Ok(Json(ListResponse { volumes, warnings }))
}

async fn create(
    State(state): State<ServerState>,
    GoJson(body): GoJson<CreateRequest>,
) -> Result<(StatusCode, Json<Volume>)> {
    body.check()?;
    let spec = VolumeSpec { name: body.name, driver: body.driver, options: body.driver_opts, labels: body.labels };
    let volume = state.volumes().create(spec).await?;
    Ok((StatusCode::CREATED, Json(convert::volume::volume(&volume))))
}

async fn inspect(State(state): State<ServerState>, Path(name): Path<String>) -> Result<Json<Volume>> {
    Ok(Json(convert::volume::volume(&state.volumes().look_up(&name).await?)))
}

async fn remove(State(state): State<ServerState>, Path(name): Path<String>, query: Params) -> Result<StatusCode> {
    state.volumes().remove(&name, query.flag("force")).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn update(State(state): State<ServerState>, Path(name): Path<String>) -> Result<StatusCode> {
    state.volumes().inspect(&name)?;
    Err(ApiError::unserved("updating a cluster (CSI) volume"))
}

async fn prune(
    State(state): State<ServerState>,
    axum::Extension(version): axum::Extension<ApiVersion>,
    query: Params,
) -> Result<Json<PruneReport>> {
    let filters = query.filters()?;
    filters.validate(&["all", "label", "label!"])?;
    let mut filters = engine_filters(&filters);
    // Before API 1.42 named volumes are pruned, too.
    if version < ApiVersion::new(1, 42) {
        filters.insert("all".into(), vec!["true".into()]);
    }
    let report = state.volumes().prune(&filters).await?;
    Ok(Json(PruneReport {
        volumes_deleted: Some(report.deleted).filter(|d| !d.is_empty()),
        space_reclaimed: report.reclaimed_bytes,
    }))
}

/// Every volume with its size, for `docker system df`.
pub(crate) async fn list_with_sizes(state: &ServerState) -> Result<Vec<Volume>> {
    let mut all = Vec::new();
    for volume in state.volumes().list(&skep_image::Filters::new())? {
        let mut shown = convert::volume::volume(&volume);
        let signed = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        let usage = state.volumes().usage(&volume.name).await;
        shown.usage_data = Some(match usage {
            Ok(usage) => UsageData { ref_count: signed(usage.references), size: signed(usage.size_bytes) },
            Err(_) => UsageData { ref_count: -1, size: -1 },
        });
        all.push(shown);
    }
    Ok(all)
}
