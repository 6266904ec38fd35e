//! API routes for builds and the build cache. They hand the request's body, or the whole connection, to the builder.

use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use http::{StatusCode, header};
use hyper::upgrade::Upgraded;
use serde_json::{Value, json};
use skep_builder::{ClassicRequest, Prune};
use skep_os::clock::now;

use super::image_transfer::body_stream;
use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::Params;
use crate::route::{Forward, Need, Route, post};
use crate::stack_images::ImageCaller;
use crate::state::ServerState;
use crate::stream::lines::{line, streamed};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        post("/build", Need::AnyStack, build).upload().forward(Forward::ToNamedNode),
        post("/build/cancel", Need::AnyStack, cancel),
        post("/build/prune", Need::Admin, prune).forward(Forward::ToNamedNode),
        post("/grpc", Need::AnyStack, grpc),
        post("/session", Need::AnyStack, session),
    ]
}

fn header_text(request: &Request, name: &str) -> String {
    request.headers().get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).unwrap_or_default()
}

async fn build(
    State(state): State<ServerState>,
    admission: Admission,
    caller: ImageCaller,
    Params(query): Params,
    request: Request,
) -> Result<Response> {
    let logins = header_text(&request, "x-registry-config");
    let secrets = header_text(&request, "x-skep-build-secrets");
    let context = body_stream(request.into_body());
    let log = query.get("t").into_iter().flatten().find_map(|image| state.node().timeline_queue().build_of(image));
    let mut log = log.filter(|log| admission.caller().role.may_change(&log.stack));
    let build = ClassicRequest { query, logins, secrets, context };
    let lines =
        caller.builder().build(super::registries::with_stored_logins(&state, &admission.caller().role, build)).await?;
    let lines = lines.inspect(move |message| log.iter_mut().for_each(|log| log.add(message)));
    Ok(streamed("application/json", lines.map(|value| line(&value)), state.stop()))
}

async fn cancel(caller: ImageCaller, query: Params) {
    caller.builder().cancel(query.text("id"));
}

async fn grpc(State(state): State<ServerState>, caller: ImageCaller, request: Request) -> Result<Response> {
    let builder = caller.builder();
    upgrade(&state, request, |connection| builder.serve_grpc(connection))
}

async fn session(State(state): State<ServerState>, caller: ImageCaller, request: Request) -> Result<Response> {
    let [id, shared_key] =
        ["uuid", "sharedkey"].map(|name| header_text(&request, &format!("x-docker-expose-session-{name}")));
    let builder = caller.builder();
    if builder.has_session(&id) {
        return Err(ApiError::invalid(format!("session {id} already exists")));
    }
    upgrade(&state, request, |connection| builder.serve_session(id, shared_key, connection))
}

/// Switches the connection to HTTP/2, and passes it to `serve`.
fn upgrade<F>(
    state: &ServerState,
    request: Request,
    serve: impl FnOnce(Upgraded) -> F + Send + 'static,
) -> Result<Response>
where
    F: Future<Output = hyper::Result<()>> + Send,
{
    let protocol = match header_text(&request, "upgrade").as_str() {
        "h2c" => "h2c",
        // The dashboard's port passes no upgrade to h2c, so `skep with-token` asks for this one.
        "tcp" => "tcp",
        "" => return Err(ApiError::invalid("no upgrade proto in request")),
        other => return Err(ApiError::invalid(format!("protocol {other} not supported"))),
    };
    state.work().spawn(state.stop().clone().run_until_cancelled_owned(async move {
        if let Err(error) = async { serve(hyper::upgrade::on(request).await?).await }.await {
            tracing::debug!(%error, "a connection of a build ended");
        }
    }));
    Ok((StatusCode::SWITCHING_PROTOCOLS, [(header::CONNECTION, "Upgrade"), (header::UPGRADE, protocol)])
        .into_response())
}

async fn prune(State(state): State<ServerState>, query: Params) -> Result<Json<Value>> {
    let bytes = |name| query.number(name).map(Option::unwrap_or_default);
    let mut prune = Prune {
        all: query.flag("all"),
        reserved_bytes: u64::max(bytes("keep-storage")?, bytes("reserved-space")?),
        max_bytes: bytes("max-used-space")?,
        min_free_bytes: bytes("min-free-space")?,
        ..Prune::default()
    };
    for (name, values) in query.filters()?.entries() {
        for value in values {
            match name {
                "until" | "unused-for" => {
                    let until = skep_model::Timestamp::parse_moment(value, now());
                    prune.unused_for =
                        now().since(until.ok_or_else(|| ApiError::invalid(format!("invalid filter 'until={value}'")))?);
                }
                // `docker system prune` sends its filters here, too. No entry has a label.
                "label" => prune.filters.push("id==".to_owned()),
                "label!" => {}
                _ if value.is_empty() => prune.filters.push(name.to_owned()),
                _ => prune.filters.push(format!("{name}=={value}")),
            }
        }
    }
    let removed = state.builder().prune(prune).await?;
    let reclaimed: u64 = removed.iter().map(|entry| entry.bytes).sum();
    let ids = Some(removed.into_iter().map(|entry| entry.id).collect::<Vec<_>>()).filter(|ids| !ids.is_empty());
    Ok(Json(json!({ "CachesDeleted": ids, "SpaceReclaimed": reclaimed })))
}

/// Returns the member `BuildCache` of `GET /system/df`.
pub(super) async fn usage(state: &ServerState) -> Vec<Value> {
    let rows = state.builder().usage().await.into_iter().map(|entry| {
        json!({
            "ID": entry.id,
            "Type": entry.kind,
            "Description": entry.description,
            "InUse": entry.is_in_use,
            "Shared": entry.is_shared,
            "Size": entry.bytes,
            "CreatedAt": entry.created.to_string(),
            "LastUsedAt": entry.last_used.to_string(),
            "UsageCount": entry.uses,
        })
    });
    rows.collect()
}
