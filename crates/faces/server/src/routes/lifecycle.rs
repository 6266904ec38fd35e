//! Docker's API routes that start, stop, kill, restart and pause a container, resize its terminal, wait for its exit,
//! and list its processes.

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::Response;
use futures_util::StreamExt;
use skep_api::container::{TopResponse, WaitError, WaitResponse};
use skep_engine::container::{StopOptions, WaitCondition};
use skep_model::services::task_error::SUPERVISOR_DIED;

use crate::error::{ApiError, Result};
use crate::extract::{Params, Path};
use crate::route::{Forward, Need, Route, get, post};
use crate::state::ServerState;
use crate::stream::lines::line;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        post("/containers/{id}/start", Need::Admin, start),
        post("/containers/{id}/stop", Need::Container, stop).forward(Forward::ToContainer),
        post("/containers/{id}/kill", Need::Container, kill).forward(Forward::ToContainer),
        post("/containers/{id}/restart", Need::Admin, restart),
        post("/containers/{id}/pause", Need::Admin, pause),
        post("/containers/{id}/unpause", Need::Admin, unpause),
        post("/containers/{id}/resize", Need::Container, resize).forward(Forward::ToContainer),
        post("/containers/{id}/wait", Need::Admin, wait).forward(Forward::ToContainer),
        get("/containers/{id}/top", Need::Read, top).forward(Forward::ToContainer).redact(without_arguments),
    ]
}

const DONE: Result<StatusCode> = Ok(StatusCode::NO_CONTENT);

async fn start(State(state): State<ServerState>, Path(id): Path<String>) -> Result<StatusCode> {
    state.engine().start(&id).await?;
    DONE
}

fn stop_options(query: &Params) -> Result<StopOptions> {
    let signal = query.text("signal");
    Ok(StopOptions { timeout_secs: query.number("t")?, signal: (!signal.is_empty()).then(|| signal.to_owned()) })
}

async fn stop(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<StatusCode> {
    state.engine().stop(&id, stop_options(&query)?).await?;
    DONE
}

async fn kill(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<StatusCode> {
    state.engine().kill(&id, query.text("signal")).await?;
    DONE
}

async fn restart(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<StatusCode> {
    state.engine().restart(&id, stop_options(&query)?).await?;
    DONE
}

async fn pause(State(state): State<ServerState>, Path(id): Path<String>) -> Result<StatusCode> {
    state.engine().pause(&id).await?;
    DONE
}

async fn unpause(State(state): State<ServerState>, Path(id): Path<String>) -> Result<StatusCode> {
    state.engine().unpause(&id).await?;
    DONE
}

async fn resize(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<StatusCode> {
    let (height, width) = query.size()?;
    state.engine().resize(&id, height, width).await?;
    Ok(StatusCode::OK)
}

/// Arguments often hold the values of secrets. Only the last column has them, perhaps after the branch of a tree.
fn without_arguments(top: &mut serde_json::Value, _: &skep_model::admin::access::Role) {
    let lines = top["Processes"].as_array_mut().into_iter().flatten();
    for command in lines.filter_map(|line| line.as_array_mut()?.last_mut()) {
        *command = command.as_str().and_then(|words| words.split_whitespace().find(|word| *word != "\\_")).into();
    }
}

async fn top(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<Json<TopResponse>> {
    let top = state.engine().top(&id, query.text("ps_args")).await?;
    Ok(Json(TopResponse { titles: top.titles, processes: top.processes }))
}

/// Sends the status at once, so that the client knows that the wait has begun before it starts the container. The body
/// follows when the container ends. If the client disconnects, the wait is cancelled.
async fn wait(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<Response> {
    let condition = match query.text("condition") {
        "" | "not-running" => WaitCondition::NotRunning,
        "next-exit" => WaitCondition::NextExit,
        "removed" => WaitCondition::Removed,
        other => return Err(ApiError::invalid(format!("invalid condition: {other:?}"))),
    };
    // Use the id, because the name may disappear with the container.
    let id = state.engine().inspect(&id)?.id.to_string();
    let engine = state.engine().clone();
    let outcome = async move {
        match engine.wait(&id, condition).await {
            Ok(outcome) if outcome.lost_supervisor => {
                let message = format!("{SUPERVISOR_DIED}: run `skep doctor` on the host");
                WaitResponse { status_code: outcome.exit_code.into(), error: Some(WaitError { message }) }
            }
            // The start request reports why a start failed. An error here would be one of the wait.
            Ok(outcome) => WaitResponse { status_code: outcome.exit_code.into(), error: None },
            Err(error) => WaitResponse { status_code: -1, error: Some(WaitError { message: error.to_string() }) },
        }
    };
    // Poll once before the response begins, so that an exit right after it is not missed.
    let mut outcome = Box::pin(outcome);
    let first = futures_util::poll!(&mut outcome);
    let body = futures_util::stream::once(async move {
        match first {
            std::task::Poll::Ready(response) => line(&response),
            std::task::Poll::Pending => line(&outcome.await),
        }
    });
    let body = body.take_until(state.stop().clone().cancelled_owned()).map(Ok::<_, std::convert::Infallible>);
    Response::builder()
        .header(header::CONTENT_TYPE, "application/json")
        .body(Body::from_stream(body))
        .map_err(|e| ApiError::internal(e.to_string()))
}
