//! Docker's API routes that list, inspect, tag, remove and prune images, show an image's history, and inspect an image
//! in a registry.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use skep_api::image::{PruneReport, Summary};
use skep_api::{ApiVersion, ConvertError, Filters};
use skep_engine::container::ListOptions;
use skep_image::{ContainerUse, Filters as ImageFilters, ImageId, RemoveOptions};
use skep_model::admin::access::Role;
use skep_model::containers::reference::{Reference, is_digest};

use crate::admission::Admission;
use crate::convert;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path, registry_auth};
use crate::route::{Forward, Need, Route, delete, get, post};
use crate::shown::Shown;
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
    // `manifests` and `identity` add to the images of a store that keeps several platforms. This one keeps one.
    if query.flag("identity") && !query.flag("manifests") {
        return Err(ApiError::invalid("conflicting options: identity requires manifests=1"));
    }
    filters.validate(&["dangling", "label", "before", "since", "reference", "until"])?;
    filters.flag("dangling")?;
    let mut filters = engine_filters(&filters);
    // Before API 1.25 a separate parameter filters by reference.
    if !query.text("filter").is_empty() {
        filters.entry("reference".into()).or_default().push(query.text("filter").to_owned());
    }
    let mut images = state.images().list(&filters, query.flag("all"))?;
    images.retain(|image| !state.images().is_archive(&image.id));
    let wanted = Usage { containers: version.minor >= 51, shared_size: query.flag("shared-size") };
    Ok(Json(with_usage(&state, &images, wanted, version)))
}

pub(crate) fn summaries(state: &ServerState, version: ApiVersion) -> Result<Vec<Summary>> {
    let images = state.images().list(&ImageFilters::new(), false)?;
    Ok(with_usage(state, &images, Usage { containers: true, shared_size: true }, version))
}

/// The figures of a list that are computed. The others are -1.
#[derive(Clone, Copy)]
struct Usage {
    containers: bool,
    shared_size: bool,
}

fn with_usage(
    state: &ServerState,
    images: &[skep_image::ImageSummary],
    wanted: Usage,
    version: ApiVersion,
) -> Vec<Summary> {
    let shared = if wanted.shared_size { state.images().shared_bytes() } else { Default::default() };
    let containers = wanted.containers.then(|| state.engine().list(ListOptions { all: true }));
    images
        .iter()
        .map(|image| {
            let users = containers.as_ref().map(|all| all.iter().filter(|c| c.image_id == image.id.as_str()).count());
            let users = users.and_then(|count| i64::try_from(count).ok()).unwrap_or(-1);
            let shared_size = shared.get(&image.id).map_or(-1, |bytes| bytes.cast_signed());
            Summary { shared_size, ..convert::image::summary(image, users, version) }
        })
        .collect()
}

/// Checks the platforms that a request names. A name stands for the image of one platform here, so it must be each of
/// them.
pub(super) fn check_platform(state: &ServerState, name: &str, asked: &[String]) -> Result<()> {
    for asked in platforms(asked)? {
        let asked = format!("{}/{}/{}", asked.os, asked.architecture, asked.variant);
        let image = state.images().image_config(name)?;
        skep_image::check_platform(name, &image, asked.trim_end_matches('/'))?;
    }
    Ok(())
}

/// Parses the values of `platform` or `platforms`, which are JSON.
pub(super) fn platforms(texts: &[String]) -> Result<Vec<skep_image::Platform>> {
    let parse = |text: &String| {
        let platform: skep_image::Platform = serde_json::from_str(text)
            .map_err(|error| ApiError::invalid(format!("failed to parse platform: {error}")))?;
        if platform.os.is_empty() || platform.architecture.is_empty() {
            return Err(ApiError::invalid("both OS and Architecture must be provided"));
        }
        Ok(platform)
    };
    texts.iter().filter(|text| !text.is_empty()).map(parse).collect()
}

/// Joins `repo` and `tag` of a request into a reference. The tag may be a digest, and replaces a tag in `repo`.
pub(super) fn join_reference(repo: &str, tag: &str) -> Result<String> {
    let (tagged, digest) = repo.split_at(repo.find('@').unwrap_or(repo.len()));
    // A colon before a slash is that of a registry's port.
    let name = tagged.rsplit_once(':').filter(|(_, rest)| !rest.contains('/')).map_or(tagged, |(name, _)| name);
    match tag {
        "" => Ok(repo.to_owned()),
        _ if is_digest(tag) => Ok(format!("{name}@{tag}")),
        _ if tag.contains('/') => Err(ApiError::invalid("invalid tag format")),
        _ => Ok(format!("{name}:{tag}{digest}")),
    }
}

/// A build's arguments stay in its image. An image without a name may be an earlier build of any stack.
fn is_in_charge(role: &Role, image: &skep_image::ImageSummary) -> bool {
    let mut names = image.repo_tags.iter().chain(&image.repo_digests).filter_map(|name| name.parse::<Reference>().ok());
    *role == Role::Admin || names.any(|name| skep_access::stack_of(&name).is_none_or(|stack| role.may_change(stack)))
}

async fn inspect(
    State(state): State<ServerState>,
    admission: Admission,
    Extension(version): Extension<ApiVersion>,
    Path(name): Path<String>,
    query: Params,
) -> Result<Response> {
    if query.flag("manifests") && !query.text("platform").is_empty() {
        return Err(ApiError::invalid("conflicting options: manifests and platform options cannot both be set"));
    }
    check_platform(&state, &name, query.all("platform"))?;
    let image = state.images().inspect(&name)?;
    let is_in_charge = is_in_charge(&admission.caller().role, &image.summary);
    Ok(Json(Shown::new(convert::image::inspect(&image, version), is_in_charge)).into_response())
}

async fn history(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
) -> Result<Response> {
    check_platform(&state, &name, query.all("platform"))?;
    let items = state.images().history(&name)?;
    let is_in_charge = is_in_charge(&admission.caller().role, &state.images().inspect(&name)?.summary);
    Ok(Json(Shown::new(Vec::from_iter(items.iter().map(convert::image::history)), is_in_charge)).into_response())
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
    if query.all("platform").len() > 1 {
        return Err(ApiError::invalid("only one platform value is currently supported"));
    }
    check_platform(&state, &name, query.all("platform"))?;
    state.images().resolve(&name)?;
    Ok(Json([]))
}

async fn tag(
    State(state): State<ServerState>,
    caller: ImageCaller,
    Path(name): Path<String>,
    query: Params,
) -> Result<StatusCode> {
    if query.text("repo").is_empty() {
        return Err(ApiError::invalid("invalid reference format"));
    }
    let target = join_reference(query.text("repo"), query.text("tag"))?;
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
    check_platform(&state, &name, query.all("platforms"))?;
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
    let reference: skep_model::containers::reference::Reference = name
        .parse()
        .map_err(|e: skep_model::containers::reference::InvalidReference| ConvertError::Invalid(e.to_string()))?;
    let found = state.node().resolve_image(&reference, registry_auth(&headers)).await?;
    Ok(Json(convert::image::distribution(&found)).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_or_digest_replaces_the_tag_in_a_repository() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (repo, tag, joined) in [
            ("shop", "2", "shop:2"),
            ("shop:1", "2", "shop:2"),
            ("shop:1", "", "shop:1"),
            ("host:5000/shop", "2", "host:5000/shop:2"),
            ("host:5000/shop:1", "2", "host:5000/shop:2"),
            ("shop:1", &digest, &format!("shop@{digest}")),
            (&format!("shop@{digest}"), "2", &format!("shop:2@{digest}")),
        ] {
            assert_eq!(join_reference(repo, tag).unwrap(), joined);
        }
        assert!(join_reference("shop", "5000/other").is_err());
    }
}
