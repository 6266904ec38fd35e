//! Starts the loops of the crate `observer`, and lets them call the API of other nodes.

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt;
use skep_model::NodeId;

use crate::remote;
use crate::routes::task_commands;
use crate::state::ServerState;

pub(crate) fn start(state: &ServerState) {
    let sampling = state.clone();
    state.work().spawn(async move {
        let caller = sampling.clone();
        let fetch = move |node_id: NodeId, path: &'static str| fetch(caller.clone(), node_id, path).boxed();
        skep_observer::take_samples(sampling.observer(), &fetch, sampling.stop()).await;
    });
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(skep_observer::keep_run_output(state.node().clone())));
    let caller = state.clone();
    let execute =
        std::sync::Arc::new(move |node_id, command| task_commands::on_node(caller.clone(), node_id, command).boxed());
    tokio::spawn(
        state.stop().clone().run_until_cancelled_owned(skep_observer::run_commands(state.node().clone(), execute)),
    );
    let alerting = state.clone();
    tokio::spawn(
        async move { alerting.stop().run_until_cancelled(skep_observer::send_alerts(alerting.observer())).await },
    );
}

async fn fetch(state: ServerState, node_id: NodeId, path: &'static str) -> Option<Bytes> {
    let request = http::Request::get(path).body(Body::empty()).ok()?;
    let answer = async { remote::request_bytes(remote::connect(&state, &node_id).await?, request).await };
    answer.await.inspect_err(|error| tracing::debug!(%node_id, path, error.message, "a node sent no metrics")).ok()
}
