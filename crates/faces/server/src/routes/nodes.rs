//! Docker's API routes for the nodes of the swarm (`docker node …`).

use std::sync::LazyLock;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::Intent;
use skep_api::node::{Node, NodeSpec, role, role_word};

use super::swarm::object_version;
use crate::admission::Admission;
use crate::error::Result;
use crate::extract::{GoJson, Params, Path};
use crate::route::{Need, Route, delete, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/nodes", Need::Read, list),
        get("/nodes/{id}", Need::Read, inspect),
        delete("/nodes/{id}", Need::Admin, remove),
        post("/nodes/{id}/update", Need::Admin, update),
    ]
}

/// Gives managers that have just started time for their election, so that the first answers name a leader. Later ones
/// come at once: without a quorum the list shows which managers are missing.
async fn await_first_leader(state: &ServerState) {
    const ELECTION: Duration = Duration::from_secs(5);
    const POLL: Duration = Duration::from_millis(20);
    static DEADLINE: LazyLock<tokio::time::Instant> = LazyLock::new(|| tokio::time::Instant::now() + ELECTION);
    while state.node().view().is_ok()
        && tokio::time::Instant::now() < *DEADLINE
        && state.node().managers().leader.is_none()
    {
        tokio::time::sleep(POLL).await;
    }
}

async fn list(State(state): State<ServerState>, query: Params) -> Result<Json<Vec<Node>>> {
    await_first_leader(&state).await;
    let nodes = state.node().node_list()?;
    let mut filters = query.filters()?;
    filters.validate(&["id", "label", "membership", "name", "node.label", "role"])?;
    filters.fold_words("membership", |word| matches!(word, "accepted" | "pending"))?;
    filters.fold_words("role", |word| role(word).is_ok())?;
    let shown = nodes.iter().filter(|node| {
        let name = if node.spec.name.is_empty() { &node.description.hostname } else { &node.spec.name };
        filters.prefix("id", node.id.as_str())
            && filters.prefix("name", name)
            && filters.exact("role", role_word(node.spec.role))
            && filters.exact("membership", "accepted")
            && filters.labels("label", &node.description.engine_labels)
            && filters.labels("node.label", &node.spec.labels)
    });
    let managers = state.node().managers();
    Ok(Json(shown.map(|node| Node::from_model(node, managers.leader.as_ref(), managers.reachability(node))).collect()))
}

async fn inspect(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<Node>> {
    await_first_leader(&state).await;
    let node = state.node().node_inspect(&id)?;
    let managers = state.node().managers();
    Ok(Json(Node::from_model(&node, managers.leader.as_ref(), managers.reachability(&node))))
}

async fn update(
    admission: Admission,
    Path(reference): Path<String>,
    query: Params,
    GoJson(body): GoJson<NodeSpec>,
) -> Result<StatusCode> {
    let version = object_version(&query, "node")?;
    admission.write(Intent::UpdateNode { reference, version, spec: body.try_into()? }).await?;
    Ok(StatusCode::OK)
}

async fn remove(admission: Admission, Path(reference): Path<String>, query: Params) -> Result<StatusCode> {
    admission.write(Intent::RemoveNode { reference, force: query.flag("force") }).await?;
    Ok(StatusCode::OK)
}
