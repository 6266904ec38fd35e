//! API routes for services (`docker service …`).

use axum::extract::State;
use axum::http::header::USER_AGENT;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::{Extension, Json};
use skep_access::{Intent, RegistryAuthFrom, Reply};
use skep_api::ApiVersion;
use skep_api::image::NewestImage;
use skep_api::service::{Service, ServiceCreateResponse, ServiceSpec, ServiceStatus, ServiceUpdateResponse, VirtualIp};
use skep_control::census::Census;
use skep_model::admin::access::Role;
use skep_model::containers::reference::Reference;
use skep_model::containers::secret::SecretBytes;
use skep_model::networking::network::HOST_NETWORKS;
use skep_model::services::service as model;
use skep_model::services::service::ResolutionMode;
use skep_monitor::overview::mode_word;
use skep_store::View;

use super::swarm::object_version;
use super::tasks::{LogsOf, task_logs_response};
use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{GoJson, Params, Path, registry_auth_text};
use crate::route::{Need, Route, delete, doc, get, post};
use crate::shown::Shown;
use crate::state::ServerState;
use crate::stream::array::json_array;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/services", Need::Read, list),
        post("/services/create", Need::Service, create),
        get("/services/{id}", Need::Read, inspect),
        delete("/services/{id}", Need::Service, remove),
        post("/services/{id}/update", Need::Service, update),
        get("/services/{id}/logs", Need::Read, logs),
        post("/skep/services/check", Need::AnyStack, check).unaudited().manual(
            doc("Validates a service's spec, and returns it as it would be stored.")
                .takes::<ServiceSpec>()
                .returns::<ServiceSpec>(),
        ),
        get("/skep/services/{id}/image", Need::Read, newest_image)
            .manual(doc("Looks up the image that a service's tag stands for now.").returns::<NewestImage>()),
    ]
}

async fn list(State(state): State<ServerState>, admission: Admission, query: Params) -> Result<Response> {
    let (view, role) = (state.node().view()?, admission.caller().role);
    let filters = query.filters()?;
    filters.validate(&["id", "label", "mode", "name", "runtime"])?;
    let counted = query.flag("status");
    let listed = view.services().filter(|service| {
        filters.prefix("id", service.id.as_str())
            && filters.prefix("name", &service.spec.name)
            && filters.exact("mode", mode_word(service.spec.mode))
            && filters.exact("runtime", "container")
            && filters.labels("label", &service.spec.labels)
    });
    let services = Vec::from_iter(listed.cloned());
    Ok(json_array(services.into_iter().map(move |service| {
        let mut out = to_docker(&view, &service);
        out.service_status = counted.then(|| status(&view, &service));
        shown(out, &service, &role)
    })))
}

fn shown(service: Service, stored: &model::Service, role: &Role) -> Shown<Service> {
    let specs = stored.previous_spec.as_ref().map(|previous| (&previous.task, &stored.spec));
    Shown::new(service, role.is_in_charge_of(&stored.spec.labels))
        .without_later_secrets(specs, "/PreviousSpec/TaskTemplate")
}

/// Converts a service as Docker shows it: the ingress VIP comes first, and a node-local network has a VIP without an
/// address.
fn to_docker(view: &View, service: &model::Service) -> Service {
    let mut out = Service::from(service);
    if service.spec.resolution_mode() != ResolutionMode::Vip {
        return out;
    }
    let mut given = std::mem::take(&mut out.endpoint.virtual_ips);
    let mut virtual_ips = Vec::new();
    for attachment in service.spec.networks() {
        let own = HOST_NETWORKS.contains(&attachment.target.as_str())
            || view.find_network(&attachment.target).is_ok_and(|network| network.spec.is_node_local());
        if own {
            virtual_ips.push(VirtualIp { network_id: attachment.target.clone(), address: String::new() });
        } else if let Some(at) = given.iter().position(|vip| vip.network_id == attachment.target) {
            virtual_ips.push(given.remove(at));
        }
    }
    // The remaining VIPs are on the ingress network, or on a network that the service is about to leave.
    given.extend(virtual_ips);
    if !given.is_empty() {
        out.endpoint.spec = (&service.spec.endpoint.clone().unwrap_or_default()).into();
    }
    out.endpoint.virtual_ips = given;
    out
}

fn status(view: &View, service: &model::Service) -> ServiceStatus {
    let Census { running, desired, completed, .. } = Census::of(view, service);
    ServiceStatus { running_tasks: running, desired_tasks: desired, completed_tasks: completed }
}

/// Converts a request's spec to the model, and adds the credentials for the nodes that pull.
fn parse_spec(body: ServiceSpec, headers: &HeaderMap) -> Result<Box<model::ServiceSpec>> {
    let mut spec: model::ServiceSpec = body.try_into()?;
    let auth = registry_auth_text(headers)?;
    if !auth.is_empty() {
        spec.task.container.pull_auth = Some(SecretBytes(auth.into_bytes()));
    }
    Ok(Box::new(spec))
}

/// Clients pin the image's digest themselves from API 1.30 on, unless told not to. Older ones leave it to the daemon.
const CLIENTS_PIN_SINCE: ApiVersion = ApiVersion::new(1, 30);

async fn newest_image(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<NewestImage>> {
    let spec = state.node().service_inspect(&id)?.spec;
    let current =
        spec.task.container.image.parse::<Reference>().map_err(|error| ApiError::invalid(error.to_string()))?;
    if current.tag_or_latest().is_none() {
        return Err(ApiError::invalid("the service names its image by digest alone"));
    }
    let mut newest = Reference { digest: None, tag: current.tag_or_latest().map(str::to_owned), ..current };
    let credentials = skep_node::registry_auth(spec.task.container.pull_auth.as_ref());
    newest.digest = state.node().resolve_image(&newest, credentials).await?.digest.map(|digest| digest.to_string());
    let newer = current.digest.as_ref().zip(newest.digest.as_ref()).map(|(old, new)| old != new);
    Ok(Json(NewestImage { image: newest.familiar(), newer }))
}

async fn create(
    State(state): State<ServerState>,
    admission: Admission,
    Extension(api): Extension<ApiVersion>,
    headers: HeaderMap,
    GoJson(body): GoJson<ServiceSpec>,
) -> Result<(StatusCode, Json<ServiceCreateResponse>)> {
    // On a worker this error comes first, whatever the spec.
    state.node().view()?;
    let unknown_words = body.unknown_words();
    let intent = Intent::CreateService { spec: parse_spec(body, &headers)?, pin_image: api < CLIENTS_PIN_SINCE };
    let Reply { id, warnings, .. } = admission.write(intent).await?;
    Ok((StatusCode::CREATED, Json(ServiceCreateResponse { id, warnings: [unknown_words, warnings].concat() })))
}

async fn update(
    State(state): State<ServerState>,
    admission: Admission,
    Extension(api): Extension<ApiVersion>,
    Path(reference): Path<String>,
    query: Params,
    headers: HeaderMap,
    GoJson(body): GoJson<ServiceSpec>,
) -> Result<Json<ServiceUpdateResponse>> {
    state.node().view()?;
    let version = object_version(&query, "service")?;
    let credentials = match query.text("registryAuthFrom") {
        "" | "spec" => RegistryAuthFrom::Spec,
        "previous-spec" => RegistryAuthFrom::PreviousSpec,
        // With credentials in the request, it is not read.
        _ if !registry_auth_text(&headers)?.is_empty() => RegistryAuthFrom::Spec,
        _ => return Err(ApiError::invalid("unsupported registryAuthFrom value")),
    };
    let unknown_words = body.unknown_words();
    let intent = match query.text("rollback") {
        "" | "none" => {
            let spec = parse_spec(body, &headers)?;
            Intent::UpdateService { reference, version, spec, credentials, pin_image: api < CLIENTS_PIN_SINCE }
        }
        "previous" => Intent::RollBackService { reference, version },
        other => return Err(ApiError::invalid(format!("unrecognized rollback option {other}"))),
    };
    let warnings = [unknown_words, admission.write(intent).await?.warnings].concat();
    Ok(Json(ServiceUpdateResponse { warnings: Some(warnings).filter(|warnings| !warnings.is_empty()) }))
}

async fn inspect(
    State(state): State<ServerState>,
    admission: Admission,
    Path(id): Path<String>,
    query: Params,
    headers: HeaderMap,
) -> Result<Json<Shown<Service>>> {
    let view = state.node().view()?;
    let mut stored = state.node().service_inspect(&id)?;
    // After a write the docker CLI waits for the tasks of the mode that it reads here. Its `inspect` asks for defaults.
    let is_cli = headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Docker-Client/"));
    if is_cli && !query.flag("insertDefaults") {
        stored.spec.mode = view.awaited_mode(&stored);
    }
    let service = to_docker(&view, &stored);
    let service = if query.flag("insertDefaults") { service.with_defaults() } else { service };
    Ok(Json(shown(service, &stored, &admission.caller().role)))
}

/// Returns a spec as it would be stored, so that an editor can show mistyped keys before it deploys.
async fn check(GoJson(body): GoJson<ServiceSpec>) -> Result<Json<ServiceSpec>> {
    if let Some(warning) = body.unknown_words().into_iter().next() {
        return Err(ApiError::invalid(warning));
    }
    let spec = body.try_into()?;
    skep_model::deploys::validate::service(&spec)?;
    Ok(Json((&spec).into()))
}

async fn remove(admission: Admission, Path(reference): Path<String>) -> Result<StatusCode> {
    admission.write(Intent::RemoveService { reference }).await?;
    Ok(StatusCode::OK)
}

async fn logs(
    State(state): State<ServerState>,
    admission: Admission,
    Extension(version): Extension<ApiVersion>,
    Path(id): Path<String>,
    query: Params,
) -> Result<Response> {
    let service = state.node().service_inspect(&id)?;
    admission.check_logs(&service.spec.labels)?;
    task_logs_response(&state, version, &query, service.spec.task.container.tty, LogsOf::Service(service.id)).await
}
