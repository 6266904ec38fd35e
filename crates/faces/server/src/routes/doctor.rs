//! `skep network doctor`: all hosts test their connections to each other at the same time, and the results are
//! combined. Docker has no such command.

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::Request;
use futures_util::future::join_all;
use skep_control::doctor::ProbedHost;
use skep_model::doctor::{Diagnosis, Exposure, Finding, ProbeReport, ProbeRequest};
use skep_os::clock::now;

use crate::error::{ApiError, Result};
use crate::host;
use crate::remote;
use crate::route::{Forward, Need, Route, doc, get, post};
use crate::state::ServerState;

/// Path at which hosts run their checks.
const PROBE: &str = "/skep/network/probe";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/network/doctor", Need::Admin, doctor)
            .manual(doc("Tests the connections between all hosts.").returns::<Diagnosis>()),
        get("/skep/exposure", Need::Admin, exposure)
            .unaudited()
            .manual(doc("Lists what the swarm exposes, each with its cure.").returns::<Vec<Exposure>>()),
        post(PROBE, Need::Admin, probe).forward(Forward::ToNamedNode).manual(
            doc("Runs this host's part of the doctor's tests. Managers call it.")
                .takes::<ProbeRequest>()
                .returns::<ProbeReport>(),
        ),
    ]
}

async fn exposure(State(state): State<ServerState>) -> Result<Json<Vec<Exposure>>> {
    Ok(Json(skep_monitor::exposure::find(&state.node().view()?)))
}

/// Runs this host's checks, at a manager's request.
async fn probe(State(state): State<ServerState>, Json(request): Json<ProbeRequest>) -> Json<ProbeReport> {
    let (at, facts) = (now(), host::facts());
    let mut report = state.node().net().probe(request).await;
    let advice = "If that is intended, run `skep proxy set enabled=false`.";
    report.amiss.extend(state.node().proxy_obstacles().into_iter().map(|says| Finding {
        wrong: false,
        says,
        advice: advice.to_owned(),
    }));
    let cgroup = facts.cgroup_version.parse().unwrap_or_default();
    Json(ProbeReport { at, kernel: facts.kernel, cgroup, ..report })
}

async fn doctor(State(state): State<ServerState>) -> Result<Json<Diagnosis>> {
    let asked = ask_all(&state, state.node().doctor_requests()?).await;
    Ok(Json(state.node().doctor_diagnosis(&asked)?))
}

/// Refuses a value of `network.encryption` with which hosts would no longer reach each other.
pub(super) async fn check_encryption(state: &ServerState, value: &str) -> Result<()> {
    let asked = ask_all(state, state.node().encryption_requests(value)?).await;
    Ok(state.node().check_encryption(&asked)?)
}

pub(crate) async fn probe_tunnel_port(state: ServerState) -> Vec<ProbedHost> {
    let view = state.node().view().unwrap_or_default();
    ask_all(&state, skep_control::doctor::requests_for_encryption(&view, rand::random())).await
}

async fn ask_all(state: &ServerState, requests: Vec<(ProbedHost, ProbeRequest)>) -> Vec<ProbedHost> {
    let (mut asked, requests): (Vec<_>, Vec<_>) = requests.into_iter().unzip();
    // Connect to all hosts before the first request is sent: every host must be there to receive the others' packets.
    let connections = join_all(asked.iter().map(|host| remote::connect(state, &host.node_id))).await;
    let answers =
        join_all(connections.into_iter().zip(&requests).map(|(connection, request)| ask(connection, request))).await;
    for (host, answer) in asked.iter_mut().zip(answers) {
        host.answer = answer.map_err(|error| error.message);
    }
    asked
}

/// Returns the host's report, and the time by which its clock is ahead of ours.
async fn ask(connection: Result<remote::NodeApi>, request: &ProbeRequest) -> Result<(ProbeReport, i64)> {
    let body = serde_json::to_vec(request).map_err(|error| ApiError::internal(error.to_string()))?;
    let request = Request::post(PROBE).header("host", "skep").header("content-type", "application/json");
    let request = request.body(Body::from(body)).map_err(|error| ApiError::internal(error.to_string()))?;
    let sent = now();
    let report: ProbeReport = remote::request_json(connection?, request).await?;
    let ahead = (report.at.0 - sent.0) / 1_000_000;
    Ok((report, ahead))
}
