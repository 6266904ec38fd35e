//! Docker's API routes that create, list, inspect, rename, update, remove and prune containers.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use skep_api::Filters;
use skep_api::container::{CreateBody, CreateResponse, Inspect, PruneReport, Summary, UpdateBody};
use skep_api::network::parse_mac;
use skep_api::version::ApiVersion;
use skep_engine::container::{ContainerRecord, CreateRequest, ListOptions, RemoveOptions, Status, UpdateRequest};
use skep_model::Timestamp;
use skep_model::admin::access::Role;
use skep_model::labels::{self, Object};
use skep_model::worker::sandbox::EndpointRequest;
use skep_os::clock::now;

use crate::convert;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path, RawJson};
use crate::patterns::Patterns;
use crate::route::{Forward, HOST_JSON_BYTES, Need, Route, delete, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/containers/json", Need::Read, list)
            .forward(Forward::ToNamedNode)
            .shows_containers()
            .redact(skep_api::redact::foreign_values),
        post("/containers/create", Need::Admin, create).body(HOST_JSON_BYTES),
        post("/containers/prune", Need::Admin, prune),
        get("/containers/{id}/json", Need::Read, inspect)
            .forward(Forward::ToContainerNotTask)
            .shows_containers()
            .redact(without_values)
            .shape(skep_api::shape::container),
        get("/containers/{id}/{alias}/json", Need::Read, inspect_link)
            .redact(without_values)
            .shape(skep_api::shape::container),
        post("/containers/{id}/rename", Need::Admin, rename),
        post("/containers/{id}/update", Need::Admin, update),
        delete("/containers/{id}", Need::Admin, remove),
        delete("/containers/{id}/{alias}", Need::Admin, remove_link),
    ]
}

async fn create(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    query: Params,
    RawJson(body): RawJson,
) -> Result<(StatusCode, Json<CreateResponse>)> {
    let mut body = CreateBody::decode(&body)?.completed(version)?;
    if body.config.image.is_empty() {
        return Err(ApiError::invalid("config cannot be empty in order to create a container"));
    }

    // The CLI sends -1 for the kernel's default.
    if body.host_config.memory_swappiness == Some(-1) {
        body.host_config.memory_swappiness = None;
    }
    if body.host_config.pids_limit.is_some_and(|n| n <= 0) {
        body.host_config.pids_limit = None;
    }
    // Old clients expect the defaults of their time.
    if version < ApiVersion::new(1, 40) && body.host_config.ipc_mode.is_empty() {
        body.host_config.ipc_mode = "shareable".to_owned();
    }
    if version < ApiVersion::new(1, 41) && body.host_config.cgroupns_mode.is_empty() && !state.engine().has_cgroup_v2()
    {
        body.host_config.cgroupns_mode = "host".to_owned();
    }
    let mode = body.host_config.network_mode.clone();
    let mut endpoints = body
        .endpoints
        .into_iter()
        .map(|(network, settings)| {
            let network = resolve_network(network, &mode);
            Ok(settings.unwrap_or_default().into_request(network)?)
        })
        .collect::<Result<Vec<EndpointRequest>>>()?;
    // Clients before API 1.44 send it for the container instead of its network.
    let has_own_interface = !matches!(mode.as_str(), "host" | "none") && !mode.starts_with("container:");
    if !body.config.mac_address.is_empty() && !has_own_interface {
        if version < ApiVersion::new(1, 44) {
            return Err(ApiError::invalid("conflicting options: mac-address and the network mode"));
        }
        body.config.mac_address.clear();
        body.warnings.push(format!("MacAddress has no effect with the network mode {mode}"));
    }
    if !body.config.mac_address.is_empty() {
        let mac = Some(parse_mac(&body.config.mac_address)?);
        let network = resolve_network("default".to_owned(), &mode);
        match endpoints.iter_mut().find(|endpoint| endpoint.network == network) {
            Some(endpoint) => endpoint.mac = endpoint.mac.or(mac),
            None => endpoints.push(EndpointRequest { network, mac, ..EndpointRequest::default() }),
        }
    }
    endpoints.iter().try_for_each(|endpoint| super::networks::check_addresses(&state, endpoint))?;
    let name = query.text("name").trim_start_matches('/');
    let request = CreateRequest {
        name: (!name.is_empty()).then(|| name.to_owned()),
        config: body.config,
        host_config: body.host_config,
        endpoints,
        task: None,
        platform: query.text("platform").to_owned(),
    };
    let mut warnings = labels::warnings(Object::Container, &request.config.labels);
    let created = state.engine().create(request).await?;
    warnings.extend(body.warnings.into_iter().chain(created.warnings));
    Ok((StatusCode::CREATED, Json(CreateResponse { id: created.id.to_string(), warnings })))
}

/// `default` stands for the network in the mode. Only the swarm knows the names of its networks, so they stay as they
/// are.
fn resolve_network(network: String, mode: &str) -> String {
    match network.as_str() {
        "default" if !matches!(mode, "" | "default") => mode.to_owned(),
        "default" => "bridge".into(),
        _ => network,
    }
}

async fn inspect(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<Json<Inspect>> {
    let record = state.engine().inspect(&id)?;
    let sizes = if query.flag("size") { Some(state.engine().sizes(&id).await?) } else { None };
    let app_armor_profile = state.engine().confinement(&record).map(|run| run.profile).unwrap_or_default();
    Ok(Json(Inspect { app_armor_profile, ..convert::container::inspect(&record, sizes) }))
}

/// A health check may print a secret. A task's status has its last output, with the secrets masked.
fn without_values(container: &mut serde_json::Value, _: &Role) {
    skep_api::redact::values(container);
    let checks = container.pointer_mut("/State/Health/Log").and_then(serde_json::Value::as_array_mut);
    checks.into_iter().flatten().for_each(|check| check["Output"] = "".into());
}

async fn inspect_link(
    state: State<ServerState>,
    Path([id, alias]): Path<[String; 2]>,
    query: Params,
) -> Result<Json<Inspect>> {
    inspect(state, Path(format!("{id}/{alias}")), query).await
}

async fn rename(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<StatusCode> {
    let name = query.text("name").trim_start_matches('/');
    if name.is_empty() {
        return Err(ApiError::invalid("Neither old nor new names may be empty"));
    }
    state.engine().rename(&id, name).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn update(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    Path(id): Path<String>,
    RawJson(body): RawJson,
) -> Result<Json<serde_json::Value>> {
    let mut body = UpdateBody::decode(&body)?;
    // Older clients send 0 with every update, which would lift the limit.
    let ignored = body.resources.pids_limit.take_if(|_| version < ApiVersion::new(1, 40)).filter(|limit| *limit != 0);
    let request = UpdateRequest { host_config: body.resources, restart_policy: body.restart_policy };
    let mut warnings = state.engine().update(&id, request).await?;
    warnings.extend(body.warnings);
    warnings.extend(ignored.map(|_| "PidsLimit was not changed: that needs API version 1.40 or later".to_owned()));
    Ok(Json(serde_json::json!({ "Warnings": warnings })))
}

async fn remove(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<StatusCode> {
    if query.flag("link") {
        state.engine().remove_link(&id)?;
        return Ok(StatusCode::NO_CONTENT);
    }
    let options = RemoveOptions { force: query.flag("force"), volumes: query.flag("v") };
    state.engine().remove(&id, options).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The name of a link has a slash: `web/database`.
async fn remove_link(
    state: State<ServerState>,
    Path([id, alias]): Path<[String; 2]>,
    query: Params,
) -> Result<StatusCode> {
    remove(state, Path(format!("{id}/{alias}")), query).await
}

const LIST_FILTERS: [&str; 16] = [
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "label!",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
];

async fn list(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    query: Params,
) -> Result<Json<Vec<Summary>>> {
    let filters = query.filters()?;
    filters.validate(&LIST_FILTERS)?;
    let limit: Option<i64> = query.number("limit")?;
    let limit = limit.filter(|n| *n > 0).map(|n| usize::try_from(n).unwrap_or(usize::MAX));
    // A filter for states, or a limit, includes stopped containers.
    let all = query.flag("all") || limit.is_some() || filters.contains("status") || filters.contains("exited");
    let selection = Selection::new(&state, &filters)?;
    let link_names = state.engine().link_names();
    let mut rows = Vec::new();
    for record in state.engine().list(ListOptions { all }) {
        if limit.is_some_and(|n| rows.len() >= n) {
            break;
        }
        if !selection.has(&record) {
            continue;
        }
        let sizes = if query.flag("size") { state.engine().sizes(record.id.as_str()).await.ok() } else { None };
        let (status, streak) =
            record.state.health.as_ref().map_or(("none", 0), |h| (h.status.as_str(), h.failing_streak));
        let health = (version >= skep_api::shape::TRIMMED)
            .then(|| serde_json::json!({ "Status": status, "FailingStreak": streak }));
        let mut row = convert::container::summary(&record, shown_image(&state, &record), now(), sizes);
        row.names.extend(link_names.iter().filter(|(id, _)| *id == record.id).map(|(_, name)| name.clone()));
        rows.push(Summary { health, ..row });
    }
    Ok(Json(rows))
}

/// The image's name as the user wrote it, or its id if the name is gone or means another image.
fn shown_image(state: &ServerState, record: &ContainerRecord) -> String {
    match state.images().resolve(&record.config.image) {
        Ok(id) if id.as_str() == record.image_id => record.config.image.clone(),
        Ok(_) | Err(_) => record.image_id.clone(),
    }
}

pub(crate) fn summaries(state: &ServerState, sizes: &[(String, (u64, u64))]) -> Vec<Summary> {
    state
        .engine()
        .list(ListOptions { all: true })
        .iter()
        .map(|record| {
            let size = sizes.iter().find(|(id, _)| id == record.id.as_str()).map(|(_, s)| *s);
            convert::container::summary(record, shown_image(state, record), now(), size)
        })
        .collect()
}

/// Filters of `docker ps`, with names resolved once.
struct Selection<'a> {
    filters: &'a Filters,
    names: Patterns,
    before: Option<Timestamp>,
    since: Option<Timestamp>,
    ancestors: Option<BTreeSet<String>>,
    networks: BTreeSet<String>,
    exited: Vec<i32>,
}

impl<'a> Selection<'a> {
    fn new(state: &ServerState, filters: &'a Filters) -> Result<Self> {
        for word in filters.get("status") {
            let known = ["created", "running", "paused", "restarting", "removing", "exited", "dead"];
            if !known.contains(&word) {
                return Err(ApiError::invalid(format!("invalid filter 'status={word}'")));
            }
        }
        if let Some(word) =
            filters.get("health").find(|word| !["none", "starting", "healthy", "unhealthy"].contains(word))
        {
            return Err(ApiError::invalid(format!("invalid filter 'health={word}'")));
        }
        filters.flag("is-task")?;
        let created = |key: &str| -> Result<Option<Timestamp>> {
            filters.get(key).next().map(|id| Ok(state.engine().inspect(id)?.created_at)).transpose()
        };
        let ancestors = filters.contains("ancestor").then(|| {
            filters
                .get("ancestor")
                .filter_map(|name| state.images().resolve(name).ok())
                .flat_map(|id| state.images().descendants(&id))
                .map(|id| id.to_string())
                .collect()
        });
        let networks = filters
            .get("network")
            .flat_map(|n| [Some(n.to_owned()), super::networks::id_of(state, n)])
            .flatten()
            .collect();
        let exited = filters
            .get("exited")
            .map(|code| code.parse().map_err(|_| ApiError::invalid(format!("invalid filter 'exited={code}'"))))
            .collect::<Result<_>>()?;
        let names = Patterns::of(filters, "name")?;
        Ok(Self { filters, names, before: created("before")?, since: created("since")?, ancestors, networks, exited })
    }

    fn has(&self, record: &Arc<ContainerRecord>) -> bool {
        let f = self.filters;
        let state = &record.state;
        let names = self.names.admit(&record.name) || self.names.admit(&format!("/{}", record.name));
        let health = state.health.as_ref().map_or("none", |h| h.status.as_str());
        let is_task = record.task.is_some();
        let unlabelled = f.get("label!").all(|l| match l.split_once('=') {
            Some((k, v)) => record.config.labels.get(k).is_none_or(|have| have != v),
            None => !record.config.labels.contains_key(l),
        });
        f.prefix("id", record.id.as_str())
            && names
            && f.labels("label", &record.config.labels)
            && unlabelled
            && f.exact("status", state.status.as_str())
            && f.exact("health", health)
            && f.flag("is-task").ok().flatten().is_none_or(|wanted| wanted == is_task)
            && self.before.is_none_or(|t| record.created_at < t)
            && self.since.is_none_or(|t| record.created_at > t)
            && self.ancestors.as_ref().is_none_or(|ids| ids.contains(&record.image_id))
            && (self.exited.is_empty() || state.status == Status::Exited && self.exited.contains(&state.exit_code))
            && self.on_network(record)
            && self.has_volume(record)
            && self.has_port(record)
    }

    fn on_network(&self, record: &ContainerRecord) -> bool {
        self.networks.is_empty()
            || record.endpoints.iter().any(|e| self.networks.contains(&e.network))
            || self.networks.contains(&record.host_config.network_mode)
            || record
                .sandbox
                .iter()
                .flat_map(|s| &s.endpoints)
                .any(|e| self.networks.contains(&e.network_name) || self.networks.contains(e.network_id.as_str()))
    }

    fn has_volume(&self, record: &ContainerRecord) -> bool {
        !self.filters.contains("volume")
            || record.mounts.iter().any(|mount| {
                let origin = if mount.name.is_empty() { &mount.source } else { &mount.name };
                self.filters.get("volume").any(|wanted| origin == wanted || mount.destination == wanted)
            })
    }

    fn has_port(&self, record: &ContainerRecord) -> bool {
        let ports = convert::container::row_ports(record);
        let wanted = |key: &str, number: fn(&skep_api::container::Port) -> u16| {
            !self.filters.contains(key)
                || self.filters.get(key).any(|text| {
                    let (range, kind) = text.split_once('/').unwrap_or((text, "tcp"));
                    let (low, high) = range.split_once('-').unwrap_or((range, range));
                    let (Ok(low), Ok(high)) = (low.parse::<u16>(), high.parse::<u16>()) else { return false };
                    ports.iter().any(|p| p.kind.eq_ignore_ascii_case(kind) && (low..=high).contains(&number(p)))
                })
        };
        wanted("publish", |p| p.public_port) && wanted("expose", |p| p.private_port)
    }
}

async fn prune(State(state): State<ServerState>, query: Params) -> Result<Json<PruneReport>> {
    let filters = query.filters()?;
    filters.validate(&["label", "label!", "until"])?;
    let until = filters.until(now())?;
    let selection = Selection::new(&state, &filters)?;
    let mut report = PruneReport::default();
    for record in state.engine().list(ListOptions { all: true }) {
        let ended = matches!(record.state.status, Status::Exited | Status::Created | Status::Dead);
        if !ended || !selection.has(&record) || until.is_some_and(|t| record.created_at > t) {
            continue;
        }
        let size = state.engine().sizes(record.id.as_str()).await.map_or(0, |s| s.0);
        if state.engine().remove(record.id.as_str(), RemoveOptions::default()).await.is_ok() {
            report.containers_deleted.get_or_insert_default().push(record.id.to_string());
            report.space_reclaimed += size;
        }
    }
    let reclaimed = [("reclaimed".to_owned(), report.space_reclaimed.to_string())];
    state.engine().events().emit(skep_engine::EventKind::Container, "prune", "", reclaimed.into());
    Ok(Json(report))
}
