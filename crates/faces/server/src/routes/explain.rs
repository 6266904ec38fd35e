//! API routes for `skep explain`, which says why a service does not run as its spec asks. The manager asks the hosts
//! for details of the service's containers, and builds the explanation from the answers.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use futures_util::future::join_all;
use skep_model::NodeId;
use skep_model::monitoring::explain::{Explanation, MAX_PROBED, TaskProbeReport, TaskProbeRequest};
use skep_model::monitoring::overview::ServiceRow;
use skep_model::monitoring::verdict::{HostAnswer, HostQuestion};
use skep_monitor::causes;
use skep_monitor::stacks::{explain_absent, explain_deploy};
use skep_monitor::timeline::Query;
use skep_os::clock::now;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::Path;
use crate::remote;
use crate::route::{Forward, Need, Route, doc, get, post};
use crate::state::ServerState;

/// Path at which hosts look at their tasks' containers.
const PROBE: &str = "/skep/tasks/probe";
/// Number of the swarm's last changes among which those of a service are looked for.
const MAX_CHANGES: usize = 200;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/services/{id}/explain", Need::Read, explain)
            .manual(doc("Explains why a service is not as its spec asks.").returns::<Explanation>()),
        get("/skep/services/{id}/state", Need::Read, state_of)
            .manual(doc("Returns a service's state, and whether its newest tasks serve.").returns::<ServiceRow>()),
        post(skep_observer::QUESTION_PATH, Need::Admin, answer).forward(Forward::ToNamedNode).unaudited().manual(
            doc("Returns the TCP listeners of containers on this host, and its proxy's totals. The leader calls it.")
                .takes::<HostQuestion>()
                .returns::<HostAnswer>(),
        ),
        post(PROBE, Need::Admin, probe).forward(Forward::ToNamedNode).unaudited().manual(
            doc("Returns the images and the listening ports of containers on this host. Managers call it.")
                .takes::<TaskProbeRequest>()
                .returns::<TaskProbeReport>(),
        ),
    ]
}

async fn explain(
    State(state): State<ServerState>,
    admission: Admission,
    Path(id): Path<String>,
) -> Result<Json<Explanation>> {
    let view = state.node().view()?;
    let service = match state.node().service_inspect(&id) {
        Ok(service) => service,
        Err(error) => return explain_absent(&view, &id, now()).map(Json).ok_or_else(|| error.into()),
    };
    let requests = skep_node::Node::task_probe_requests(&view, &service);
    let reports = join_all(requests.iter().map(|(node_id, request)| ask(&state, node_id, request))).await;
    let reports = reports.into_iter().map(|report| report.map_err(|error| error.message));
    let reports = BTreeMap::from_iter(requests.into_keys().zip(reports));
    let mut explanation = state.node().service_explain(&admission.caller(), &view, &service, reports).await;
    explain_deploy(&view, &mut explanation, now());
    let began = causes::trouble_began(&view, &service, now());
    let query =
        Query::between(admission.caller().role, Some(began.minus(causes::RECENT_CHANGES)), Some(began), MAX_CHANGES);
    let query = Query { kinds: causes::CHANGE_KINDS.into(), ..query };
    let changes = state.observer().timeline(query).await.unwrap_or_default();
    let alerts = state.observer().alerts.borrow().clone();
    causes::explain(&view, &service, &alerts, &changes, &mut explanation, now());
    let trouble_began = (!explanation.as_asked).then_some(began);
    if admission.caller().role.may_read_logs_of(&service.spec.labels) {
        explanation.logged =
            skep_observer::quote_errors(state.node(), &*remote::calls(&state), &view, &service, trouble_began).await;
    }
    if state.node().managers().leader.is_none() {
        skep_monitor::leaderless::doubt_explanation(&mut explanation);
    }
    Ok(Json(explanation))
}

async fn state_of(State(state): State<ServerState>, Path(id): Path<String>) -> Result<Json<ServiceRow>> {
    let (view, service) = (state.node().view()?, state.node().service_inspect(&id)?);
    Ok(Json(skep_monitor::row_of_service(&view, &service, now())))
}

async fn ask(state: &ServerState, node_id: &NodeId, request: &TaskProbeRequest) -> Result<TaskProbeReport> {
    if state.node().info().node_id.as_ref() == Some(node_id) {
        return Ok(probe_here(state.clone(), request.clone()).await);
    }
    let request = remote::json_post(PROBE, request)?;
    remote::request_json(remote::connect(state, node_id).await?, request).await
}

async fn probe(
    State(state): State<ServerState>,
    Json(request): Json<TaskProbeRequest>,
) -> Result<Json<TaskProbeReport>> {
    if request.containers.len() > MAX_PROBED {
        return Err(ApiError::invalid(format!("too many containers: ask about at most {MAX_PROBED} at once")));
    }
    Ok(Json(probe_here(state, request).await))
}

async fn probe_here(state: ServerState, request: TaskProbeRequest) -> TaskProbeReport {
    skep_os::blocking(move || state.node().probe_tasks(&request)).await
}

async fn answer(State(state): State<ServerState>, Json(question): Json<HostQuestion>) -> Json<HostAnswer> {
    Json(skep_os::blocking(move || state.node().answer(&question)).await)
}
