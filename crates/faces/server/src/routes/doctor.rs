//! API routes of `skep doctor`. They check one host, list what the swarm exposes, and have all hosts test their
//! connections to each other at the same time.

use axum::Json;
use axum::extract::State;
use futures_util::future::join_all;
use skep_control::doctor::ProbedHost;
use skep_model::networking::doctor::{Diagnosis, Exposure, Finding, HostCheck, ProbeReport, ProbeRequest};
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
        get("/skep/doctor", Need::Admin, check_host)
            .forward(Forward::ToNamedNode)
            .unaudited()
            .manual(doc("Checks this host's kernel, disk, clock, ports and firewall.").returns::<Vec<HostCheck>>()),
        get("/skep/exposure", Need::Admin, exposure)
            .unaudited()
            .manual(doc("Lists what the swarm exposes, each with its cure.").returns::<Vec<Exposure>>()),
        post(PROBE, Need::Admin, probe).forward(Forward::ToNamedNode).unaudited().manual(
            doc("Runs this host's part of the doctor's tests. Managers call it.")
                .takes::<ProbeRequest>()
                .returns::<ProbeReport>(),
        ),
    ]
}

async fn exposure(State(state): State<ServerState>) -> Result<Json<Vec<Exposure>>> {
    Ok(Json(skep_monitor::exposure::find(&state.node().view()?)))
}

/// The checks enter a mount namespace, so they have a process of their own.
async fn check_host(State(state): State<ServerState>) -> Result<Json<Vec<HostCheck>>> {
    let mut doctor = tokio::process::Command::new("/proc/self/exe");
    doctor.args(["doctor", "--format", "json", "--data-root"]).arg(&state.about().data_root).kill_on_drop(true);
    let output =
        doctor.output().await.map_err(|error| ApiError::internal(format!("cannot run the checks: {error}")))?;
    let failure =
        |_| ApiError::internal(format!("the checks have failed: {}", String::from_utf8_lossy(&output.stderr)));
    serde_json::from_slice(&output.stdout).map(Json).map_err(failure)
}

/// Runs this host's checks, at a manager's request.
async fn probe(State(state): State<ServerState>, Json(request): Json<ProbeRequest>) -> Json<ProbeReport> {
    if request.is_routine {
        return Json(ProbeReport { at: now(), ..state.node().net().probe(request).await });
    }
    let (at, facts) = (now(), host::facts());
    let mut report = state.node().net().probe(request).await;
    let advice = "If that is intended, run `skep settings set proxy.enabled=false`.";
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

pub(crate) async fn probe_routinely(state: ServerState) -> Vec<ProbedHost> {
    let view = state.node().view().unwrap_or_default();
    ask_all(&state, skep_control::doctor::routine::requests(&view, rand::random())).await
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
    let request = remote::json_post(PROBE, request)?;
    let sent = now();
    let report: ProbeReport = remote::request_json(connection?, request).await?;
    let ahead = (report.at.0 - sent.0) / 1_000_000;
    Ok((report, ahead))
}
