//! Images as objects: list, inspect, history, tag, remove, prune; and inspection at a registry.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use skep_api::image::{PruneReport, Summary};
use skep_api::{ApiVersion, ConvertError, Filters};
use skep_engine::container::ListOptions;
use skep_image::{ContainerUse, Filters as ImageFilters, ImageId, RemoveOptions};

use crate::convert;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path, registry_auth};
use crate::route::{Forward, Need, Route, delete, get, post};
use crate::stack_images::ImageCaller;
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/images/json", Need::Read, list).forward(Forward::ToNamedNode),
        post("/images/prune", Need::Admin, prune).forward(Forward::ToNamedNode),
        get("/images/{*name}/json", Need::Read, inspect).shape(skep_api::shape::image),
        get("/images/{*name}/history", Need::Read, history),
        get("/images/{*name}/attestations", Need::Admin, attestations),
        post("/images/{*name}/tag", Need::AnyStack, tag),
        delete("/images/{*name}", Need::AnyStack, remove),
        get("/distribution/{*name}/json", Need::AnyStack, distribution).unaudited(),
    ]
}

/// Converts the filters to the engine's type.
pub(crate) fn engine_filters(filters: &Filters) -> ImageFilters {
    filters.entries().map(|(key, values)| (key.to_owned(), values.map(str::to_owned).collect())).collect()
}

async fn list(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    query: Params,
) -> Result<Json<Vec<Summary>>> {
    let filters = query.filters()?;
    filters.validate(&["dangling", "label", "label!", "before", "since", "reference", "until"])?;
    filters.flag("dangling")?;
    let mut filters = engine_filters(&filters);
    // Before API 1.25 a separate parameter filters by reference.
    if !query.text("filter").is_empty() {
        filters.entry("reference".into()).or_default().push(query.text("filter").to_owned());
    }
    let mut images = state.images().list(&filters, query.flag("all"))?;
    images.retain(|image| !state.images().is_archive(&image.id));
    Ok(Json(if version.minor >= 51 || query.flag("shared-size") {
        with_usage(&state, &images, version)
    } else {
        images.iter().map(|image| convert::image::summary(image, -1, version)).collect()
    }))
}

pub(crate) fn summaries(state: &ServerState, version: ApiVersion) -> Result<Vec<Summary>> {
    Ok(with_usage(state, &state.images().list(&ImageFilters::new(), false)?, version))
}

fn with_usage(state: &ServerState, images: &[skep_image::ImageSummary], version: ApiVersion) -> Vec<Summary> {
    let shared = state.images().shared_bytes();
    let containers = state.engine().list(ListOptions { all: true });
    images
        .iter()
        .map(|image| {
            let users = containers.iter().filter(|c| c.image_id == image.id.as_str()).count();
            let shared_size = shared.get(&image.id).map_or(0, |bytes| bytes.cast_signed());
            Summary { shared_size, ..convert::image::summary(image, i64::try_from(users).unwrap_or(i64::MAX), version) }
        })
        .collect()
}

/// Checks the parameters `platform`. A name stands for the image of one platform here, so it must be each of them.
pub(super) fn check_platform(state: &ServerState, name: &str, query: &Params) -> Result<()> {
    for asked in platforms(query)? {
        let asked = format!("{}/{}/{}", asked.os, asked.architecture, asked.variant);
        let image = state.images().image_config(name)?;
        skep_image::check_platform(name, &image, asked.trim_end_matches('/'))?;
    }
    Ok(())
}

/// Parses the `platform` parameters, which are JSON.
pub(super) fn platforms(query: &Params) -> Result<Vec<skep_image::Platform>> {
    let parse = |text: &String| {
        serde_json::from_str(text).map_err(|error| ApiError::invalid(format!("failed to parse platform: {error}")))
    };
    query.all("platform").iter().filter(|text| !text.is_empty()).map(parse).collect()
}

async fn inspect(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    Path(name): Path<String>,
    query: Params,
) -> Result<Response> {
    check_platform(&state, &name, &query)?;
    Ok(Json(convert::image::inspect(&state.images().inspect(&name)?, version)).into_response())
}

async fn history(State(state): State<ServerState>, Path(name): Path<String>, query: Params) -> Result<Response> {
    check_platform(&state, &name, &query)?;
    let items = state.images().history(&name)?;
    Ok(Json(items.iter().map(convert::image::history).collect::<Vec<_>>()).into_response())
}

/// Only an image's own manifest is stored, without the attestations beside it.
async fn attestations(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    Path(name): Path<String>,
    query: Params,
) -> Result<Json<[(); 0]>> {
    if version.minor < 55 {
        return Err(ApiError::not_found("page not found"));
    }
    check_platform(&state, &name, &query)?;
    state.images().resolve(&name)?;
    Ok(Json([]))
}

async fn tag(
    State(state): State<ServerState>,
    caller: ImageCaller,
    Path(name): Path<String>,
    query: Params,
) -> Result<StatusCode> {
    let target = match (query.text("repo"), query.text("tag")) {
        ("", _) => return Err(ApiError::invalid("invalid reference format")),
        (repo, "") => repo.to_owned(),
        (repo, tag) => format!("{repo}:{tag}"),
    };
    caller.may_read(&name)?;
    caller.may_name(&target)?;
    state.images().tag(&name, &target).await?;
    Ok(StatusCode::CREATED)
}

/// Returns the containers that use an image, for the rules of removal.
fn containers_using(state: &ServerState) -> impl Fn(&ImageId) -> Vec<ContainerUse> + Send + use<> {
    let engine = state.engine().clone();
    move |image| engine.containers_of_image(image.as_str())
}

async fn remove(
    State(state): State<ServerState>,
    caller: ImageCaller,
    Path(name): Path<String>,
    query: Params,
) -> Result<Response> {
    caller.may_name(&name)?;
    let options = RemoveOptions { force: query.flag("force"), no_prune: query.flag("noprune") };
    let items = state.images().remove(&name, options, containers_using(&state)).await?;
    Ok(Json(items.iter().map(convert::image::removed).collect::<Vec<_>>()).into_response())
}

async fn prune(State(state): State<ServerState>, query: Params) -> Result<Json<PruneReport>> {
    let filters = query.filters()?;
    filters.validate(&["dangling", "label", "label!", "until"])?;
    filters.flag("dangling")?;
    let kept = state.node().images_of_services().await?;
    let report = state.images().prune(&engine_filters(&filters), &kept, containers_using(&state)).await?;
    let items: Vec<_> = report.items.iter().map(convert::image::removed).collect();
    Ok(Json(PruneReport {
        images_deleted: Some(items).filter(|i| !i.is_empty()),
        space_reclaimed: report.reclaimed_bytes,
    }))
}

async fn distribution(
    State(state): State<ServerState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response> {
    let reference: skep_model::reference::Reference =
        name.parse().map_err(|e: skep_model::reference::InvalidReference| ConvertError::Invalid(e.to_string()))?;
    let found = state.node().resolve_image(&reference, registry_auth(&headers)).await?;
    Ok(Json(convert::image::distribution(&found)).into_response())
}
