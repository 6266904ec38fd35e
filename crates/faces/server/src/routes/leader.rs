//! Lets a manager ask the leader for the index of the newest write in the Raft log. The manager then waits until its
//! own copy of the swarm's state has that write, which makes a read linearizable.

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use http::StatusCode;
use serde::de::DeserializeOwned;
use skep_model::NodeId;
use skep_node::Node;
use skep_store::View;
use tokio::time::timeout;

use crate::error::{ApiError, Result};
use crate::remote;
use crate::route::{Forward, Need, Route, doc, get};
use crate::state::ServerState;

const INDEX_PATH: &str = "/skep/log-index";
/// Time limit for the leader's answer, and again for this manager to apply the log up to it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get(INDEX_PATH, Need::Admin, log_index).unaudited().forward(Forward::ToNamedNode).manual(
            doc("Returns an index of the log that covers every acknowledged write. Managers ask the leader.")
                .returns::<u64>(),
        ),
    ]
}

async fn log_index(State(state): State<ServerState>) -> Result<Json<u64>> {
    Ok(Json(state.node().confirmed_index().await?))
}

/// Returns the leader, if there is one and it is another manager.
pub(super) fn elsewhere(node: &Node) -> Option<NodeId> {
    node.managers().leader.filter(|leader| node.info().node_id.as_ref() != Some(leader))
}

pub(super) async fn ask<T: DeserializeOwned>(state: &ServerState, leader: &NodeId, path: &str) -> Result<T> {
    let question = http::Request::get(path).body(Body::empty());
    let question = question.map_err(|error| ApiError::internal(error.to_string()))?;
    remote::request_json(remote::connect(state, leader).await?, question).await
}

/// Returns a View with every write that was acknowledged before the call (a linearizable read), or fails with 503.
pub(super) async fn current_view(state: &ServerState) -> Result<View> {
    let node = state.node();
    let asked = async {
        match elsewhere(node) {
            Some(leader) => ask(state, &leader, INDEX_PATH).await,
            None => Ok(node.confirmed_index().await?),
        }
    };
    let answer = timeout(CATCH_UP_TIMEOUT, asked).await.map_err(|_| out_of_date("no leader answered in time"))?;
    let index = answer.map_err(|error| out_of_date(&format!("the leader cannot be asked: {}", error.message)))?;

    let mut changes = node.changes();
    let is_behind = || node.view().is_ok_and(|view| view.index() < index);
    let _ = timeout(CATCH_UP_TIMEOUT, async { while is_behind() && changes.changed().await.is_ok() {} }).await;
    if is_behind() { Err(out_of_date("it is behind the leader")) } else { Ok(node.view()?) }
}

fn out_of_date(reason: &str) -> ApiError {
    let text = format!("this manager may lack the newest changes ({reason}): try again, or ask another manager");
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text)
}
