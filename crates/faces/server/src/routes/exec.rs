//! Exec: additional processes in a running container.

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use skep_api::ApiVersion;
use skep_api::body::Body as _;
use skep_api::container::{CreatedExec, ExecCreate, ExecInspect, ExecProcess, ExecStart};
use skep_engine::EngineError;
use skep_engine::container::{Attached, ExecConfig, OutputChunk, StdStream};

use crate::convert::container::words;
use crate::error::Result;
use crate::extract::{GoJson, Params, Path, read_body};
use crate::route::{Forward, Need, Route, get, post};
use crate::state::ServerState;
use crate::stream::detach::DetachKeys;
use crate::stream::hijack::Hijack;
use crate::stream::stdcopy::Framing;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        post("/containers/{id}/exec", Need::Container, create).forward(Forward::ToContainer).creates_exec(),
        post("/exec/{id}/start", Need::Exec, start).forward(Forward::ToExec).unaudited(),
        post("/exec/{id}/resize", Need::Exec, resize).forward(Forward::ToExec).unaudited(),
        get("/exec/{id}/json", Need::Exec, inspect).forward(Forward::ToExec).unaudited(),
    ]
}

async fn create(
    State(state): State<ServerState>,
    Path(id): Path<String>,
    query: Params,
    GoJson(body): GoJson<ExecCreate>,
) -> Result<(StatusCode, Json<CreatedExec>)> {
    DetachKeys::parse(&body.detach_keys)?;
    let config = ExecConfig {
        cmd: words(body.cmd),
        tty: body.tty,
        attach_stdin: body.attach_stdin,
        attach_stdout: body.attach_stdout,
        attach_stderr: body.attach_stderr,
        user: body.user,
        env: body.env,
        working_dir: body.working_dir,
        privileged: body.privileged,
        detach_keys: body.detach_keys,
        console_size: body.console_size,
    };
    let exec_id = state.engine().exec_create(&id, config).await?;
    Ok((StatusCode::CREATED, Json(CreatedExec { id: exec_id.to_string(), marks_ends: query.flag("skep-ends") })))
}

async fn start(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    Path(id): Path<String>,
    query: Params,
    mut request: Request,
) -> Result<Response> {
    let asked = request.headers().contains_key(header::UPGRADE);
    let upgrade = if asked { Some(hyper::upgrade::on(&mut request)) } else { None };
    let body = read_body(request.into_body()).await?;
    let options = ExecStart::decode(&body)?;
    let record = state.engine().exec_to_start(&id)?;
    if let Some(size) = options.console_size.filter(|size| *size != [0, 0]) {
        state.engine().exec_set_console_size(&id, size)?;
    }
    if options.detach {
        state.engine().exec_start_detached(&id).await?;
        return Ok(StatusCode::OK.into_response());
    }
    let keys = match record.config.tty && record.config.attach_stdin {
        true => Some(DetachKeys::parse(&record.config.detach_keys)?),
        false => None,
    };
    // By the request, and not by the exec itself, as in moby.
    let framing = Framing::of_tty(options.tty);
    let engine = state.engine().clone();
    let process = async move {
        match engine.exec_start_attached(&id).await {
            Ok(attached) => attached,
            // The response is sent by now. So the error goes to the output, and the client reads the exit code (126,
            // 127) from the exec's inspection.
            Err(error) => {
                let text = match error {
                    EngineError::StartFailed { message, .. } => message,
                    error => error.to_string(),
                };
                let chunk = OutputChunk { stream: StdStream::Stdout, data: format!("{text}\r\n").into() };
                let output = futures_util::stream::once(std::future::ready(Ok(chunk)));
                Attached { tty: record.config.tty, stdin: None, output: Box::pin(output) }
            }
        }
    };
    let hijack = Hijack::without_body(upgrade).marking_ends(query.flag("skep-ends") && framing != Framing::Raw);
    Ok(hijack.connect(process, (framing, keys), version, &state, || ()).await)
}

async fn resize(State(state): State<ServerState>, Path(id): Path<String>, query: Params) -> Result<StatusCode> {
    let (height, width) = query.size()?;
    state.engine().exec_resize(&id, height, width).await?;
    Ok(StatusCode::OK)
}

async fn inspect(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<ExecInspect>> {
    let record = state.engine().exec_inspect(&id)?;
    let mut cmd = record.config.cmd.into_iter();
    Ok(Json(ExecInspect {
        id: record.id,
        running: record.running,
        exit_code: record.exit_code,
        process_config: ExecProcess {
            tty: record.config.tty,
            entrypoint: cmd.next().unwrap_or_default(),
            arguments: cmd.collect(),
            privileged: record.config.privileged,
            user: record.config.user,
        },
        open_stdin: record.config.attach_stdin,
        open_stderr: record.config.attach_stderr,
        open_stdout: record.config.attach_stdout,
        can_remove: !record.running && record.exit_code.is_some(),
        container_id: record.container_id.to_string(),
        detach_keys: record.config.detach_keys,
        pid: record.pid,
    }))
}
