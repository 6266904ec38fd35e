//! Runs a scheduled command or that of a backup check in a task's container, at the request of the swarm's leader.

use std::time::{Duration, Instant};

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use futures_util::StreamExt;
use skep_engine::EngineError;
use skep_engine::container::ExecConfig;
use skep_model::NodeId;
use skep_model::deploys::automation::commands::{CommandRequest, CommandResult};
use skep_model::deploys::automation::cron::append_output;

use crate::extract::OwnJson;
use crate::remote;
use crate::route::{Forward, Need, Route, doc, post};
use crate::state::ServerState;

const PATH: &str = "/skep/tasks/command";
/// Limit of a host's answer.
const MAX_RESULT_BYTES: usize = 64 << 10;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        post(PATH, Need::Admin, run).forward(Forward::ToNamedNode).manual(
            doc("Runs a command in a container on this host, and returns at its end. The leader calls it.")
                .takes::<CommandRequest>()
                .returns::<CommandResult>(),
        ),
    ]
}

/// See [`skep_observer::Execute`].
pub(crate) async fn on_node(
    state: ServerState,
    node_id: NodeId,
    command: CommandRequest,
) -> Result<CommandResult, String> {
    let answered = async {
        let request = remote::json_post(PATH, &command).map_err(|error| error.message)?;
        let mut connection = connect_patiently(&state, &node_id).await.map_err(|error| error.message)?;
        let (head, body) = connection.send_request(request).await?.into_parts();
        head.status.is_success().then_some(()).ok_or_else(|| head.status.to_string())?;
        Ok::<_, axum::BoxError>(serde_json::from_slice(&to_bytes(Body::new(body), MAX_RESULT_BYTES).await?)?)
    };
    answered.await.map_err(|error| format!("the call to its node failed: {error}"))
}

/// Nothing has been sent before the connection stands, so the command still runs at most once.
async fn connect_patiently(state: &ServerState, node_id: &NodeId) -> crate::error::Result<remote::NodeApi> {
    const PATIENCE: Duration = Duration::from_mins(2);
    const RETRY_PAUSE: Duration = Duration::from_secs(1);
    let deadline = Instant::now() + PATIENCE;
    let is_lost = || state.node().view().is_ok_and(|view| view.is_node_lost(node_id));
    loop {
        match remote::connect(state, node_id).await {
            Err(_) if Instant::now() < deadline && !is_lost() => tokio::time::sleep(RETRY_PAUSE).await,
            outcome => return outcome,
        }
    }
}

async fn run(State(state): State<ServerState>, OwnJson(request): OwnJson<CommandRequest>) -> Json<CommandResult> {
    let engine = state.engine();
    let CommandRequest { container, command, user, env, tty } = request;
    let config =
        ExecConfig { cmd: command, user, env, tty, attach_stdout: true, attach_stderr: true, ..ExecConfig::default() };
    let ran = async {
        let id = engine.exec_create(&container, config).await?;
        let mut chunks = engine.exec_start_attached(&id).await?.output;
        let mut output = String::new();
        while let Some(Ok(chunk)) = chunks.next().await {
            append_output(&mut output, &chunk.data);
        }
        Ok::<_, EngineError>(CommandResult { exit_code: engine.exec_inspect(&id)?.exit_code, output })
    };
    Json(ran.await.unwrap_or_else(|error| CommandResult { exit_code: None, output: format!("{error}\n") }))
}
