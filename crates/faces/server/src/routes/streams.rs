//! Docker's API routes that stream from one container: logs, attach and stats.

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures_util::StreamExt;
use skep_api::ApiVersion;
use skep_api::time::parse_moment;
use skep_engine::EventKind;
use skep_engine::container::{AttachRequest, Attached, LogsRequest, OutputChunk};
use skep_os::clock::now;

use crate::convert;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path};
use crate::gate::FromLog;
use crate::route::{Forward, Need, Route, get, post};
use crate::state::ServerState;
use crate::stream::detach::DetachKeys;
use crate::stream::hijack::Hijack;
use crate::stream::lines::{line, streamed};
use crate::stream::logs::LogStyle;
use crate::stream::stdcopy::{self, Framing};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/containers/{id}/logs", Need::Read, logs).forward(Forward::ToContainer).container_log(),
        post("/containers/{id}/attach", Need::Container, attach).forward(Forward::ToContainer).container_log(),
        get("/containers/{id}/stats", Need::Read, stats).forward(Forward::ToContainer),
    ]
}

/// `tail`: number of lines. `all`, an empty value and a negative number mean all lines.
pub(crate) fn tail(query: &Params) -> Option<usize> {
    query.text("tail").parse().ok()
}

async fn logs(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    Path(id): Path<String>,
    query: Params,
) -> Result<Response> {
    let request = LogsRequest {
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        follow: query.flag("follow"),
        tail: tail(&query),
        since: parse_moment(query.text("since"), now())?,
        until: parse_moment(query.text("until"), now())?,
    };
    if !request.stdout && !request.stderr {
        return Err(ApiError::invalid("Bad parameters: you must choose at least one stream"));
    }
    let record = state.engine().inspect(&id)?;
    let framing = Framing::of_tty(record.tty());
    let style = LogStyle { framing, timestamps: query.flag("timestamps"), details: query.flag("details") };
    let stream = state.engine().logs(&id, request).await?;
    let body = stream.map(move |item| match item {
        Ok(record) => style.render(record.stream, record.time, &record.attributes, &record.data),
        Err(error) => stdcopy::error(framing, &format!("Error grabbing logs: {error}\n")),
    });
    // Lines that are ready share a chunk, which saves the client a read for each. Clients of a terminal's log take a
    // chunk for a line.
    let lines = if matches!(framing, Framing::Raw) { 1 } else { 256 };
    let body = body.ready_chunks(lines).map(|frames| frames.concat().into());
    Ok(streamed(framing.content_type(version), body, state.stop()))
}

async fn attach(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    Path(id): Path<String>,
    query: Params,
    request: Request,
) -> Result<Response> {
    let wanted = AttachRequest {
        stdin: query.flag("stdin"),
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        logs: query.flag("logs"),
        stream: query.flag("stream"),
    };
    let record = state.engine().inspect(&id)?;
    let keys = DetachKeys::parse(query.text("detachKeys"))?;
    let attached = if request.extensions().get::<FromLog>().is_some() {
        let AttachRequest { stdout, stderr, logs, stream: follow, .. } = wanted;
        let tail = if logs { None } else { Some(0) };
        let wanted = LogsRequest { stdout, stderr, follow, tail, ..LogsRequest::default() };
        let lines = state.engine().logs(&id, wanted).await?;
        let output = lines.map(|line| line.map(|line| OutputChunk { stream: line.stream, data: line.data }));
        Attached { tty: record.tty(), stdin: None, output: output.boxed() }
    } else {
        state.engine().attach(&id, wanted).await?
    };
    let keys = (attached.tty && attached.stdin.is_some()).then_some(keys);
    let engine = state.engine().clone();
    let detached = move || {
        let mut attributes = record.config.labels.clone();
        attributes.insert("name".into(), record.name.clone());
        attributes.insert("image".into(), record.config.image.clone());
        engine.events().emit(EventKind::Container, "detach", record.id.as_str(), attributes);
    };
    let framing = Framing::of_tty(attached.tty);
    let attached = std::future::ready(attached);
    let hijack = Hijack::prepare(request).marking_ends(query.flag("skep-ends") && framing != Framing::Raw);
    Ok(hijack.connect(attached, (framing, keys), version, &state, detached).await)
}

async fn stats(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<Response> {
    if !query.flag_or("stream", true) {
        let reading = state.engine().stats(&id, query.flag("one-shot")).await?;
        return Ok(Json(convert::stats::stats(&reading)).into_response());
    }
    let stream = state.engine().stats_stream(&id).await?;
    Ok(streamed("application/json", stream.map(|reading| line(&convert::stats::stats(&reading))), state.stop()))
}
